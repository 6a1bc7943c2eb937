//! Histories, and the positions in them.

use strandline_core::storage::{Event, History, HistoryId, Position, Tags};
use strandline_core::store::EventIds;
use strandline_core::{ReadError, RecordFraming, Seq};

use crate::disk::at;

fn history(branches: &[(u64, u64)]) -> History {
    let mut history = History::default();
    branches.iter().for_each(|(id, at)| history.branch(*id, Seq::new(*at)));
    history
}

fn id(number: u64) -> HistoryId {
    format!("{number:016x}").parse().unwrap()
}

#[test]
fn only_the_whole_text_of_a_position_is_parsed() {
    for seq in [Seq::new(42), Seq::LAST] {
        let (position, text) = (history(&[(0xab, 0)]).position(seq, seq), format!("{seq}@00000000000000ab"));
        assert_eq!((position.seq(), text.parse(), position.to_string()), (seq, Ok(position), text));
    }
    for text in
        ["42", "42@ab", "42@+0000000000000ab", "@00000000000000ab", "18446744073709551615@00000000000000ab"]
    {
        assert!(text.parse::<Position>().is_err(), "{text}");
    }
}

#[test]
fn a_position_of_version_2_has_a_history_and_a_digest() {
    let text = "42@v2.00000000000000ab.c0de0123456789ef";
    let position: Position = text.parse().unwrap();
    assert_eq!(position.to_string(), text);
    assert_eq!(position.with_digest(None).to_string(), "42@00000000000000ab");
    for len in 0..text.len() {
        assert!(text[..len].parse::<Position>().is_err(), "{len}");
    }
    for other in
        [text.replace("v2", "v3"), format!("{text}.0"), text.replace("c0de0123456789ef", &"0".repeat(16))]
    {
        assert!(other.parse::<Position>().is_err(), "{other}");
    }
    // The history fits, but nothing has checked the digest.
    assert_eq!(history(&[(0xab, 0)]).resume(position, Seq::LAST), Err(ReadError::OtherHistory { position }));
}

#[test]
fn a_position_resumes_only_if_its_events_are_still_the_same() {
    let (current, last) = (history(&[(1, 0), (2, 7), (3, 5)]), Seq::new(9));
    for (id, seq, is_same) in
        [(1, 4, true), (1, 5, false), (2, 6, false), (3, 9, true), (4, 1, false), (4, 0, true)]
    {
        let position = history(&[(id, 0)]).position(Seq::new(seq), last);
        let expected = if is_same { Ok(Seq::new(seq)) } else { Err(ReadError::OtherHistory { position }) };
        assert_eq!(current.resume(position, last), expected);
    }
    let after = last.next();
    assert_eq!(current.resume(current.position(after, after), last), Err(ReadError::PastEnd { after, last }));
    let position = current.position(after, last);
    assert_eq!(
        current.resume(position, after),
        Err(ReadError::OtherHistory { position }),
        "it was not durable"
    );
}

#[test]
fn two_copies_share_the_records_before_the_earlier_branch() {
    let [one, other, unrelated] =
        [[(1, 0), (2, 7)], [(1, 0), (3, 5)], [(4, 0), (5, 7)]].map(|it| history(&it));
    assert_eq!([one.shared_with(&other), other.shared_with(&one)], [Some(Seq::new(5)); 2]);
    assert_eq!(one.shared_with(&unrelated), None);
    assert!(one.branch_points().eq([Seq::new(7)]));
}

#[test]
fn a_journal_remembers_its_last_thousand_histories() {
    let history = history(&Vec::from_iter((0..=1_000).zip(0..)));
    assert_eq!([0, 1].map(|it| history.shared_end(id(it))), [None, Some(Seq::new(2))]);
    assert_eq!(history.first(), Some(id(1)));
    assert_eq!(history.current(), Some(id(1_000)));
}

#[test]
fn a_reader_continues_only_at_the_start_or_after_a_shared_record() {
    let current = history(&[(1, 0), (2, 5)]);
    for (followed, next, fits) in [(1, 5, true), (1, 6, false), (9, 0, true), (9, 1, false)] {
        assert_eq!(current.fits_before::<RecordFraming>(id(followed), Seq::new(next)), fits, "{next}");
    }
}

#[test]
fn a_full_history_stays_separated_when_its_first_writer_starts() {
    let branches = Vec::from_iter((1..=1_000).map(|number| (number, number)));
    let mut separated = history(&branches);
    separated.separate(2_000);
    separated.branch(2_001, Seq::new(1_001));

    assert!(separated.is_separated());
    assert_eq!(separated.first(), Some(id(0x51d0_0200_0000_0000 + 2_000)));
    assert_eq!(separated.shared_end(id(2)), None);
    assert_eq!(separated.shared_end(id(3)), Some(Seq::new(4)));
}

#[test]
fn only_the_events_of_a_new_store_have_its_id_as_their_prefix() {
    let (new, earlier) = (id(0x51d0_0212_3456_789a), id(0x51d0_0312_3456_789a));
    let prefixes = [Some(new), Some(earlier), None].map(|store| EventIds::of_store(store).prefix);
    assert_eq!(prefixes, [Some(new), None, None]);
}

#[test]
fn the_id_of_an_event_has_the_prefix_and_the_time_or_only_the_number() {
    let event = Event {
        seq: Seq::new(7),
        timestamp: at(1_500),
        domain: 0,
        event_type: "t",
        source: "s",
        tags: Tags::default(),
        payload: b"",
    };
    let ids = [Some(id(0x51d0_0212_3456_789a)), None].map(|prefix| EventIds { prefix }.id(&event));
    assert_eq!(ids, ["51d002123456789a:7:1500", "7"]);
}
