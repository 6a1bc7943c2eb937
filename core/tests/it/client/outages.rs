//! How calls end while no server answers.

use strandline_core::remote::{CallId, Cause, Ending, Failure, Patience, Request};

use super::{Handle, READY, SENT, follow, read};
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
    assert!(handle.contact.is_failing());
    handle.succeed();
    assert!(!handle.contact.is_failing());
    assert_eq!(handle.warnings(), ["node0: failed; trying again"]);
}

#[test]
fn a_wait_behind_other_calls_counts_only_during_an_outage() {
    let patience = Patience { timeout_ms: 700, waited_ms: 5_000 };
    let has_time = |handle: &Handle| handle.contact.check_patience(patience, handle.now()).is_ok();
    let mut handle = Handle::new(&[READY]);
    let mut follower = handle.begin(follow());
    handle.check(&mut follower, SENT);
    handle.ms = 1_000;
    assert!(has_time(&handle), "the wait of a follower is no outage");
    handle.fail_once();
    handle.ms = 1_699;
    assert!(has_time(&handle));
    handle.ms = 1_700;
    assert!(!has_time(&handle));

    handle.fail_all(&mut handle.call_after(5_000, read()), &[Cause::Temporary]);
    assert_eq!(handle.ms, 61_000);
    handle.fail_all(&mut handle.call(read()), &[Cause::Invalid]);
    assert!(has_time(&handle), "a refusal ends the outage");
}

#[test]
fn a_closed_handle_gives_up_early_unless_events_may_be_stored() {
    let mut handle = Handle::new(&[READY]);
    handle.contact.is_closed = true;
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
    let patience = Patience { timeout_ms: handle.ms, waited_ms: handle.ms };
    assert!(handle.contact.check_patience(patience, handle.now()).is_err());
}
