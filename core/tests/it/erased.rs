//! Erased events in frames and segments.

use bytes::BytesMut;
use strandline_core::directory::copy::Copied as _;
use strandline_core::storage::manifest::Manifest;
use strandline_core::storage::{AppendError, DraftError, Event, EventDraft, Frame, Links, OwnedDraft};
use strandline_core::store::erase::{Choice, OldSegment, Plan, Planner, Rewriter, Stamp};
use strandline_core::{Config, Cursor, CursorStep, EventFraming, Framing as _, ReadUpTo, Seq};

use crate::disk::at;
use crate::store::{Store, indexed, source};

fn event() -> OwnedDraft {
    OwnedDraft::new("t", "a", "secret")
}

fn frame(version: u8, draft: &OwnedDraft) -> BytesMut {
    let mut frame = BytesMut::new();
    let layout = EventFraming::layout(version);
    EventFraming::encode_linked((layout, Links::NONE), Seq::new(1), at(1), draft.as_draft(), &mut frame);
    frame
}

#[test]
fn an_erased_event_keeps_its_tags_and_its_identity_but_no_payload() {
    for identity in [None, Some([7; 16])] {
        let erased = frame(6, &event().tag("person:1").erased(identity));

        assert_eq!(EventFraming::decode(&erased).unwrap().payload, b"");

        let tags = EventFraming::decode(&erased).unwrap().tags;
        assert!(tags.is_erased() && tags.contains("person:1"));
        assert_eq!(tags.kept_identity(), identity);
        assert_eq!(tags.identity(b"", |_| Some([9; 16])), identity);
    }

    let plain = frame(6, &event());
    assert!(!EventFraming::decode(&plain).unwrap().tags.is_erased());
    assert_eq!(EventFraming::decode(&plain).unwrap().tags.identity(b"", |_| Some([9; 16])), Some([9; 16]));
}

#[test]
fn the_payload_of_a_frame_follows_its_tags_and_is_empty_after_an_erasure() {
    let tagged = event().tag("person:1");
    assert_eq!(EventFraming::payload_of(&frame(2, &event())), b"secret");
    assert_eq!(EventFraming::payload_of(&frame(6, &tagged)), b"secret");
    assert_eq!(EventFraming::payload_of(&frame(6, &tagged.erased(Some([7; 16])))), b"");
}

#[test]
fn an_owned_copy_of_an_erased_event_is_refused_unless_it_is_verbatim_or_declared_erased() {
    let erased = frame(6, &event().erased(None));
    let stored = EventFraming::decode(&erased).unwrap();
    let copy = |event: Event<'_>| OwnedDraft::from(EventDraft::from(event));
    assert_eq!(copy(stored).check(), Err(DraftError::CopyOfErased));
    assert_eq!(copy(stored.verbatim()).check(), Ok(erased.len()));
    assert_eq!(copy(stored).erased(None).check(), Ok(erased.len()));
}

#[test]
fn the_placeholder_of_a_lost_event_cannot_keep_an_identity() {
    let placeholder = OwnedDraft::from(EventDraft::lost()).erased(Some([7; 16]));
    assert_eq!(placeholder.check(), Err(DraftError::TypeReserved));
}

#[test]
fn only_a_segment_with_erasures_has_events_of_several_versions() {
    let admitted = |segment: u8| {
        let is_admitted = |version: &u8| {
            let draft = if *version >= 5 { event().erased(None) } else { event() };
            let frame = frame(*version, &draft);
            matches!(EventFraming::check(EventFraming::layout(segment), &frame), Frame::Record(..))
        };
        Vec::from_iter((1..=6).filter(is_admitted))
    };
    let expected = [vec![2], vec![3], vec![4], vec![2, 3, 5], vec![2, 3, 4, 6]];
    assert_eq!([2, 3, 4, 5, 6].map(admitted), expected);
}

#[test]
fn a_journal_keeps_a_version_with_erasures_from_its_first_erased_event_on() {
    let mut store = Store::new("");
    let drafts = [event(), event().erased(None), event(), event().tag("x"), event()];
    let versions = drafts.map(|draft| {
        store.journal.append(at(1), draft.as_draft()).unwrap();
        store.run();
        EventFraming::stated_version(store.disk.last_file()).unwrap()
    });
    assert_eq!(versions, [2, 5, 5, 6, 6]);
}

#[test]
fn version_1_refuses_an_erased_event() {
    let mut store = Store::with(Config { version: 1, ..indexed() }, "");
    let refused = store.journal.append(at(1), event().erased(None).as_draft());
    assert_eq!(refused.unwrap_err(), AppendError::Draft(DraftError::ErasedInVersion1));
}

/// Plans the erasure of the source `a`, from this number on.
fn plan(store: &Store, first: u64) -> Plan {
    let mut cursor = Cursor::new(Seq::new(1), ReadUpTo::Durable);
    let CursorStep::Records(batch) = cursor.poll(store.view()) else { panic!("the events are in memory") };
    let mut planner = Planner::new(Choice::new(source("a"), []).unwrap());
    planner.add(&batch.since(Seq::new(first))).unwrap();
    planner.finish().unwrap()
}

#[test]
fn a_plan_has_only_the_matching_events_of_the_batches_that_it_gets() {
    let plan = plan(&Store::new("abab"), 2);
    assert_eq!(Vec::from_iter(plan.events.since(Seq::ZERO)), [Seq::new(3)]);
}

#[test]
fn a_rewritten_segment_has_the_erased_event_with_its_tags() {
    let mut store = Store::new("");
    let tagged = event().tag("person:1");
    store.journal.append(at(1), tagged.as_draft()).unwrap();
    store.run();

    let plan = plan(&store, 1);
    let stamp = Stamp::new(Manifest::default(), 1, at(2), |_| None);
    let old = OldSegment::from(store.view().segments().last().unwrap());
    let mut rewriter = Rewriter::new(&plan, &stamp, &old);
    let old_bytes = store.read(rewriter.next_read().unwrap());
    let (_, new_bytes) = rewriter.rewrite(&old_bytes).unwrap();

    let has = |part: &[u8]| new_bytes.windows(part.len()).any(|window| window == part);
    assert!(has(&frame(6, &tagged.erased(None))));
    assert!(!has(b"secret"));
}

#[test]
fn a_salvage_copies_an_erased_event_unchanged() {
    let erased = frame(6, &event().tag("person:1").erased(Some([7; 16])));
    let stored = EventFraming::decode(&erased).unwrap();
    let (copy, change) = EventFraming::copy(stored, |draft| frame(6, &draft.into()));
    assert_eq!((copy, change), (erased, None));
}
