//! The causes of responses and of failed reads.

use strandline_core::base::{IoCause, IoFailure, IoOperation};
use strandline_core::remote::Probed;
use strandline_core::storage::Refusal;
use strandline_core::store::{Cause, Failure, Sender};
use strandline_core::{ReadError, SegmentId, Seq};

use crate::store::lost;

#[test]
fn a_status_gives_the_cause_and_whether_the_request_may_take_effect() {
    for (status, cause, from_server, from_proxy) in [
        (302, Cause::Foreign, false, true),
        (401, Cause::Refused, false, false),
        (404, Cause::Foreign, false, true),
        (407, Cause::Refused, false, false),
        (413, Cause::TooLong, false, false),
        (414, Cause::Refused, false, false),
        (429, Cause::Temporary, false, true),
        (431, Cause::Refused, false, false),
        (500, Cause::Temporary, true, true),
        (502, Cause::Temporary, true, true),
        (507, Cause::Storage, true, true),
    ] {
        for (sender, may_take_effect) in [(Sender::Server, from_server), (Sender::Proxy, from_proxy)] {
            let expected = Failure { cause, message: "here: why".into(), may_take_effect };
            assert_eq!(Failure::of_status(status, sender, "why").at(&"here"), expected, "{status}");
        }
    }
    for status in [400, 403] {
        assert_eq!(Failure::of_status(status, Sender::Proxy, ""), Failure::of_status(404, Sender::Proxy, ""));
        assert_eq!(Failure::of_status(status, Sender::Server, ""), Failure::new(Cause::Refused, ""));
    }
}

#[test]
fn a_probe_fails_only_by_silence_or_an_error_of_the_server() {
    let results = [None, Some(200), Some(404), Some(501), Some(503)].map(Probed::of_status);
    assert_eq!(results, [Probed::Silent, Probed::Ready, Probed::Unclear, Probed::Unclear, Probed::NotReady]);
}

#[test]
fn a_failed_read_gives_advice_that_a_client_can_follow() {
    let seq = Seq::new(5);
    let stale = |position: &str| ReadError::OtherHistory { position: position.parse().unwrap() };
    for (error, cause, advice) in [
        (ReadError::Trimmed { first: seq }, Cause::MissingEvents, "select only later events"),
        (lost(2, 3), Cause::MissingEvents, "restore a backup"),
        (stale("5@c0de000000000001"), Cause::StalePosition, "from a different journal"),
        (stale("5@0000000000000001"), Cause::StalePosition, "from a different journal"),
        (ReadError::Shrank { segment: SegmentId(seq), end: 0, expected: seq }, Cause::Corrupt, "verify"),
        (ReadError::NotIndexed, Cause::Storage, "index"),
    ] {
        let failure = Failure::from(error);
        assert_eq!(failure.cause, cause);
        assert!(failure.message.contains(advice), "{failure:?}");
    }
}

#[test]
fn a_journal_that_does_not_open_is_not_always_corrupt() {
    let segment = SegmentId(Seq::new(1));
    let failure = IoFailure::new(IoOperation::Read, IoCause::NoSpace);
    let missing = Refusal::MissingRecords { segment, missing: Seq::new(5), next: SegmentId(Seq::new(9)) };
    for (refusal, cause) in [
        (Refusal::Unreadable { segment, offset: 0, failure }, Cause::Storage),
        (Refusal::UnsupportedVersion { segment, version: 99 }, Cause::Storage),
        (missing, Cause::MissingEvents),
        (Refusal::Magic { segment, expected: "PCPJ" }, Cause::Corrupt),
    ] {
        assert_eq!(Cause::of_refusal(&refusal), cause, "{refusal}");
    }
}
