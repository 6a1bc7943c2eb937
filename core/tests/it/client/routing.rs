//! When a handle leaves an address, and when it returns.

use std::time::Duration;

use strandline_core::remote::{AskedPause, BackgroundTask, Ending, Next, StoreHost, StoreIdentity};
use strandline_core::store::{Cause, Failure, StoreAnswer, StoreId};

use super::{FROZEN, HIDDEN, Handle, NOT_READY, READY, SENT, proxy_pause, read};
use crate::identities::{history, identity};
use crate::messages::{answer, empty_page};

/// Makes calls, and returns the time until the handle prefers its first address.
fn time_to_return(handle: &mut Handle) -> Option<u64> {
    let left_at = handle.ms;
    while handle.preferred() != 0 {
        if handle.ms > left_at + 100_000 {
            return None;
        }
        handle.ms += 100;
        handle.succeed();
    }
    Some(handle.ms - left_at)
}

fn answer_for(handle: &mut Handle, store: StoreId) {
    let mut call = handle.begin(read());
    handle.hear(&mut call, handle.reply(Ok(StoreAnswer { store, ..answer(vec![empty_page()]) }))).unwrap();
}

#[test]
fn a_handle_probes_an_earlier_address_every_second_until_it_is_ready() {
    for status in [NOT_READY, HIDDEN] {
        let mut handle = Handle::new(&[status, READY]);
        handle.fail_once();
        assert_eq!(time_to_return(&mut handle), None);
        assert_eq!(handle.times_of(&BackgroundTask::Probe(0))[..3], [1_000, 2_000, 3_000]);
        handle.statuses[0] = READY;
        assert!(time_to_return(&mut handle).unwrap() <= 1_000);
    }
}

#[test]
fn a_handle_does_not_return_to_a_server_that_may_be_a_copy() {
    let own = identity(StoreHost::Single);
    let other = StoreIdentity { run: 9, ..own };
    for (probed, preferred) in [(Some(own), 0), (Some(other), 1), (None, 1)] {
        let mut handle = Handle { stated: Some(own), ..Handle::new(&[READY; 2]) };
        handle.fail_once();
        answer_for(&mut handle, StoreId::Directory(history(1)));
        handle.ms = 1_000;
        handle.stated = probed;
        handle.begin(read());
        assert_eq!(handle.preferred(), preferred);
    }
}

#[test]
fn a_node_that_passes_probes_but_does_not_answer_is_avoided_for_longer() {
    for (timeout_ms, attempts, avoided_ms) in [(3_000, 1, 1_000), (9_000, 1, 30_000), (60_000, 2, 60_000)] {
        let mut handle = Handle { timeout_ms, ..Handle::new(&[READY; 2]) };
        let mut call = handle.call(read());
        for _ in 0..attempts {
            handle.stall(&mut call);
        }
        assert_eq!(time_to_return(&mut handle), Some(avoided_ms));
    }
}

#[test]
fn a_node_that_fails_right_after_a_return_is_avoided_for_longer() {
    let mut handle = Handle::new(&[READY; 2]);
    for (has_answered, avoided_ms) in [(false, 1_000), (false, 2_400), (true, 1_000)] {
        if has_answered {
            handle.succeed();
        }
        let mut call = handle.begin(read());
        for _ in 0..8 {
            handle.check(&mut call, SENT);
        }
        handle.hear(&mut call, Failure::uncertain("").into());
        assert_eq!(time_to_return(&mut handle), Some(avoided_ms));
    }
}

#[test]
fn only_the_answer_to_an_attempt_since_the_failure_brings_the_handle_back() {
    for (failed_at, preferred) in [(0, 0), (1, 1)] {
        let mut handle = Handle::new(&[READY; 2]);
        let mut slow = handle.begin(read());
        handle.ms = failed_at;
        handle.fail_once();
        for _ in 0..8 {
            handle.check(&mut slow, SENT);
        }
        assert_eq!(handle.preferred(), 1, "the probe is too early");
        handle.answer(&mut slow);
        assert_eq!(handle.preferred(), preferred);
    }
}

#[test]
fn a_silent_probe_does_not_count_if_the_node_has_answered_another_call_meanwhile() {
    for (naps, preferred) in [(8, 1), (9, 0)] {
        let mut handle = Handle::new(&[FROZEN, READY]);
        let mut call = handle.begin(read());
        for nap in 1..=28 {
            handle.check(&mut call, SENT);
            if nap == naps {
                handle.succeed();
            }
        }
        assert_eq!(handle.times_of(&BackgroundTask::Probe(0)), [400]);
        assert_eq!(handle.preferred(), preferred);
    }
}

#[test]
fn a_probe_waits_for_an_asked_pause_and_is_repeated_if_its_result_is_lost() {
    let mut handle = Handle::new(&[FROZEN, READY]);
    handle.fail_once();
    handle.pause(0, 3_000);
    for ms in [2_999, 3_000, 4_999, 5_000] {
        handle.ms = ms;
        handle.probe_ends.clear();
        handle.succeed();
    }
    assert_eq!(handle.times_of(&BackgroundTask::Probe(0)), [3_000, 5_000]);
}

#[test]
fn an_earlier_probe_says_nothing_about_a_new_silence() {
    let mut handle = Handle::new(&[NOT_READY, READY]);
    let mut call = handle.call(read());
    handle.stall(&mut call);
    handle.statuses = vec![READY, FROZEN];
    assert_eq!(handle.stall(&mut call), (1, Ending::Unready, 1_450));
}

#[test]
fn attempts_that_fail_together_replace_the_connections_once() {
    let mut handle = Handle::new(&[READY]);
    for mut call in [read(), read()].map(|request| handle.begin(request)) {
        handle.ms += 10;
        handle.hear(&mut call, Failure::uncertain("").into());
    }
    handle.ms = 30;
    handle.fail_once();
    assert_eq!(handle.times_of(&BackgroundTask::Reconnect(0)), [10, 30]);
}

#[test]
fn an_asked_pause_holds_up_all_calls_at_its_address_for_at_most_a_minute() {
    let mut handle = Handle { timeout_ms: 140_000, ..Handle::new(&[READY; 2]) };
    let now = handle.now();
    handle.begin(read()).exchange.note_pause(&mut handle.state, proxy_pause(70_000), now);
    assert_eq!(handle.state.routing.pause_ms(0, now), 60_000);
    for ms in [1_000, 2_000, 500] {
        handle.pause(1, ms);
    }
    assert_eq!(handle.next(&mut handle.call(read())), Next::Pause(500));
    assert_eq!(handle.succeed(), 1);
    assert_eq!(handle.ms, 2_000);
    assert_eq!(handle.warnings(), ["the server asks for a pause; sending it no request for 60 s"]);
    assert_eq!(AskedPause::of_response(401, "", Duration::from_secs(1)), None);
}

#[test]
fn the_usual_pause_of_a_server_does_not_delay_a_failover() {
    let problem = "application/problem+json";
    for (addresses, store, content_type, seconds, pause_ms) in [
        (1, StoreId::Unknown, problem, 1, 1_000),
        (1, StoreId::Cluster, problem, 1, 0),
        (2, StoreId::Unknown, problem, 1, 0),
        (2, StoreId::Unknown, problem, 2, 2_000),
        (2, StoreId::Unknown, "text/html", 1, 1_000),
    ] {
        let mut handle = Handle::new(&vec![READY; addresses]);
        answer_for(&mut handle, store);
        let asked = AskedPause::of_response(503, content_type, Duration::from_secs(seconds)).unwrap();
        let now = handle.now();
        handle.state.routing.note_pause(0, asked, now);
        assert_eq!(handle.state.routing.pause_ms(0, now), pause_ms);
    }
}

#[test]
fn a_refusal_moves_the_handle_only_if_another_address_accepts_the_request() {
    for (refusals, preferred) in [(1, 1), (2, 0)] {
        let mut handle = Handle::new(&[READY; 2]);
        let mut call = handle.call(read());
        for _ in 0..refusals {
            handle.fail(&mut call, Cause::Storage).unwrap();
            assert_eq!(handle.preferred(), 0);
        }
        handle.send(&mut call).unwrap();
        handle.answer(&mut call);
        assert_eq!(handle.preferred(), preferred);
    }
}

#[test]
fn a_probe_that_passes_just_as_an_attempt_begins_gives_it_the_full_time() {
    let mut handle = Handle { timeout_ms: 600, ..Handle::new(&[READY; 2]) };
    handle.fail_once();
    time_to_return(&mut handle).unwrap();
    assert_eq!(handle.stall(&mut handle.call(read())), (0, Ending::Overdue, 400));
}

#[test]
fn a_short_failure_of_the_last_working_address_does_not_lead_back_to_a_frozen_one() {
    let mut handle = Handle::new(&[FROZEN, READY]);
    handle.fail_once();
    assert_eq!(handle.succeed(), 1);
    handle.fail_once();
    assert_eq!(handle.preferred(), 1);
}
