//! Events that cannot be read become a gap, and the others are delivered.

use strandline_core::ReadError;
use strandline_core::base::{IoCause, IoFailure, IoOperation};
use strandline_core::bus::Delivery;

use super::*;

/// Flips `bits` in the byte at position `at` of an event's frame.
pub(super) fn flip(harness: &mut Harness, sequence: u64, at: usize, bits: u8) {
    let (from, to) = (Seq::new(sequence), Seq::new(sequence + 1));
    let place = harness.events.view().first_match(&Filter::all(), from, to).unwrap();
    let file = harness.events_disk.files.get_mut(&place.segment).unwrap();
    file[usize::try_from(place.offset).unwrap() + at] ^= bits;
}

#[test]
fn events_around_a_corrupt_one_are_delivered() {
    let mut harness = retaining_bus();
    harness.publish(60);
    // Reopen the journal. Otherwise, the newest events would be read from memory and not from disk.
    let mut harness = harness.restart();
    for sequence in [20, 31, 32, 60] {
        corrupt(&mut harness, sequence);
    }
    let lost = |from: u64, to: u64| gap(from, to, Some(to + 1 - from), GapReason::Corrupt);
    let mut expected = events(1..=19);
    expected.push(lost(20, 20));
    expected.extend(events(21..=30));
    expected.push(lost(31, 32));
    expected.extend(events(33..=59));
    expected.push(lost(60, 60));
    let logger = harness.subscribe(SubscribeRequest::default().after(0));
    assert_eq!(harness.receive(logger), [expected.clone(), vec![Seen::CaughtUp]].concat());
    let context = harness.subscribe(SubscribeRequest::durable("context").after(0));
    assert_eq!(harness.receive(context), [expected, vec![Seen::Awaiting(60)]].concat());
    harness.acknowledge(context, 60).unwrap();
    assert_eq!(harness.named("context").gap, None);
    let others = SubscribeRequest::default().after(0).filter(Filter::all().event_type("other"));
    let others = harness.subscribe(others);
    assert_eq!(harness.receive(others), [Seen::CaughtUp], "none of the corrupt events match its filter");
}

#[test]
fn a_corrupt_length_loses_only_its_own_event() {
    // The payload length starts at byte 10. With the changed length, the event ends inside the segment or
    // after it, or exceeds the maximum length.
    for (at, bits) in [(10, 0xff), (11, 1), (11, 8), (12, 1), (13, 0x80)] {
        for sequences in [&[9][..], &[9, 10], &[1, 2, 30]] {
            let mut harness = retaining_bus();
            harness.publish(30);
            let mut harness = harness.restart();
            sequences.iter().for_each(|sequence| flip(&mut harness, *sequence, at, bits));
            let logger = harness.subscribe(SubscribeRequest::default().after(0));
            let seen = harness.receive(logger);
            let sound: Vec<_> = (1..=30).filter(|seq| !sequences.contains(seq)).map(Seen::Event).collect();
            let (given, others): (Vec<_>, Vec<_>) =
                seen.into_iter().partition(|seen| matches!(seen, Seen::Event(_)));
            assert_eq!(given, sound, "byte {at}, bits {bits}, events {sequences:?}");
            let lost: u64 = others
                .iter()
                .map(|seen| if let Seen::Gap(gap) = seen { gap.count.unwrap() } else { 0 })
                .sum();
            assert_eq!(lost, sequences.len() as u64);
        }
    }
}

#[test]
fn an_unreadable_byte_loses_only_one_event() {
    let mut harness = retaining_bus();
    harness.publish(30);
    let mut harness = harness.restart();
    let place = harness.events.view().first_match(&Filter::all(), Seq::new(9), Seq::new(10)).unwrap();
    harness.unreadable_byte = Some((place.segment, place.offset + 5));
    let logger = harness.subscribe(SubscribeRequest::default().after(0));
    let mut expected = events(1..=8);
    expected.push(gap(9, 9, Some(1), GapReason::Corrupt));
    expected.extend(events_then(10..=30, Seen::CaughtUp));
    assert_eq!(harness.receive(logger), expected);
}

#[test]
fn a_missing_or_truncated_segment_is_one_gap() {
    for truncated in [false, true] {
        let mut harness = retaining_bus();
        harness.publish(60);
        let second = harness.events.view().segments().nth(1).unwrap().clone();
        let (first, end) = (second.first().get(), second.end().get());
        let lost_from = if truncated { first + 3 } else { first };
        if truncated {
            let place =
                harness.events.view().first_match(&Filter::all(), Seq::new(lost_from), Seq::new(60)).unwrap();
            let file = harness.events_disk.files.get_mut(&second.id()).unwrap();
            file.truncate(usize::try_from(place.offset).unwrap() + 9);
        } else {
            harness.events_disk.files.remove(&second.id());
        }
        let logger = harness.subscribe(SubscribeRequest::default().after(0));
        let mut expected = events(1..=lost_from - 1);
        expected.push(gap(lost_from, end - 1, Some(end - lost_from), GapReason::Corrupt));
        expected.extend(events_then(end..=60, Seen::CaughtUp));
        assert_eq!(harness.receive(logger), expected);
    }
}

#[test]
fn a_read_that_may_succeed_later_is_an_error_and_is_repeated() {
    let mut harness = retaining_bus();
    harness.publish(9);
    let logger = harness.subscribe(SubscribeRequest::default().after(0));
    assert!(matches!(harness.bus.poll_delivery(logger, harness.events.view()), Delivery::Read(_)));
    let failure = IoFailure::new(IoOperation::Open, IoCause::Denied);
    let result = harness.bus.handle_read(logger, Err(failure), harness.events.view());
    assert!(matches!(result, Err(ReadError::Failed { .. })), "{result:?}");
    assert_eq!(harness.receive(logger), events_then(1..=9, Seen::CaughtUp));
}
