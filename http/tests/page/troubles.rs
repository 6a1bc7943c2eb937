//! Tests the verdicts on a server that is not well, and that the page itself never causes one.

use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};

use serde_json::json;
use strandline::bus::{EventQuery, SubscribeRequest};
use strandline::{OwnedDraft, Query};
use strandline_core::cluster::{Condition, Health};
use strandline_http::tools::SecurityState;

use crate::entity::{append, select, shows};
use crate::live::with_page;
use crate::paging::begin_at;
use crate::publishing::publish;
use crate::server::Running;
use crate::verdict::says;

const DAY_SECONDS: u64 = 86_400;

/// Returns the lines of the metrics that begin with `prefix`, and whose value is not 0.
fn counted(running: &Running, prefix: &str) -> Vec<String> {
    let (_, metrics) = running.get("/metrics");
    let lines = metrics.lines().filter(|line| line.starts_with(prefix) && !line.ends_with(" 0"));
    lines.map(str::to_string).collect()
}

fn assert_no_failure_is_counted(running: &Running) {
    for name in ["requests_refused", "gaps", "store_requests", "store_request_seconds_count"] {
        assert_eq!(counted(running, &format!("strandline_{name}")), [""; 0]);
    }
}

/// Returns a server whose second event is corrupt, and that has not read it since.
fn with_corrupt_event() -> Running {
    let running = Running::new();
    let long = OwnedDraft::new("long", "/test", format!("\"{}\"", "x".repeat(1_000))).tag("c1");
    for _ in 0..3 {
        running.bus.events().append_tagged(None, std::slice::from_ref(&long)).unwrap();
    }
    running.publish_many(60);
    // The new server has no event in memory.
    let running = running.end().begin_again();
    running.corrupt(2);
    running
}

#[test]
fn a_corrupt_event_needs_attention_until_it_is_trimmed() {
    with_page(with_corrupt_event(), |running, page| {
        says(page, "Well", "ready");
        select(page, "c1");
        shows(page, "3 Gap 1");
        says(page, "Needs attention", "Event 2 is corrupt");
        running.bus.trim_to(4.into()).unwrap();
        says(page, "Well", "ready");
        running
    });
}

#[test]
fn every_kind_of_read_reports_a_corrupt_event_in_the_metrics() {
    let reads: [fn(&Running); 4] = [
        |running| running.bus.query(EventQuery::default(), |_| ControlFlow::Continue(())).unwrap(),
        |running| assert!(running.bus.events().events(..).any(|event| event.is_err())),
        |running| assert!(running.bus.events().matching(Query::tagged("c1")).any(|event| event.is_err())),
        |running| {
            let mut subscriber = running.bus.subscribe(SubscribeRequest::durable("a").after(1)).unwrap();
            subscriber.recv(None).unwrap();
        },
    ];
    for (kind, read) in reads.into_iter().enumerate() {
        let running = with_corrupt_event();
        assert_eq!(counted(&running, "strandline_journal_corrupt"), [""; 0]);
        read(&running);
        let found = counted(&running, "strandline_journal_corrupt");
        assert_eq!(found, ["strandline_journal_corrupt_sequence 2"], "{kind}");
        running.end();
    }
}

#[test]
fn a_subscriber_that_is_left_far_behind_needs_attention() {
    let running = Running::new();
    running.subscribe("ledger");
    running.publish_many(8_000);
    with_page(running, |running, page| {
        says(page, "Needs attention", "“ledger” is 8,000 events behind, and its subscriber is not connected");
        running.bus.force_acknowledge("ledger", 8_000.into()).unwrap();
        says(page, "Well", "ready");
        running
    });
}

#[test]
fn a_connected_subscriber_needs_attention_unless_it_makes_progress() {
    with_page(Running::new(), |running, page| {
        // Each look has its time in seconds, the acknowledged event and the lag.
        let found = page.evaluate(
            "import('/page/subscriptions.js').then(({ show }) =>
               [[0, 0, 8000], [6, 0, 8000], [8, 500, 7500], [70, 600, 9000], [72, 9599, 1], [130, 9600, 1], [200, 9600, 1]]
                 .map(([seconds, acknowledged, lag_events]) => {
                   performance.now = () => seconds * 1000;
                   const rest = { since: null, lag_bytes: 0, pins: null, filter: {}, gap: null };
                   const { problems, doubts } = show([{ id: 1, name: 'a', state: 'LIVE', acknowledged, lag_events, ...rest }]);
                   delete performance.now;
                   return [problems.length, doubts.length];
                 }))",
        );
        assert_eq!(found, json!([[0, 1], [1, 0], [0, 0], [1, 0], [0, 0], [0, 0], [1, 0]]));
        running
    });
}

#[test]
fn looking_at_a_trimmed_bus_or_mistyping_a_number_counts_no_failure() {
    let running = Running::new();
    append(&running, 4);
    append(&running, 2);
    running.bus.trim_to(5.into()).unwrap();
    with_page(running, |running, page| {
        shows(page, "6 5 Gap");
        page.click("#events .tag");
        shows(page, "6 Gap");
        for (tag, rows) in [("odd", "5 Gap"), ("", "6 5 Gap")] {
            page.fill("[name=tag]", tag);
            begin_at(page, "99999999999999999999");
            shows(page, rows);
            assert!(
                page.visible("#list-problem")[0].starts_with("There is no event 99999999999999999999 yet.")
            );
            begin_at(page, "2");
            shows(page, rows);
        }
        // The page asks the store for the time of an event, which a trim may have dropped meanwhile.
        let status = page.evaluate(
            "import('/page/api.js').then(({ request }) => request('v1/store', {
               method: 'POST', headers: { 'Content-Type': 'application/json' }, body: '{\"reads\":[{\"query\":[{}]}]}',
             })).catch((error) => error.status)",
        );
        assert_eq!(status, 410);
        assert_no_failure_is_counted(&running);
        says(page, "Well", "ready");
        running
    });
}

#[test]
fn a_degraded_cluster_needs_attention_only_as_long_as_it_lasts() {
    let ready = Health::new(Condition::Ready, "");
    let mut lonely = ready.clone();
    lonely.missing = vec!["b".into(), "c".into()];
    let mut warned = ready.clone();
    warned.warning = Some("the stream has one replica".into());
    let troubles = [
        (lonely, "2 other nodes are silent"),
        (warned, "The log of the cluster has a warning"),
        (Health::new(Condition::NoLeader, "the log has no leader"), "not ready: the log has no leader"),
    ];
    let health = Arc::new(Mutex::new(ready.clone()));
    with_page(Running::node(Arc::clone(&health)), |running, page| {
        says(page, "Well", "ready");
        for (number, (trouble, words)) in (1..).zip(troubles) {
            *health.lock().unwrap() = trouble;
            says(page, "Needs attention", words);
            running.publish_many(1);
            page.wait_for(&format!("document.querySelectorAll('#events .event').length === {number}"));
        }
        *health.lock().unwrap() = ready;
        // The page has got 503 from `/readyz`.
        assert_no_failure_is_counted(&running);
        says(page, "Well", "ready");
        running
    });
}

#[test]
fn a_certificate_that_expires_or_was_refused_needs_attention() {
    let now = u64::try_from(strandline::timestamp().as_millis() / 1_000).unwrap();
    let cases = [
        (now + 3 * DAY_SECONDS + DAY_SECONDS / 2, false, "Needs attention", "expires in 3 d"),
        (now - DAY_SECONDS, false, "Needs attention", "The certificate has expired"),
        (now + 90 * DAY_SECONDS, true, "Needs attention", "refused its new certificate file"),
        (now + 90 * DAY_SECONDS, false, "Well", "ready"),
    ];
    with_page(Running::new(), |running, page| {
        for (expiry, is_refused, title, words) in cases {
            let mut state = SecurityState::default();
            state.certificate_expiry = Some(expiry);
            state.has_refused_certificate = Some(is_refused);
            running.server.set_security_state(state);
            says(page, title, words);
        }
        running
    });
}

#[test]
fn a_full_disk_needs_attention_until_an_event_is_stored_again() {
    with_page(Running::new(), |running, page| {
        publish(page, "1", "Published as 1.");
        running.set_disk_full(true);
        says(page, "Needs attention", "The disk has only 0 B of 10.0 GiB free");
        publish(page, "2", "You can publish it again");
        says(page, "Needs attention", "The server is not ready");
        running.set_disk_full(false);
        publish(page, "2", "Published as 2.");
        assert_no_failure_is_counted(&running);
        says(page, "Well", "ready");
        running
    });
}
