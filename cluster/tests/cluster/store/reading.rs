//! Appends, selections and feeds.

use std::time::Duration;

use strandline::core::storage::TAGS_MAX;
use strandline::{Filter, OwnedDraft, Position, Query, Seq, StoreError, StoreSelection, Timestamp};
use strandline_testkit::PATIENCE;

use super::places::Place;
use super::{Balances, numbers, posting};

fn selected(selection: StoreSelection) -> Vec<u64> {
    numbers(&selection.load().unwrap())
}

pub(super) fn events_come_back_exactly_as_they_were_appended(place: &Place) {
    let cloud_event = r#"{"specversion":"1.0","id":"1","source":"/s","type":"t"}"#;
    let many_tags = (0..TAGS_MAX).map(|number| format!("tag {number}"));
    let batches = [
        vec![
            OwnedDraft::new("t ü", "not a \"uri\"", [0, 255, b'\n'])
                .domain(7)
                .tagged(["b", "a", "b", "%~ ü"]),
        ],
        vec![OwnedDraft::new("t", "/s", " {\"id\": 1.0} \r\n\u{feff}\u{7f}"), OwnedDraft::new("t", "/s", "")],
        vec![OwnedDraft::new("t", "/s", "\u{1}").tagged(many_tags), OwnedDraft::new("t", "/s", "room")],
        vec![OwnedDraft::new("t", "/s", cloud_event)],
        vec![OwnedDraft::new("t", "/s", cloud_event), OwnedDraft::new("t", "/s", cloud_event)],
    ];
    let times = [i64::MIN, -5, 0, 1, i64::MAX].map(Timestamp::from_millis);
    let writer = place.handle();
    let mut expected = Vec::new();
    for (batch, time) in batches.into_iter().zip(times) {
        let batch: Vec<_> = batch.into_iter().map(|event| event.at(time)).collect();
        let stored = writer.append(&batch).unwrap();
        assert_eq!(stored.start.get(), expected.len() as u64 + 1);
        assert_eq!(stored.start.until(stored.end), batch.len() as u64);
        let last = batch.len() - 1;
        expected.extend(batch.into_iter().enumerate().map(|(index, event)| (event, index < last)));
    }

    let events = place.handle().select(Filter::all()).load().unwrap();
    let found = events.iter().map(|event| {
        let draft = OwnedDraft::new(event.event_type(), event.source(), event.payload());
        (draft.domain(event.domain()).at(event.timestamp()).tagged(event.tags()), event.continues_batch())
    });
    assert_eq!(found.collect::<Vec<_>>(), expected);
    let followed = place.handle().follow(Filter::all()).next_batch(None).unwrap().unwrap();
    assert_eq!(followed[..], events[..followed.len()]);
}

pub(super) fn a_selection_has_bounds_a_limit_and_a_direction(place: &Place) {
    let store = place.handle();
    assert_eq!(store.select(Filter::all()).load().unwrap().position().seq(), Seq::ZERO);
    let events: Vec<_> = (1..=9).map(|number| posting(["even", "odd"][number % 2], 1)).collect();
    store.append(&events).unwrap();
    let odd = || store.select(Query::tagged("odd"));
    assert_eq!(selected(odd()), [1, 3, 5, 7, 9]);
    assert_eq!(selected(odd().after(Seq::new(3)).before(Seq::new(9))), [5, 7]);
    assert_eq!(selected(odd().backwards().limit(2)), [9, 7]);
    assert_eq!(selected(odd().backwards().before(Seq::new(5))), [3, 1]);
    assert_eq!(selected(odd().limit(0)), [0; 0]);
    assert_eq!(selected(store.select(Query::tagged(""))), [0; 0]);

    let first_two = odd().limit(2).load().unwrap();
    assert_eq!(first_two.position(), store.position(Seq::new(3)).unwrap());
    assert_eq!(selected(place.handle().select(Query::tagged("odd").after(first_two.position()))), [5, 7, 9]);
    let newest = store.select(Query::tagged("even")).backwards().limit(1);
    let newest = place.runtime().block_on(newest.load_async()).unwrap();
    assert_eq!(numbers(&newest), [8]);
    assert_eq!(newest.position().seq(), Seq::new(9));
    assert!(matches!(odd().after(Seq::new(10)).load(), Err(StoreError::StalePosition { .. })));
    assert!(matches!(store.position(Seq::new(10)), Err(StoreError::StalePosition { .. })));
}

pub(super) fn a_long_selection_ends_where_the_store_ended_at_its_first_read(place: &Place) {
    let store = place.handle();
    let long = [OwnedDraft::new("t", "/s", vec![b'x'; 300 << 10])];
    for _ in 0..9 {
        store.append(&long).unwrap();
    }
    let mut forwards = store.select(Filter::all());
    let mut backwards = store.select(Filter::all()).backwards().limit(8);
    assert_eq!(forwards.next().unwrap().unwrap().seq(), Seq::new(1));
    assert_eq!(backwards.next().unwrap().unwrap().seq(), Seq::new(9));
    store.append(&long).unwrap();
    for (selection, rest) in [(forwards, &[2, 3, 4, 5, 6, 7, 8, 9][..]), (backwards, &[8, 7, 6, 5, 4, 3, 2])]
    {
        let loaded = selection.load().unwrap();
        assert_eq!(numbers(&loaded), rest);
        assert_eq!(loaded.position().seq(), Seq::new(9));
    }
}

pub(super) fn a_condition_covers_the_events_after_its_position(place: &Place) {
    let [store, other] = [place.handle(), place.handle()];
    let name = || Query::tagged("name:ann");
    let claim = [posting("name:ann", 0)];
    assert_eq!(store.append_if(name(), &claim).unwrap().start, Seq::new(1));
    let taken = other.append_if(name(), &claim);
    assert!(
        matches!(taken, Err(StoreError::Conflict { seq: Some(seq), .. }) if seq == Seq::new(1)),
        "{taken:?}"
    );

    let seen = other.select(name()).load().unwrap().position();
    store.append(&[posting("name:bob", 0)]).unwrap();
    let stored = place.runtime().block_on(other.append_if_async(name().after(seen), &claim));
    assert_eq!(stored.unwrap().start, Seq::new(3));
    assert!(matches!(store.append_if(name().after(seen), &claim), Err(StoreError::Conflict { .. })));
    assert_eq!(selected(store.select(Filter::all())), [1, 2, 3]);
}

pub(super) fn a_position_of_another_store_is_refused_by_every_call(place: &Place) {
    let elsewhere = Place::new(place.kind);
    let [store, other] = [place.handle(), elsewhere.handle()];
    let events = [posting("a", 1).at(Timestamp::from_millis(7))];
    for _ in 0..2 {
        store.append(&events).unwrap();
    }
    for _ in 0..3 {
        other.append(&events).unwrap();
    }
    for seq in 1..=3 {
        let foreign = other.position(Seq::new(seq)).unwrap();
        let scope = || Query::tagged("a").after(foreign);
        let saved = || Balances::new().of("a").start_from(1, foreign);
        let errors = [
            store.select(scope()).load().unwrap_err(),
            store.select(scope()).after(Seq::new(2)).load().unwrap_err(),
            store.follow(scope()).next_batch(None).unwrap_err(),
            store.append_if(scope(), &events).unwrap_err(),
            store.read_state(saved()).unwrap_err(),
            store.decide_on(saved(), |_| Ok::<_, StoreError>(events.to_vec())).unwrap_err(),
        ];
        for error in errors {
            assert!(matches!(error, StoreError::StalePosition { .. }), "{seq}: {error:?}");
        }
    }
    assert_eq!(selected(store.select(Filter::all())), [1, 2]);
}

pub(super) fn a_feed_returns_whole_batches_and_ends_after_a_close(place: &Place) {
    let store = place.handle();
    let mut feed = store.follow(Query::tagged("a"));
    let empty = feed.next_batch(Some(Duration::from_millis(1))).unwrap().unwrap();
    assert!(empty.is_empty());
    let follower = std::thread::spawn(move || {
        let mut all = Vec::new();
        while let Some(batch) = feed.next_batch(None).unwrap() {
            assert!(batch.last().is_none_or(|last| !last.continues_batch()));
            all.extend(numbers(&batch));
        }
        all
    });
    let long = OwnedDraft::new("t", "/s", vec![b'x'; 140 << 10]).tag("a");
    let writer = place.handle();
    for _ in 0..6 {
        writer.append(&vec![long.clone(); 3]).unwrap();
    }
    store.close().unwrap();
    assert_eq!(follower.join().unwrap(), (1..=18).collect::<Vec<_>>());

    let mut elsewhere = Place::new(place.kind);
    let mut feed = elsewhere.last_handle().follow(Filter::all());
    assert!(feed.next_batch(None).unwrap().is_none());
}

pub(super) fn a_feed_reports_its_progress_over_other_events(place: &Place) {
    let [store, writer] = [place.handle(), place.handle()];
    let mut feed = store.follow(Query::tagged("a").after(Position::START));
    writer.append(&[posting("b", 1)]).unwrap();
    let progress = feed.next_batch(Some(PATIENCE)).unwrap().unwrap();
    assert!(progress.is_empty());
    assert_eq!(progress.position().seq(), Seq::new(1));

    // A cancelled wait loses nothing.
    assert!(futures_util::FutureExt::now_or_never(feed.next_batch_async()).is_none());
    writer.append(&[posting("a", 1)]).unwrap();
    let batch = place.runtime().block_on(feed.next_batch_async()).unwrap().unwrap();
    assert_eq!(numbers(&batch), [2]);
    let mut resumed = writer.follow(Query::tagged("a").after(progress.position()));
    assert_eq!(numbers(&resumed.next_batch(Some(Duration::ZERO)).unwrap().unwrap()), [2]);
}

pub(super) fn invalid_events_are_refused_and_nothing_is_stored(place: &Place) {
    let store = place.handle();
    let valid = posting("a", 1);
    let invalid = [
        OwnedDraft::new("", "/s", ""),
        valid.clone().tag("line\nfeed"),
        valid.clone().domain(0),
        valid.clone().tagged((0..TAGS_MAX).map(|number| number.to_string())),
        valid.clone().tag(&format!("strandline.call:{:032}", 7)),
        OwnedDraft::new("t", "/s", vec![0; (16 << 20) + 1]),
    ];
    for event in invalid {
        let events = vec![valid.clone(), event];
        let decided = store.decide_on(Balances::new().of("a"), |_| Ok::<_, StoreError>(events.clone()));
        for error in [store.append(&events).unwrap_err(), decided.unwrap_err()] {
            assert!(matches!(error, StoreError::Invalid { .. }), "{error:?}");
        }
    }
    assert!(matches!(store.append(&[]), Err(StoreError::Invalid { .. })));
    assert_eq!(selected(store.select(Filter::all())), [0; 0]);
}

pub(super) fn a_closed_store_refuses_every_call(place: &Place) {
    let store = place.handle();
    let events = [posting("a", 1)];
    let balances = Balances::new();
    store.append(&events).unwrap();
    store.read_state(balances.of("a")).unwrap();
    place.runtime().block_on(store.clone().close_async()).unwrap();
    let errors = [
        store.append(&events).unwrap_err(),
        store.append_if(Query::tagged("b"), &events).unwrap_err(),
        store.select(Filter::all()).load().unwrap_err(),
        store.read_state(balances.of("a")).unwrap_err(),
        store.decide_on(balances.of("a"), |_| Ok::<_, StoreError>(Vec::new())).unwrap_err(),
    ];
    assert!(errors.iter().all(|error| matches!(error, StoreError::Closed)), "{errors:?}");
    store.close().unwrap();
}
