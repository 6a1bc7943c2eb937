//! When a refusal ends a call, and whether its events may be stored then.

use strandline_core::remote::{BackgroundTask, Next, StoreHost, StoreIdentity, TIMEOUT_MS};
use strandline_core::store::Cause::{
    Corrupt, Foreign, Invalid, MissingEvents, Refused, StalePosition, Storage, Temporary, TooLong, Untrusted,
};
use strandline_core::store::{After, Failure, Read, Request};

use super::{Call, Handle, READY, read};
use crate::identities::identity;
use crate::messages::{answer, appending};
use crate::store::source;

fn resuming(position: &str) -> Request {
    Request::reading(vec![Read::new(source("a"), After::Position(position.parse().unwrap()))])
}

/// Returns an append whose first answer is lost.
fn lose_answer(handle: &mut Handle) -> Call {
    let mut call = handle.begin(appending(Vec::new()));
    handle.hear(&mut call, Failure::uncertain("lost").into());
    call
}

#[test]
fn a_refusal_that_may_differ_behind_a_balancer_is_tried_16_times() {
    for (cause, request, attempts, has_pauses) in [
        (Invalid, read(), 1, false),
        (TooLong, read(), 1, false),
        (Refused, read(), 2, false),
        (Foreign, appending(Vec::new()), 2, true),
        (Untrusted, read(), 2, true),
        (StalePosition, resuming("5@c0de000000000001"), 2, false),
        (StalePosition, resuming("0@0000000000000001"), 2, false),
        (StalePosition, resuming("5@0000000000000001"), 16, false),
        (MissingEvents, read(), 16, false),
        (Storage, appending(Vec::new()), 16, true),
    ] {
        let mut handle = Handle::new(&[READY; 2]);
        let (made, end) = handle.fail_all(&mut handle.call(request), &[cause; 2]);
        assert_eq!((made, end.certain_cause()), (attempts, Some(cause)));
        assert_eq!(handle.ms > 0, has_pauses, "{cause:?}");
    }
}

#[test]
fn a_server_that_cannot_parse_a_digest_gets_the_position_in_version_1() {
    let saved = "5@v2.0000000000000001.c0de000000000001";
    let mut handle = Handle::new(&[READY]);
    let mut call = handle.call(resuming(saved));
    for expected in [saved, "5@0000000000000001"] {
        call.exchange.prepare(&mut call.request, 0);
        assert_eq!(call.request, resuming(expected));
        handle.fail(&mut call, Invalid).unwrap();
    }
    assert_eq!(handle.send(&mut call).unwrap_err().certain_cause(), Some(Invalid));
}

#[test]
fn the_refusal_of_a_single_server_stands_at_once() {
    for (host, attempts) in [(StoreHost::Single, 1), (StoreHost::Alone(4), 1), (StoreHost::Node(4), 16)] {
        let mut handle = Handle { stated: Some(identity(host)), ..Handle::new(&[READY]) };
        handle.succeed();
        assert_eq!(handle.fail_all(&mut handle.call(read()), &[Refused]).0, attempts);
    }
}

#[test]
fn only_the_refusal_of_another_store_is_foreign() {
    let own = identity(StoreHost::Single);
    let other = StoreIdentity { store: own.history, ..own };
    for (stated, cause) in [(own, Refused), (other, Foreign)] {
        let mut handle = Handle { stated: Some(own), ..Handle::new(&[READY]) };
        handle.succeed();
        handle.stated = Some(stated);
        let (_, end) = handle.fail_all(&mut handle.call(read()), &[Refused]);
        assert_eq!(end.certain_cause(), Some(cause));
    }
}

#[test]
fn a_refusal_waits_for_an_absent_node_only_if_that_may_accept_the_request() {
    for (cause, request, waits) in [
        (Storage, read(), true),
        (Corrupt, read(), true),
        (StalePosition, resuming("5@0000000000000001"), true),
        (StalePosition, read(), false),
        (MissingEvents, read(), false),
    ] {
        for causes in [[cause, Temporary], [Temporary, cause]] {
            let mut handle = Handle::new(&[READY; 2]);
            let (_, end) = handle.fail_all(&mut handle.call(request.clone()), &causes);
            assert_eq!(end.certain_cause(), Some(cause));
            assert_eq!(handle.ms == TIMEOUT_MS, waits, "{causes:?}");
        }
    }
}

#[test]
fn the_tries_of_a_refusal_count_from_its_first_occurrence() {
    let mut handle = Handle::new(&[READY]);
    let mut call = handle.call(read());
    for cause in [Temporary, Temporary, MissingEvents, Temporary] {
        handle.fail(&mut call, cause).unwrap();
    }
    assert_eq!(handle.fail_all(&mut call, &[MissingEvents]).0, 14);
}

#[test]
fn a_refusal_waits_for_an_address_that_has_asked_for_a_pause() {
    for cause in [Refused, Storage] {
        let mut handle = Handle::new(&[READY; 2]);
        handle.pause(1, 20_000);
        let mut call = handle.call(read());
        assert!((0..100).any(|_| handle.fail(&mut call, cause).unwrap() == 1));
        assert_eq!(handle.send(&mut call).unwrap_err().certain_cause(), Some(cause));
    }
}

#[test]
fn no_refusal_of_a_cluster_settles_a_lost_answer() {
    for (cause, ends_early) in [
        (Invalid, true),
        (StalePosition, true),
        (MissingEvents, true),
        (TooLong, true),
        (Storage, false),
        (Refused, false),
        (Temporary, false),
    ] {
        let mut handle = Handle { stated: Some(identity(StoreHost::Node(4))), ..Handle::new(&[READY]) };
        handle.succeed();
        let mut call = lose_answer(&mut handle);
        let (attempts, end) = handle.fail_all(&mut call, &[cause]);
        assert_eq!(end.certain_cause(), None);
        assert_eq!(attempts == 16, ends_early, "{cause:?}");
        assert_eq!(handle.ms < TIMEOUT_MS, ends_early, "{cause:?}");
    }
}

#[test]
fn a_lost_answer_waits_for_a_node_that_may_recover_although_the_others_refuse() {
    for (cause, waits) in [(Storage, true), (Corrupt, true), (Refused, true), (Invalid, false)] {
        for causes in [[cause, StalePosition, StalePosition], [StalePosition, cause, StalePosition]] {
            let mut handle =
                Handle { stated: Some(identity(StoreHost::Node(4))), ..Handle::new(&[READY; 3]) };
            handle.succeed();
            let mut call = lose_answer(&mut handle);
            let (_, end) = handle.fail_all(&mut call, &causes);
            assert_eq!(end.certain_cause(), None);
            assert_eq!(handle.ms >= TIMEOUT_MS, waits, "{causes:?}");
        }
    }
}

#[test]
fn a_lost_answer_waits_for_a_full_node_while_another_one_catches_up_on_its_tries() {
    let mut handle = Handle { stated: Some(identity(StoreHost::Node(4))), ..Handle::new(&[READY; 2]) };
    handle.succeed();
    handle.pause(1, 20_000);
    let mut call = lose_answer(&mut handle);
    let (_, end) = handle.fail_all(&mut call, &[Storage, StalePosition]);
    assert_eq!(end.certain_cause(), None);
    assert_eq!(handle.ms, TIMEOUT_MS);
}

#[test]
fn a_lost_answer_waits_for_an_absent_node_only_if_that_may_accept_the_request() {
    for (cause, waits) in [(StalePosition, true), (Invalid, true), (MissingEvents, false), (TooLong, false)] {
        let mut handle = Handle { stated: Some(identity(StoreHost::Node(4))), ..Handle::new(&[READY; 2]) };
        handle.succeed();
        let mut call = lose_answer(&mut handle);
        let (_, end) = handle.fail_all(&mut call, &[Temporary, cause]);
        assert_eq!(end.certain_cause(), None);
        assert_eq!(handle.ms == TIMEOUT_MS, waits, "{cause:?}");
    }
}

#[test]
fn refusals_before_a_lost_answer_do_not_count_against_it() {
    let mut handle = Handle { stated: Some(identity(StoreHost::Node(4))), ..Handle::new(&[READY]) };
    handle.succeed();
    let mut call = handle.call(appending(Vec::new()));
    for _ in 0..10 {
        handle.fail(&mut call, Storage).unwrap();
    }
    let after_loss = Failure { may_take_effect: true, ..Failure::new(StalePosition, "stale") };
    for _ in 0..2 {
        handle.send(&mut call).unwrap();
        handle.hear(&mut call, handle.reply(Err(after_loss.clone())));
    }
    let (attempts, end) = handle.fail_all(&mut call, &[StalePosition]);
    assert_eq!((attempts, end.certain_cause()), (14, None));
}

#[test]
fn only_a_lasting_refusal_of_the_single_server_that_an_attempt_has_named_settles_it() {
    let single = Some(identity(StoreHost::Single));
    for (named, refusing, cause, is_settled) in [
        (single, single, StalePosition, true),
        (single, single, Invalid, true),
        (single, single, MissingEvents, false),
        (single, None, StalePosition, false),
        (None, single, StalePosition, false),
    ] {
        let mut handle = Handle { stated: named, ..Handle::new(&[READY]) };
        handle.succeed();
        let mut call = lose_answer(&mut handle);
        handle.stated = refusing;
        assert_eq!(handle.fail_all(&mut call, &[cause]).1.certain_cause(), is_settled.then_some(cause));
    }
}

#[test]
fn a_proxy_that_has_worked_gets_the_whole_timeout_to_find_its_server_again() {
    for (cause, reported, may_be_stored) in [(Foreign, Temporary, true), (Untrusted, Untrusted, false)] {
        let mut handle = Handle::new(&[READY]);
        handle.succeed();
        let (_, end) = handle.fail_all(&mut handle.call(appending(Vec::new())), &[cause]);
        assert_eq!(handle.ms, TIMEOUT_MS);
        assert_eq!((end.failure.cause, end.may_be_stored), (reported, may_be_stored));
    }
}

#[test]
fn an_answer_of_the_wrong_shape_is_not_believed() {
    let mut handle = Handle::new(&[READY]);
    let mut call = handle.begin(appending(Vec::new()));
    assert_eq!(handle.hear(&mut call, handle.reply(Ok(answer(Vec::new())))), None);
    assert!(handle.send(&mut call).unwrap_err().may_be_stored);
}

#[test]
fn a_call_continues_at_once_at_a_restarted_server() {
    let first = identity(StoreHost::Single);
    let mut handle = Handle { stated: Some(first), ..Handle::new(&[READY; 2]) };
    handle.succeed();
    handle.stated = Some(StoreIdentity { run: 9, ..first });
    let mut call = handle.call(read());
    handle.fail(&mut call, Refused).unwrap();
    assert!(matches!(handle.next(&mut call), Next::Send { address: 0, .. }));
    assert!(handle.warnings()[0].starts_with("node0: the store 0000000000000001 has restarted"));
}

#[test]
fn a_lasting_refusal_is_followed_by_a_pause_from_the_16th_try_on() {
    let mut handle = Handle::new(&[READY]);
    let mut call = handle.call(resuming("5@0000000000000001"));
    handle.fail(&mut call, StalePosition).unwrap();
    handle.fail(&mut call, Temporary).unwrap();
    for _ in 3..=16 {
        handle.fail(&mut call, StalePosition).unwrap();
    }
    assert_eq!(handle.ms, 10);
    assert_eq!(handle.next(&mut call), Next::Pause(20));
}

#[test]
fn the_call_after_the_page_of_another_program_begins_at_another_ip_address() {
    for (cause, reconnects) in [(Foreign, 1), (Invalid, 0)] {
        let mut handle = Handle::new(&[READY]);
        handle.fail_all(&mut handle.call(read()), &[cause]);
        assert_eq!(handle.times_of(&BackgroundTask::Reconnect(0)).len(), reconnects);
    }
}
