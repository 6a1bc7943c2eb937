//! The limits of checkpoints and settings, and the requests of searches.

use strandline_core::Seq;
use strandline_core::storage::Event;
use strandline_core::store::named::{CHECKPOINT_TYPE, Checkpoint, Landmark, Name, Search, Settings, State};
use strandline_core::store::{After, Cause, Read};

use super::{World, assert_fails, checkpoint, name};
use crate::disk::at;
use crate::store::source;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

fn parses(text: &str) -> bool {
    Checkpoint::parse(text.as_bytes()).is_ok()
}

#[test]
fn a_checkpoint_may_reach_each_limit_but_not_exceed_it() {
    let plain = checkpoint(State::Held, 1);
    let landmark = Landmark { seq: Seq::new(1), checksum: 0 };
    let with_items = |count: usize| {
        let items = vec!["{}"; count].join(",");
        plain.encode().replace(r#"{"sources":["a"]}"#, &items)
    };
    for excess in [0, 1] {
        let is_allowed = excess == 0;
        let texts = [
            Checkpoint { through: Seq::new(Seq::LAST.get() + excess as u64), ..plain.clone() }.encode(),
            Checkpoint { patience_ms: 16 * DAY_MS + excess as u64, ..plain.clone() }.encode(),
            Checkpoint { landmarks: vec![landmark; 8 + excess], ..plain.clone() }.encode(),
            with_items(2_048 + excess),
            format!("{:1$}", plain.encode(), 32 * 1_024 + excess),
        ];
        assert_eq!(texts.map(|text| parses(&text)), [is_allowed; 5]);
    }
}

#[test]
fn a_checkpoint_states_attempts_only_if_it_has_counted_some_for_a_failed_event() {
    for (failed, attempts, is_stated) in [(Some(2), 1, true), (Some(2), 0, false), (None, 1, false)] {
        let failed = failed.map(Seq::new);
        let text = Checkpoint { failed, attempts, ..checkpoint(State::Held, 1) }.encode();
        assert_eq!(text.contains("\"attempts\""), is_stated, "{text}");
    }
}

#[test]
fn settings_may_reach_each_limit_but_not_exceed_it() {
    let with_patience = |ms| Settings::new("mailer", source("a"), After::START, ms);
    assert_eq!(
        [499, 500, DAY_MS, DAY_MS + 1].map(|ms| with_patience(ms).is_ok()),
        [false, true, true, false]
    );

    let with_query_of = |bytes: usize| {
        let text = "a".repeat(bytes - r#"[{"sources":[""]}]"#.len());
        Settings::new("mailer", source(&text), After::START, 500)
    };
    assert!(with_query_of(16 * 1_024).is_ok());
    assert_fails(
        with_query_of(16 * 1_024 + 1),
        Cause::Invalid,
        "follower mailer: the query is longer than 16 KiB",
    );
}

#[test]
fn only_a_checkpoint_belongs_to_a_name() {
    let owner = |event_type, source| {
        let event = Event {
            seq: Seq::new(1),
            timestamp: at(1),
            domain: 1,
            event_type,
            source,
            tags: strandline_core::storage::Tags::NONE,
            payload: b"",
        };
        Name::of_checkpoint(&event)
    };
    assert_eq!(owner(CHECKPOINT_TYPE, "/strandline/follower/mailer"), Some(name("mailer")));
    assert_eq!(owner("t", "/strandline/follower/mailer"), None);
    assert_eq!(owner(CHECKPOINT_TYPE, "mailer"), None);
}

#[test]
fn a_search_needs_a_current_node_unless_its_anchor_covers_it() {
    let anchor = World::new("").position(5);
    let request = |before: Option<u64>, anchor| {
        let before = before.map(Seq::new);
        Search { query: source("a"), after: Seq::ZERO, before, limit: None, is_backwards: false, anchor }
            .request()
    };
    let is_fresh = [Some(5), Some(6), Some(7), None].map(|before| request(before, Some(anchor)).is_fresh);
    assert_eq!(is_fresh, [false, false, true, true]);
    assert!(request(Some(6), None).is_fresh);
    assert_eq!(request(None, Some(anchor)).reads[1], Read::checking(anchor));
}
