//! Queries read past events without a subscription.

use strandline_core::bus::{Delivery, EventQuery, GapReason, QueryCursor, QueryStep, SubscribeRequest};
use strandline_core::storage::{EventDraft, Filter, OwnedDraft, Query};
use strandline_core::{Config, ReadUpTo, Seq, Timestamp};

use super::harness::{Harness, Seen, events, gap, settings, wall};
use super::replay::corrupt;
use crate::disk::read_from;

/// Returns the result of a query, and the number of bytes that it read from files.
fn read(harness: &Harness, query: EventQuery) -> (Vec<Seen>, usize) {
    let mut cursor = QueryCursor::new(query, harness.events.view());
    let (mut seen, mut bytes) = (Vec::new(), 0);
    loop {
        match cursor.poll(harness.events.view()) {
            QueryStep::Events(batch) => {
                let matching = batch.records().filter(|event| cursor.selects(event));
                seen.extend(matching.map(|event| Seen::Event(event.seq.get())));
            }
            QueryStep::Missing(gap) => seen.push(Seen::Gap(gap)),
            QueryStep::Read(request) => {
                bytes += request.len;
                cursor.handle_read(harness.read(request), harness.events.view()).unwrap();
            }
            QueryStep::End => return (seen, bytes),
        }
    }
}

fn range(after: u64, before: u64) -> EventQuery {
    EventQuery { after: Some(Seq::new(after)), before: Some(Seq::new(before)), ..EventQuery::default() }
}

#[test]
fn a_query_returns_the_events_of_its_range_and_filter() {
    let mut harness = Harness::new(settings());
    harness.publish(20);
    harness.publish_as("other", "type", 5);
    harness.publish(100);
    assert_eq!(read(&harness, EventQuery::default()).0, events(1..=125));
    assert_eq!(read(&harness, range(3, 9)).0, events(4..=8));
    assert_eq!(read(&harness, range(125, 9_999)).0, []);
    let (others, bytes) =
        read(&harness, EventQuery { filter: Filter::all().source("other"), ..EventQuery::default() });
    assert_eq!(others, events(21..=25));
    assert!(bytes <= 4 * 2_048, "{bytes} bytes were read, although the index has the position");
}

#[test]
fn an_event_matches_a_query_only_with_its_filter_and_its_times() {
    let mut harness = Harness::new(settings());
    for source in ["a", "b", "a", "a"] {
        harness.publish_as(source, "type", 1);
        harness.wait(1);
    }
    let (filter, times) = (Filter::all().source("a"), Some(wall(1)..wall(3)));
    let query = EventQuery { filter, times, ..EventQuery::default() };
    let (disk, view) = (&harness.events_disk, harness.events.view());
    let matches = read_from(disk, view, view.first(), ReadUpTo::Durable, |event| query.matches(&event));
    assert_eq!(matches, [false, false, true, false]);
}

#[test]
fn a_query_names_the_events_that_it_cannot_return() {
    let mut harness = Harness::new(settings());
    harness.publish(60);
    // Append three placeholders for lost events, as in a salvaged journal.
    harness.append(EventDraft::lost(), 3);
    // Reopen the journal. Otherwise, the newest events would be read from memory and not from disk.
    let mut harness = harness.restart();
    harness.bus.trim_to(Seq::new(30), wall(harness.now), harness.events.view());
    harness.run();
    corrupt(&mut harness, 40);
    let first = harness.events.view().first().get();
    let sound = |from| [events(from..=39), vec![gap(40, 40, Some(1), GapReason::Corrupt)], events(41..=60)];
    let lost = gap(61, 63, None, GapReason::Corrupt);
    let retained: Vec<_> = sound(first).into_iter().flatten().chain([lost]).collect();
    assert_eq!(read(&harness, EventQuery::default()).0, retained);
    let mut all = vec![gap(6, first - 1, None, GapReason::Expired)];
    all.extend(retained);
    assert_eq!(read(&harness, range(5, 99)).0, all);
    assert_eq!(read(&harness, range(5, 9)).0, [gap(6, 8, None, GapReason::Expired)]);
    assert_eq!(read(&harness, range(80, 99)).0, [gap(first, 63, None, GapReason::PastEnd)]);
}

#[test]
fn a_query_finds_events_by_time_if_the_clock_was_set_back() {
    let mut harness = Harness::new(settings());
    let mut times = Vec::new();
    for n in 0..400_u64 {
        // One event comes from the future. Later, the clock is set back by 10 s.
        let ms = if n == 7 { 9_000_000 } else { 20_000 + n * 60 - if n < 200 { 0 } else { 10_000 } };
        harness.append(EventDraft::new("type", "source", &[b'x'; 100]).at(wall(ms)), 1);
        times.push(wall(ms));
    }
    let harness = harness.restart();
    for (since, until) in [(0, 99_000_000), (22_030, 22_500), (30_000, 30_001), (22_050, 33_000), (9, 10)] {
        let wanted = wall(since)..wall(until);
        let matching = (1..).zip(&times).filter(|(_, at)| wanted.contains(at));
        let matching: Vec<_> = matching.map(|(seq, _)| Seen::Event(seq)).collect();
        let (found, bytes) = read(&harness, EventQuery { times: Some(wanted), ..EventQuery::default() });
        assert_eq!(found, matching, "{since} to {until}");
        assert!(until - since > 1_000 || bytes < 10 * 2_048, "{since} to {until}: {bytes} bytes were read");
    }
    let ever = Timestamp::from_millis(i64::MIN)..Timestamp::from_millis(i64::MAX);
    assert_eq!(read(&harness, EventQuery { times: Some(ever), ..range(10, 13) }).0, events(11..=12));
}

#[test]
fn queries_and_replays_return_the_matches_of_an_atomic_batch_together() {
    let (config, bus) = settings();
    let mut harness = Harness::new((Config { segment_bytes: 1 << 24, ..config }, bus));
    // The two matches of a batch are too far apart for one read, and the batch is longer than any read.
    let (wanted, other) = (EventDraft::new("t", "a", b""), EventDraft::new("t", "b", &[0; 300_000]));
    for _ in 0..3 {
        harness.events.append_atomic(wall(0), [wanted, other, wanted, other].into_iter()).unwrap();
    }
    harness.append(other, 1);
    let (filter, expected) = (Filter::all().source("a"), [[1, 3], [5, 7], [9, 11]]);
    let mut cursor = QueryCursor::new(
        EventQuery { filter: filter.clone(), ..EventQuery::default() },
        harness.events.view(),
    );
    let mut batches: Vec<Vec<u64>> = Vec::new();
    loop {
        match cursor.poll(harness.events.view()) {
            QueryStep::Events(batch) => {
                batches.push(
                    batch
                        .records()
                        .filter(|event| filter.matches(event))
                        .map(|event| event.seq.get())
                        .collect(),
                );
            }
            QueryStep::Read(read) => {
                _ = cursor.handle_read(harness.read(read), harness.events.view()).unwrap();
            }
            QueryStep::Missing(_) | QueryStep::End => break,
        }
    }
    assert_eq!(std::mem::take(&mut batches), expected);
    let connection = harness.subscribe(SubscribeRequest::default().filter(filter).after(0));
    loop {
        match harness.bus.poll_delivery(connection, harness.events.view()) {
            Delivery::Events(batch) => batches.push(batch.events().map(|event| event.seq.get()).collect()),
            Delivery::Read(read) => {
                harness.bus.handle_read(connection, harness.read(read), harness.events.view()).unwrap();
            }
            _ => break,
        }
    }
    assert_eq!(batches, expected);
}

#[test]
fn a_query_by_time_reports_a_lost_event_that_may_be_in_its_time() {
    let mut harness = Harness::new(settings());
    let large = EventDraft::new("type", "source", &[b'x'; 1_500]);
    for draft in [
        large.at(wall(9_000)),
        EventDraft::lost().at(wall(9_000)),
        large.at(wall(11_000)),
        large.at(wall(12_000)),
    ] {
        harness.append(draft, 1);
    }
    let since =
        |ms| read(&harness, EventQuery { times: Some(wall(ms)..wall(99_000)), ..EventQuery::default() }).0;
    assert!(
        matches!(&since(10_000)[..], [Seen::Gap(gap), Seen::Event(3), Seen::Event(4)] if gap.from.get() == 2)
    );
    assert_eq!(since(11_500), [Seen::Event(4)]);
}

#[test]
fn a_query_by_time_reports_dropped_and_corrupt_events_and_reads_no_earlier_ones() {
    let mut harness = Harness::new(settings());
    harness.publish(6);
    harness.trim(3);
    let mut harness = harness.close_and_restart();
    corrupt(&mut harness, 4);
    let since =
        |ms, after| read(&harness, EventQuery { times: Some(wall(ms)..wall(9_000)), ..range(after, 6) });
    let (dropped, corrupt) = (gap(1, 2, None, GapReason::Expired), gap(4, 4, Some(1), GapReason::Corrupt));
    assert_eq!(since(0, 0).0, [dropped, Seen::Event(3), corrupt, Seen::Event(5)]);
    assert_eq!(since(1_000, 2), (vec![], 0));
}

#[test]
fn a_query_by_time_and_filter_reads_only_its_matches_in_each_segment() {
    let mut harness = Harness::new(settings());
    for _ in 0..2 {
        harness.publish(15);
        harness.publish_as("rare", "type", 1);
    }
    let query =
        EventQuery { filter: Filter::all().source("rare"), times: Some(wall(0)..wall(1)), ..range(0, 99) };
    let (seen, bytes) = read(&harness.restart(), query);
    assert_eq!(seen, [16, 32].map(Seen::Event));
    assert!(bytes < 600, "{bytes} bytes were read for two events and their marks");
}

#[test]
fn a_query_by_tags_pauses_between_segments() {
    let mut harness = Harness::new(settings());
    // Each event fills a segment.
    for tag in ["a", "b", "a"] {
        let draft = OwnedDraft::new("t", "s", [0; 1_500]).tag(tag);
        harness.events.append(wall(0), draft.as_draft()).unwrap();
    }
    crate::disk::drain(&mut harness.events, &mut harness.events_disk);
    let view = harness.events.view();
    let by = |tag, times| {
        QueryCursor::new(EventQuery { times, ..EventQuery::default() }, view).by(Query::tagged(tag))
    };
    let (mut cursor, mut batches) = (by("b", None), Vec::new());
    for _ in 0..9 {
        match cursor.poll(view) {
            QueryStep::Events(batch) => batches.push(batch),
            QueryStep::Read(read) => _ = cursor.handle_read(harness.read(read), view).unwrap(),
            QueryStep::Missing(_) | QueryStep::End => break,
        }
    }
    assert_eq!(batches.iter().map(|batch| batch.records().count()).collect::<Vec<_>>(), [0, 1]);
    let event = batches[1].records().next().unwrap();
    let cursors = [cursor, by("a", None), by("b", Some(wall(1)..wall(2)))];
    assert_eq!(cursors.map(|cursor| cursor.selects(&event)), [true, false, false]);
}
