use alloc::vec::Vec;

use super::*;

fn event(seq: u64, source: &'static str, event_type: &'static str, domain: u8) -> Event<'static> {
    let timestamp = Timestamp::from_millis(i64::try_from(seq).unwrap() * 60);
    Event {
        seq: Seq::new(seq),
        timestamp,
        domain,
        event_type,
        source,
        tags: crate::storage::Tags::NONE,
        payload: b"",
    }
}

fn index() -> EventIndex {
    let mut index = EventIndex::new(7);
    for seq in 10..20 {
        let source = if seq % 3 == 0 { "c" } else { "a" };
        index.note(
            &event(seq, source, if seq < 15 { "t" } else { "u" }, 1 + u8::from(seq == 17)),
            &[],
            seq * 100,
        );
    }
    index
}

#[test]
fn the_index_selects_events_by_source_type_and_domain() {
    let (index, all) = (index(), Filter::all());
    let seq = Seq::new;
    let first = |filter: &Filter, from| index.matches(filter.into(), seq(from), Seq::LAST).next();
    let last = |filter: &Filter, to| index.matches(filter.into(), Seq::ZERO, seq(to)).next_back();
    assert_eq!(index.count(&all, seq(0), seq(99)), 10);
    assert_eq!(index.count(&all, seq(12), seq(15)), 3);
    let c = Filter::all().source("c");
    assert_eq!(index.count(&c, seq(0), seq(99)), 3, "events 12, 15 and 18");
    assert_eq!(index.count(&c, seq(12), seq(18)), 2, "only the end is exclusive");
    assert_eq!(first(&c, 13), Some(Location { seq: seq(15), offset: 1_500 }));
    assert_eq!(first(&c, 19), None);
    assert_eq!(last(&c, 15), Some(Location { seq: seq(12), offset: 1_200 }));
    assert_eq!(last(&c, 12), None);
    assert_eq!(index.count(&Filter::all().domain(2), seq(0), seq(99)), 1, "event 17");
    let narrow = Filter::all().source("a").source("x").event_type("u").domain(1);
    assert_eq!(index.count(&narrow, seq(0), seq(99)), 2, "events 16 and 19");
    assert_eq!(first(&narrow, 0).map(|place| place.seq), Some(seq(16)));
}

#[test]
fn texts_with_equal_endings_are_distinguished() {
    let kinds =
        [("a.long.source", "t", 1), ("b.long.source", "t", 1), ("b.long.source", "t", 2), ("", "", 1)];
    let mut index = EventIndex::new(7);
    for seq in 0..40 {
        let (source, event_type, domain) = kinds[usize::try_from(seq).unwrap() % kinds.len()];
        index.note(&event(seq, source, event_type, domain), &[], seq * 100);
    }
    for (first, (source, event_type, domain)) in (0..).zip(kinds) {
        let filter = Filter::all().source(source).event_type(event_type).domain(domain);
        assert_eq!(index.count(&filter, Seq::ZERO, Seq::new(40)), 10, "{source} {event_type} {domain}");
        assert_eq!(
            index.matches((&filter).into(), Seq::new(4), Seq::LAST).next().map(|place| place.seq),
            Some(Seq::new(first + 4))
        );
    }
}

#[test]
fn an_event_adds_an_age_only_if_it_is_at_least_100_ms_newer() {
    let mut index = index();
    let ages: Vec<_> = index.ages().map(|(at, seq)| (at.as_millis(), seq.get())).collect();
    assert_eq!(ages, [(600, 10), (720, 12), (840, 14), (960, 16), (1_080, 18)]);
    index.note(&Event { timestamp: Timestamp::from_millis(5), ..event(20, "a", "t", 1) }, &[], 0);
    assert_eq!(index.ages().count(), 5, "an event with an earlier timestamp adds no entry");
}
