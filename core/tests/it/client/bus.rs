//! The limits of publishers and subscribers.

use strandline_core::base::Monotonic;
use strandline_core::remote::{Attempts, Check, Limits, Peer, Purpose, Routing, Verdict};
use strandline_core::store::Failure;

use super::{SENT, proxy_pause};

const START: Monotonic = Monotonic::from_millis(0);
const ENDLESS: usize = 100;

/// Returns the times of the attempts, if each of them fails and asks for a pause.
fn attempt_times(limits: Limits, addresses: usize, asked_ms: u64) -> Vec<u64> {
    let mut routing = Routing::new(addresses);
    let mut attempts = Attempts::new(&routing, 0, limits, Purpose::default(), START);
    let mut now = START;
    let mut times = Vec::new();
    while times.len() < ENDLESS {
        if let Verdict::Pause(ms) = attempts.verdict(&routing, now) {
            now = now.after(ms);
        }
        if attempts.verdict(&routing, now) != Verdict::Send {
            break;
        }
        assert_eq!(attempts.is_first_round(), times.len() < addresses);
        times.push(now.as_millis());
        attempts.begin(&mut routing, 0, now);
        routing.note_pause(attempts.address(), proxy_pause(asked_ms), now);
        attempts.note(&mut routing, &Failure::uncertain(""), Peer::default(), now, 0);
    }
    times
}

#[test]
fn one_server_gets_eight_attempts_and_a_minute_of_asked_pauses() {
    assert_eq!(attempt_times(Limits::of_bus(1), 1, 0), [0, 100, 300, 700, 1_500, 3_100, 6_300, 12_700]);
    assert_eq!(attempt_times(Limits::of_bus(1), 1, 30_000), [0, 30_000, 60_000]);
}

#[test]
fn several_nodes_are_tried_every_two_seconds_for_65_seconds() {
    assert_eq!(attempt_times(Limits::of_bus(2), 2, 0).last_chunk(), Some(&[62_200, 64_200]));
}

#[test]
fn a_subscriber_never_gives_up() {
    for addresses in [1, 2] {
        assert_eq!(attempt_times(Limits::of_subscriber(addresses), addresses, 30_000).len(), ENDLESS);
    }
}

#[test]
fn one_server_gets_more_time_for_an_answer_than_one_of_several_nodes() {
    for (addresses, expected) in [(1, 30_000), (2, 5_000)] {
        let mut routing = Routing::new(addresses);
        let mut attempts = Attempts::new(&routing, 0, Limits::of_bus(addresses), Purpose::default(), START);
        attempts.begin(&mut routing, 0, START);
        let has_ended =
            |ms: &u64| matches!(attempts.check(&mut routing, SENT, START.after(*ms)), Check::End(_));
        assert_eq!((0..60_000).step_by(50).find(has_ended), Some(expected));
    }
}

#[test]
fn a_random_pause_has_more_than_half_of_its_length() {
    let mut pauses = Limits::ONE_SERVER.pauses;
    assert_eq!([0, 49, 50].map(|random| pauses.draw_ms(0, random)), [100, 51, 100]);
    assert_eq!(pauses.draw_ms(usize::MAX, 0), 30_000);
    for (asked_ms, first_ms) in [(0, 50), (700, 700)] {
        pauses.set_first(asked_ms);
        assert_eq!(pauses.draw_ms(0, 0), first_ms);
    }
}
