//! Tests pages with the newest events, and the headers that a client needs to load an entity.

use std::fmt::Write as _;

use strandline::{EventDraft, OwnedDraft};
use strandline_core::Seq;

use crate::fetching::{BATCH, numbers, page};
use crate::server::{Answer, Running, with_server};

fn header<'a>(answer: &'a Answer, name: &str) -> Option<&'a str> {
    answer.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

/// Follows the links to earlier pages. Returns the numbers of each page.
async fn backwards(running: &Running, query: &str) -> Vec<Vec<u64>> {
    let (mut pages, mut query) = (Vec::new(), query.to_string());
    loop {
        let answer = page(running, &query).await;
        pages.push(numbers(&answer));
        let Some(link) = header(&answer, "link") else { return pages };
        query = link.strip_prefix('<').unwrap().strip_suffix(">; rel=\"prev\"").unwrap().to_string();
    }
}

#[test]
fn the_pages_of_last_equal_a_plain_list_from_its_end() {
    with_server(|running| async move {
        // One source is dense in the oldest events and rare later, so that the search has to bisect.
        let source = |seq: u64| if seq < 400 || seq.is_multiple_of(701) { "early" } else { "late" };
        running.bus.publish_all((1..=3_000).map(|seq| EventDraft::new("t", source(seq), b"{}"))).unwrap();
        let cases = [
            (None, 1_000, 0, 9_999),
            (None, 3, 2_990, 2_998),
            (Some("early"), 7, 350, 9_999),
            (Some("early"), 150, 0, 2_103),
            (Some("late"), 10_000, 0, 500),
            (Some("nobody"), 1, 0, 9_999),
        ];
        for (wanted, last, after, before) in cases {
            let mut query = format!("?last={last}&after={after}&before={before}");
            wanted.iter().for_each(|wanted| write!(query, "&source={wanted}").unwrap());
            let is_wanted = |seq: &u64| wanted.is_none_or(|wanted| wanted == source(*seq));
            let all: Vec<u64> = (after + 1..before.min(3_001)).filter(is_wanted).collect();
            let expected: Vec<&[u64]> = if all.is_empty() { vec![&[]] } else { all.rchunks(last).collect() };
            assert_eq!(backwards(&running, &query).await, expected, "{query}");
        }
    });
}

#[test]
fn the_pages_of_a_tag_equal_a_plain_list_and_end_with_the_trimmed_events() {
    with_server(|running| async move {
        let has_tag = |seq: &u64| *seq < 100 || seq.is_multiple_of(301);
        let draft = |seq| OwnedDraft::new("t", "s", "{}").tag(if has_tag(&seq) { "a" } else { "b" });
        let drafts: Vec<_> = (1..=2_000).map(draft).collect();
        running.bus.publish_all(drafts.iter().map(OwnedDraft::as_draft)).unwrap();
        running.bus.trim_to(Seq::new(50)).unwrap();
        // The gap has the number 49.
        let all: Vec<u64> = (49..=2_000).filter(has_tag).collect();
        for last in [1, 4, 40, 1_000] {
            let expected: Vec<_> = all.rchunks(last).collect();
            assert_eq!(backwards(&running, &format!("?tag=a&last={last}")).await, expected, "{last}");
        }
    });
}

#[test]
fn a_page_that_is_too_long_keeps_its_newest_events() {
    with_server(|running| async move {
        let long = format!("\"{}\"", "x".repeat(1_500_000));
        let payloads = [&*long, "1", &long, &long, &long, "2"];
        running
            .bus
            .publish_all(payloads.map(|payload| EventDraft::new("t", "s", payload.as_bytes())))
            .unwrap();
        assert_eq!(backwards(&running, "?last=100").await, [[4, 5, 6], [1, 2, 3]]);
    });
}

#[test]
fn a_page_shows_its_last_number_and_trimmed_history() {
    with_server(|running| async move {
        let ends = async |query: &str| {
            let answer = page(&running, query).await;
            ["strandline-first", "strandline-last-seen"]
                .map(|name| header(&answer, name).unwrap().to_string())
        };
        assert_eq!(ends("?last=1").await, ["1", "0"]);
        let source = |seq: u64| if seq.is_multiple_of(10) { "a" } else { "b" };
        running.bus.publish_all((1..=95).map(|seq| EventDraft::new("t", source(seq), b"{}"))).unwrap();
        running.bus.trim_to(Seq::new(65)).unwrap();
        for query in ["?source=a", "?source=a&limit=1", "?source=a&last=1", "?source=nobody"] {
            assert_eq!(ends(query).await, ["65", "95"], "{query}");
        }
        assert_eq!(ends("?before=80").await, ["65", "79"]);

        assert_eq!(backwards(&running, "?source=a&last=3").await, [vec![70, 80, 90], vec![64]]);
        assert_eq!(backwards(&running, "?source=a&last=9&after=64").await, [[70, 80, 90]]);
        let all = page(&running, "?source=a&last=9").await;
        assert_eq!(numbers(&all), [64, 70, 80, 90]);
        let gap = &all.json()[0]["data"];
        assert_eq!((gap["from"].as_u64(), gap["reason"].as_str()), (Some(1), Some("expired")));
        assert_eq!(page(&running, "?last=9&after=96").await.json()[0]["data"]["reason"], "past_end");
    });
}

#[test]
fn an_invalid_last_is_refused() {
    with_server(|running| async move {
        for (query, words) in
            [("last=0", "`last` is not a number from 1"), ("last=1&limit=1", "only one of them")]
        {
            running.send("GET", &format!("/v1/events?{query}"), &[BATCH], b"").await.refuses(400, words);
        }
        running.get("/v1/events?last=1").await.refuses(400, "cloudevents-batch+json");
    });
}
