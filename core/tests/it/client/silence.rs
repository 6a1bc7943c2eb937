//! How long an attempt waits for its answer.

use strandline_core::remote::Ending::{Deadline, HandleMoved, Overdue, Unready};
use strandline_core::remote::{BackgroundTask, Next, Traffic};
use strandline_core::store::Cause;

use super::{FROZEN, HIDDEN, Handle, NOT_READY, READY, SENT, follow, read};

#[test]
fn the_time_for_an_answer_doubles_whenever_it_has_not_sufficed() {
    let mut handle = Handle::new(&[READY]);
    let mut call = handle.call(read());
    handle.fail(&mut call, Cause::Temporary).unwrap();
    for ms in [5_000, 10_000, 20_000] {
        assert_eq!(handle.stall(&mut call), (0, Overdue, ms));
    }
    assert_eq!(handle.stall(&mut call).1, Deadline);
    assert_eq!(handle.ms, 60_000);
}

#[test]
fn a_short_timeout_leaves_time_for_a_new_connection_and_for_each_doubtful_node() {
    for (statuses, ms) in [(&[HIDDEN][..], 800), (&[READY; 3], 800), (&[HIDDEN; 3], 300)] {
        let mut handle = Handle { timeout_ms: 1_200, ..Handle::new(statuses) };
        assert_eq!(handle.stall(&mut handle.call(read())), (0, Overdue, ms));
        assert_eq!(handle.times_of(&BackgroundTask::Probe(0)).first(), (statuses.len() > 1).then_some(&150));
    }
}

#[test]
fn a_request_leaves_a_node_that_fails_a_probe_for_one_that_does_not() {
    for (statuses, request, ms, next) in [
        ([FROZEN, READY, READY], read(), 1_450, 1),
        ([FROZEN, READY, READY], follow(), 2_250, 1),
        ([NOT_READY, FROZEN, READY], read(), 500, 2),
        ([NOT_READY, HIDDEN, NOT_READY], read(), 500, 1),
    ] {
        let mut handle = Handle::new(&statuses);
        let mut call = handle.call(request);
        assert_eq!(handle.stall(&mut call), (0, Unready, ms));
        assert_eq!(handle.preferred(), next);
        assert_eq!(handle.send(&mut call), Ok(next));
    }
    let mut handle = Handle::new(&[NOT_READY, FROZEN]);
    assert_eq!(handle.stall(&mut handle.call(read())), (0, Overdue, 5_000));
}

#[test]
fn a_ready_node_gets_a_second_attempt_if_time_remains_for_another_node() {
    for (status, timeout_ms, second) in [(READY, 17_500, 0), (READY, 17_499, 1), (HIDDEN, 60_000, 1)] {
        let mut handle = Handle { timeout_ms, ..Handle::new(&[status, READY]) };
        let mut call = handle.call(read());
        assert_eq!(handle.stall(&mut call), (0, Overdue, 5_000));
        assert_eq!(handle.times_of(&BackgroundTask::Probe(0))[..3], [400, 800, 1_200]);
        assert_eq!(handle.preferred(), second);
        assert_eq!(handle.send(&mut call), Ok(second));
    }
}

#[test]
fn a_silent_address_waits_for_eight_attempts_at_another_one() {
    let mut handle = Handle::new(&[FROZEN, READY]);
    let mut call = handle.call(read());
    handle.stall(&mut call);
    let addresses = [(); 9].map(|()| handle.fail(&mut call, Cause::Temporary).unwrap());
    assert_eq!(addresses, [1, 1, 1, 1, 1, 1, 1, 1, 0]);
}

#[test]
fn an_upload_and_a_wait_add_time_only_between_the_request_and_its_answer() {
    for (request, sent, received, ms) in [
        (read(), 100_000, 0, 6_000),
        (read(), 9_000_000, 0, 20_000),
        (read(), 100_000, 1, 5_000),
        (follow(), 0, 0, 5_000),
        (follow(), 1, 0, 13_000),
        (follow(), 1, 1, 5_000),
    ] {
        let mut handle = Handle::new(&[READY]);
        let mut call = handle.begin(request);
        assert_eq!(handle.wait(&mut call, |_| Traffic { sent, received }), Overdue);
        assert_eq!(handle.ms, ms);
    }
}

#[test]
fn only_a_steady_transfer_continues_after_the_deadline() {
    let upload: fn(u64) -> Traffic = |sent| Traffic { sent, received: 0 };
    let download = |received| Traffic { sent: 0, received };
    for direction in [upload, download] {
        for (bytes_per_ms, end_ms) in [(9, 3_000), (10, 4_050), (100, 4_950)] {
            let mut handle = Handle { timeout_ms: 3_000, ..Handle::new(&[READY]) };
            let mut call = handle.begin(read());
            assert_eq!(handle.wait(&mut call, |ms| direction(bytes_per_ms * ms.min(4_000))), Deadline);
            assert_eq!(handle.ms, end_ms);
        }
    }
}

#[test]
fn an_attempt_just_before_the_deadline_gets_250_ms_and_does_not_move_the_handle() {
    let mut handle = Handle { timeout_ms: 1_000, ..Handle::new(&[READY; 2]) };
    let mut call = handle.call(read());
    handle.ms = 999;
    assert_eq!(handle.stall(&mut call), (0, Deadline, 250));
    assert_eq!(handle.preferred(), 0);
}

#[test]
fn the_time_in_which_a_client_was_suspended_does_not_count() {
    for (late_ms, overdue_at, end) in [(950, 5_000, 9_000), (1_000, 6_000, 10_000)] {
        let mut handle = Handle { timeout_ms: 9_000, ..Handle::new(&[READY]) };
        let mut call = handle.begin(read());
        handle.ms += late_ms;
        handle.wait(&mut call, |_| SENT);
        assert_eq!(handle.ms, overdue_at);
        handle.fail_all(&mut call, &[Cause::Temporary]);
        assert_eq!(handle.ms, end);
    }
}

#[test]
fn a_waiting_follower_moves_once_its_handle_has_an_answer_elsewhere() {
    let mut handle = Handle::new(&[READY; 2]);
    let [mut follower, mut receiving, mut call] = [follow(), follow(), read()].map(|it| handle.begin(it));
    handle.fail_once();
    handle.succeed();
    assert_eq!(handle.check(&mut follower, SENT), None, "that answer may be older than the follower");
    handle.succeed();
    assert_eq!(handle.check(&mut call, SENT), None);
    assert_eq!(handle.check(&mut receiving, Traffic { received: 1, ..SENT }), None);

    assert_eq!(handle.wait(&mut follower, |_| SENT), HandleMoved);
    assert!(!handle.state.is_failing());
    assert_eq!(handle.ms, 800);
    assert_eq!(
        handle.next(&mut follower),
        Next::Send { address: 1, expectation: None, wait_ms: 7_201, nap_ms: 250 }
    );
}

#[test]
fn a_follower_replaces_its_connection_after_a_call_has_found_one_dead() {
    let mut handle = Handle::new(&[READY]);
    let mut earlier = handle.begin(follow());
    handle.stall(&mut handle.call(read()));
    let mut later = handle.begin(follow());
    assert_eq!(handle.check(&mut earlier, SENT), Some(HandleMoved));
    handle.succeed();
    assert_eq!(handle.check(&mut later, SENT), None);
}
