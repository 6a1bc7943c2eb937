//! How calls end while no server answers.

use strandline_core::remote::{CallTimeout, Ending, Traffic};
use strandline_core::storage::CallId;
use strandline_core::store::{Cause, Failure, Request};

use super::{Handle, READY, SENT, follow, proxy_pause, read};
use crate::messages::appending;

#[test]
fn pauses_double_after_each_round_of_addresses() {
    let mut handle = Handle::new(&[READY; 2]);
    let mut call = handle.call(read());
    for (address, ms) in [(0, 0), (1, 10), (0, 20), (1, 40), (0, 60), (1, 100)] {
        assert_eq!(handle.fail(&mut call, Cause::Temporary), Ok(address));
        assert_eq!(handle.ms, ms);
    }
}

#[test]
fn an_outage_is_logged_once_and_ends_a_call_with_its_last_failure() {
    let mut handle = Handle::new(&[READY]);
    let (_, end) = handle.fail_all(&mut handle.call(read()), &[Cause::Temporary]);
    assert_eq!(end.failure.message, "gave up after 60s, because no server could answer: node0: failed");
    assert!(handle.state.is_failing());
    handle.succeed();
    assert!(!handle.state.is_failing());
    assert_eq!(handle.warnings(), ["node0: failed; trying again"]);
}

#[test]
fn a_wait_behind_other_calls_counts_only_during_an_outage() {
    let call_timeout = CallTimeout { timeout_ms: 700, waited_ms: 5_000 };
    let has_time = |handle: &Handle| handle.state.check_timeout(call_timeout, handle.now()).is_ok();
    let mut handle = Handle::new(&[READY]);
    let mut follower = handle.begin(follow());
    handle.check(&mut follower, SENT);
    handle.ms = 1_000;
    assert!(has_time(&handle), "the wait of a follower is no outage");
    let mut silent = handle.begin(read());
    while has_time(&handle) {
        handle.check(&mut silent, SENT);
    }
    assert_eq!(handle.ms, 1_700);

    handle.fail_all(&mut handle.call_after(5_000, read()), &[Cause::Temporary]);
    assert_eq!(handle.ms, 61_000);
    handle.fail_all(&mut handle.call(read()), &[Cause::Invalid]);
    assert!(has_time(&handle), "a refusal ends the outage");
}

#[test]
fn a_closed_handle_gives_up_early_unless_events_may_be_stored() {
    let mut handle = Handle::new(&[READY]);
    handle.state.is_closed = true;
    let mut uncertain = handle.begin(appending(Vec::new()));
    handle.hear(&mut uncertain, Failure::uncertain("").into());
    handle.fail_all(&mut uncertain, &[Cause::Temporary]);
    assert_eq!(handle.ms, 60_000);

    assert_eq!(handle.fail_all(&mut handle.call(read()), &[Cause::Temporary]).0, 2);
    let mut refused = handle.call(read());
    handle.fail(&mut refused, Cause::Invalid).unwrap();
    handle.pause(0, 1_000);
    assert_eq!(handle.send(&mut refused).unwrap_err().failure.cause, Cause::Invalid);
    let unsent = handle.send(&mut handle.call(read())).unwrap_err();
    assert!(
        unsent.failure.message.contains("node0: earlier requests have had no answer, or were asked to pause")
    );
}

#[test]
fn a_request_that_only_ends_a_turn_gets_one_attempt_of_one_second() {
    let with_turn = |request| Request { turn: Some(CallId(1)), ..request };
    let empty = Request::reading(Vec::new());
    let mut handle = Handle::new(&[READY; 2]);
    assert_eq!(handle.stall(&mut handle.call(with_turn(empty.clone()))), (0, Ending::Deadline, 1_000));
    for cause in [Cause::Temporary, Cause::Invalid] {
        assert_eq!(handle.fail_all(&mut handle.call(with_turn(empty.clone())), &[cause]).0, 1);
        assert_eq!(handle.preferred(), 0);
    }

    for other in [empty, with_turn(read()), with_turn(appending(Vec::new()))] {
        assert_eq!(handle.stall(&mut handle.call(other)), (0, Ending::Overdue, 5_000));
    }
}

#[test]
fn a_silent_attempt_is_an_outage_before_it_ends() {
    let mut handle = Handle::new(&[READY]);
    let mut call = handle.begin(read());
    handle.check(&mut call, SENT);
    let call_timeout = CallTimeout { timeout_ms: handle.ms, waited_ms: handle.ms };
    assert!(handle.state.check_timeout(call_timeout, handle.now()).is_err());
}

#[test]
fn an_outage_grows_only_while_a_request_waits_and_no_other_gets_an_answer() {
    let length_ms = |handle: &Handle| handle.state.outage.part_of(u64::MAX, handle.now());
    let mut handle = Handle::new(&[READY]);
    let mut stuck = handle.begin(read());
    handle.check(&mut stuck, SENT);
    handle.succeed();
    // The client is suspended before the third check, and the answer begins to arrive before the fifth.
    for (gap_ms, received, outage_ms) in
        [(950, 0, 1_000), (950, 0, 2_000), (951, 0, 0), (0, 1, 50), (0, 2, 0), (0, 2, 50)]
    {
        handle.ms += gap_ms;
        handle.check(&mut stuck, Traffic { received, ..SENT });
        assert_eq!(length_ms(&handle), outage_ms);
    }
    handle.ms += 9_000;
    assert_eq!(length_ms(&handle), 50);
    assert_eq!(handle.state.outage.part_of(9_020, handle.now()), 20);
}

#[test]
fn the_timeout_of_a_follower_begins_with_its_first_failure() {
    for (failed_at_ms, start_ms) in [(0, 500), (900, 900)] {
        let mut handle = Handle::new(&[READY]);
        let mut follower = handle.begin(follow());
        handle.ms = failed_at_ms;
        handle.hear(&mut follower, Failure::uncertain("").into());
        handle.fail_all(&mut follower, &[Cause::Temporary]);
        assert_eq!(handle.ms, start_ms + handle.timeout_ms);
    }
}

#[test]
fn a_client_that_is_always_late_still_times_out() {
    let mut handle = Handle::new(&[READY]);
    let mut call = handle.begin(read());
    for ending in [None, Some(Ending::Deadline)] {
        handle.ms += handle.timeout_ms;
        assert_eq!(handle.check(&mut call, SENT), ending);
    }
}

#[test]
fn a_long_pause_leaves_half_of_the_timeout_for_attempts() {
    let mut handle = Handle::new(&[READY]);
    let call = handle.begin(read());
    let now = handle.now();
    call.exchange.note_pause(&mut handle.state, proxy_pause(3_600_000), now);
    handle.succeed();
    assert_eq!(handle.ms, 30_000);
}

#[test]
fn even_a_timeout_of_zero_allows_one_attempt() {
    let mut handle = Handle::new(&[READY]);
    handle.timeout_ms = 0;
    assert_eq!(handle.succeed(), 0);
}

#[test]
fn a_call_that_has_lost_nearly_all_of_its_timeout_makes_no_attempt() {
    let has_time = |handle: &Handle, timeout_ms| {
        let call_timeout = CallTimeout { timeout_ms, waited_ms: handle.ms };
        handle.state.check_timeout(call_timeout, handle.now()).is_ok()
    };
    let mut handle = Handle::new(&[READY]);
    assert!(has_time(&handle, 1), "a short timeout is not used up without an outage");

    let mut call = handle.begin(read());
    handle.check(&mut call, SENT);
    assert!(!has_time(&handle, handle.ms + 49));
    assert!(has_time(&handle, handle.ms + 50));
}
