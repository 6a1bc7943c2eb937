//! Tests of the formats, of stray times, and of the cost of a list. `core/tests` and the simulator test the decisions.

use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::pin::pin;
use core::task::{Context, Poll, Waker};

use super::delay::Schedule;
use super::{
    CHECKPOINT_TYPE, Checkpoint, Delay, Landmark, Malformed, Matches, Name, NameList, Names, Search,
    Sighting, State, Store,
};
use crate::storage::{Event, Filter, OwnedDraft, Position, Query};
use crate::store::Failure;
use crate::{ReadError, Seq, Timestamp};

/// Returns the JSON example of `FORMAT.md` that has this member.
fn example(member: &str) -> &'static str {
    let mut lines = include_str!("../../../FORMAT.md").lines();
    lines.find(|line| line.starts_with("{\"version\"") && line.contains(member)).unwrap()
}

fn checkpoint() -> Checkpoint {
    Checkpoint::parse(example("\"through\"").as_bytes()).unwrap()
}

#[test]
fn the_examples_of_the_format_are_what_a_follower_writes() {
    let invoice = Event {
        seq: Seq::new(8),
        timestamp: Timestamp::from_millis(1_800_000_000_000),
        domain: 1,
        event_type: "invoice.issued",
        source: "/billing",
        tags: crate::storage::Tags::NONE,
        payload: b"",
    };
    let expected = Checkpoint {
        state: State::Held,
        through: Seq::new(8),
        is_inside_batch: false,
        holder: Some("web-1:4711:c42b344a7317a2ed".into()),
        patience_ms: 30_000,
        checkpoint_every: None,
        failed: None,
        attempts: 0,
        delay: None,
        lock: None,
        landmarks: vec![Landmark { seq: Seq::new(5), checksum: 2_712_847_316 }, Landmark::of(&invoice)],
        query: Some(Filter::all().event_type("invoice.issued").into()),
    };
    assert_eq!(checkpoint(), expected);
    assert_eq!(expected.encode(), example("\"through\""));

    let list = NameList { names: vec![Name::new("mailer").unwrap()], is_complete: false };
    assert_eq!(list.draft().as_draft().payload, example("\"names\"").as_bytes());
    assert_eq!(NameList::parse(example("\"names\"").as_bytes()), Some(list));
}

#[test]
fn the_example_with_a_delay_is_what_a_follower_writes() {
    let text = example("\"delay_ms\"");
    let parsed = Checkpoint::parse(text.as_bytes()).unwrap();
    let seen = Some(Sighting { through: Seq::new(12), time: Timestamp::from_millis(1_800_000_000_000) });
    assert_eq!(parsed.delay, Some(Delay { ms: 900_000.try_into().unwrap(), seen }));
    assert_eq!((parsed.is_inside_batch, parsed.failed, parsed.attempts), (true, Some(Seq::new(9)), 2));
    assert_eq!(parsed.encode(), text);
}

#[test]
fn a_time_more_than_a_minute_ahead_needs_a_credible_sighting_of_its_event() {
    let due_at = |seq, time, seen_at| {
        let seen = Some(Sighting { through: Seq::new(5), time: Timestamp::from_millis(seen_at) });
        let delay = Delay { ms: 10.try_into().unwrap(), seen };
        let schedule = Schedule { delay, now: Timestamp::from_millis(1_000) };
        schedule.due_at(Seq::new(seq), Timestamp::from_millis(time)).map(Timestamp::as_millis)
    };
    assert_eq!(due_at(5, 61_000, 700), Some(61_010));
    assert_eq!(due_at(5, 61_001, 700), Some(710));
    assert_eq!(due_at(6, 61_001, 700), None, "the event came after the sighting");
    assert_eq!(due_at(5, 61_001, 61_001), None, "the sighting is stray too");
}

#[test]
fn only_the_payload_of_a_checkpoint_changes_its_landmark() {
    let landmark = |event_type, payload| {
        let source = "/strandline/follower/mailer";
        let timestamp = Timestamp::from_millis(7);
        Landmark::of(&Event {
            seq: Seq::new(8),
            timestamp,
            domain: 1,
            event_type,
            source,
            tags: crate::storage::Tags::NONE,
            payload,
        })
    };
    assert_ne!(landmark(CHECKPOINT_TYPE, b"1"), landmark(CHECKPOINT_TYPE, b"2"));
    assert_eq!(landmark("pin.set", b"1"), landmark("pin.set", b"2"));
}

#[test]
fn a_query_keeps_its_texts_but_not_their_order() {
    let odd = "\"\\\u{0}\u{7f}\u{85}ü𝄞";
    let one = Query::of(Filter::all().domain(7).source(odd).event_type(odd)).tag("b").tag(odd).tag("b");
    let same = Query::of(Filter::all().event_type(odd).source(odd).domain(7)).tag(odd).tag("b");
    let with = |query: Query| Checkpoint { query: Some(query), holder: Some(odd.into()), ..checkpoint() };

    let text = with(one.or(Filter::all())).encode();
    assert_eq!(text, with(Query::of(Filter::all()).or(&same)).encode());
    assert_eq!(Checkpoint::parse(text.as_bytes()), Ok(with(same.or(Filter::all()))));
}

#[test]
fn a_malformed_checkpoint_names_its_fault() {
    let edited =
        |old: &str, new: &str| Checkpoint::parse(example("\"through\"").replacen(old, new, 1).as_bytes());
    assert_eq!(edited("{", r#"{"later":[{}],"#), Ok(checkpoint()));
    assert_eq!(edited("\"version\":1", "\"version\":4"), Err(Malformed::Version(4)));
    assert_eq!(edited("\"version\":1", "\"version\":3"), Err(Malformed::Member("inside_batch")));
    assert_eq!(edited("{", "["), Err(Malformed::NoObject));
    assert_eq!(edited("{", &format!("{{{}", " ".repeat(40_000))), Err(Malformed::NoObject));

    let faults = [
        ("\"version\":1,", "", "version"),
        ("held", "paused", "state"),
        ("\"through\":8", "\"through\":-8", "through"),
        ("\"through\":8", "\"through\":8.5", "through"),
        ("\"through\":8", "\"through\":18446744073709551615", "through"),
        ("30000", "18446744073709551615", "patience_ms"),
        ("[5,", "[5,5,", "landmarks"),
        ("types", "subjects", "query"),
        (r#"[{"types":["invoice.issued"]}]"#, "[]", "query"),
        (r#"[{"types""#, &format!(r#"[{}{{"types""#, "{},".repeat(4096)), "query"),
    ];
    for (old, new, member) in faults {
        assert_eq!(edited(old, new), Err(Malformed::Member(member)), "{new}");
    }
}

#[test]
fn a_name_needs_no_quotes_and_is_no_flag() {
    for name in ["mailer", "0", "Billing.v2_eu-1", &"a".repeat(128)] {
        assert!(Name::new(name).is_ok(), "{name}");
    }
    for name in
        [String::new(), "-a".into(), ".".into(), "a/b".into(), "a b".into(), "ü".into(), "a".repeat(129)]
    {
        assert!(Name::new(&name).is_err(), "{name}");
    }
}

/// A store without matches, whose events before 10 are trimmed.
struct Trimmed {
    last: Seq,
    /// The start of each search for all checkpoints.
    scans: Vec<Seq>,
}

impl Store for Trimmed {
    async fn search(&mut self, search: &Search) -> Result<Matches, Failure> {
        if search.after < Seq::new(9) && search.limit != Some(0) {
            return Err(ReadError::Trimmed { first: Seq::new(10) }.into());
        }
        if search.limit.is_none() {
            self.scans.push(search.after);
        }
        let end = Position::new(self.last, None);
        Ok(Matches { frames: Vec::new(), batch_ends: Vec::new(), has_more: false, end })
    }

    async fn append_if(
        &mut self,
        _: &Query,
        _: Position,
        _: Option<Seq>,
        _: &[OwnedDraft],
    ) -> Result<bool, Failure> {
        unreachable!("a list only reads")
    }
}

#[test]
fn a_kept_list_reads_each_checkpoint_of_a_trimmed_store_once() {
    let mut store = Trimmed { last: Seq::ZERO, scans: Vec::new() };
    let mut names = Names::default();
    for last in [20, 30, 40] {
        store.last = Seq::new(last);
        let updated = pin!(names.update(&mut store, Seq::new(10)));
        assert_eq!(updated.poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(())));
    }
    assert_eq!(store.scans, [9, 20, 30].map(Seq::new));
}
