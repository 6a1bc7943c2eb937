//! Tests the first screen: the verdict, and the figures and rows below it.

use serde_json::json;
use strandline::bus::BusSettings;
use strandline::{OwnedDraft, Timestamp};
use strandline_core::store::named::{CHECKPOINT_TYPE, Name, NameList};
use strandline_http::Guard;

use crate::browser::Page;
use crate::entity::{append, shows};
use crate::live::with_page;
use crate::server::Running;

fn store() -> Running {
    Running::with(BusSettings::keep_all(), Guard::default())
}

fn store_event(running: &Running, event: OwnedDraft) {
    running.bus.events().append_tagged(None, &[event]).unwrap();
}

/// Registers the follower `mailer` of the type `sold`, without running it.
fn add_mailer(running: &Running) {
    let names = NameList { names: vec![Name::new("mailer").unwrap()], is_complete: true };
    let checkpoint = json!({
        "version": 1, "state": "held", "through": 0, "patience_ms": 1000, "landmarks": [], "query": [{"types": ["sold"]}],
    });
    store_event(running, names.draft());
    store_event(
        running,
        OwnedDraft::new(CHECKPOINT_TYPE, "/strandline/follower/mailer", checkpoint.to_string()),
    );
}

/// Waits for a verdict with a reason that contains `words`.
pub(crate) fn says(page: &mut Page, title: &str, words: &str) {
    let text = |id| format!("document.getElementById('{id}').textContent");
    page.wait_for(&format!(
        "{} === {title:?} && {}.includes({words:?})",
        text("verdict-title"),
        text("reasons")
    ));
}

/// Passes the text of each later answer from `path` through a function, which returns a `Response`.
fn intercept(page: &mut Page, path: &str, function: &str) {
    page.evaluate(&format!(
        "{{ globalThis.original ??= fetch.bind(globalThis);
           globalThis.fetch = async (path, options) => {{
             const response = await original(path, options);
             return path === {path:?} ? ({function})(await response.text()) : response;
           }}; }}"
    ));
}

/// Puts lines before the metrics, where they take precedence.
fn add_metrics(page: &mut Page, lines: &str) {
    intercept(page, "metrics", &format!("(text) => new Response(`{lines}\n${{text}}`)"));
}

#[test]
fn a_healthy_store_is_well_and_shows_its_id_and_its_free_space_but_no_retention() {
    let running = store();
    add_mailer(&running);
    append(&running, 1_200);
    with_page(running, |running, page| {
        says(page, "Well", "No follower is stalled");
        let id = running.bus.served_store().identity.unwrap().store.to_string();
        assert_eq!(page.visible("#store-id, #free, #next"), [&id, "5.0 GiB of 10.0 GiB", "1203"]);
        assert_eq!(page.visible("#retention, #strip, .legend"), ["keeps all events"]);
        assert!(page.texts("#segment-list li").concat().contains(" to 1202,"));
        running
    });
}

#[test]
fn the_strip_of_a_nearly_empty_bus_is_short() {
    let running = Running::new();
    append(&running, 1);
    with_page(running, |running, page| {
        says(page, "Well", "ready");
        assert!(page.visible("#retention")[0].starts_with("drops old events above "));
        let width = |selector| format!("document.querySelector('{selector}').offsetWidth");
        assert_eq!(
            page.evaluate(&format!("{0} > 0 && {0} < {1} / 10", width("#strip"), width(".track"))),
            true
        );
        running
    });
}

#[test]
fn a_dead_follower_needs_attention_on_the_first_screen_of_a_phone() {
    let running = store();
    add_mailer(&running);
    store_event(&running, OwnedDraft::new("sold", "/shop", "{}").at(Timestamp::from_millis(1_000)));
    with_page(running, |running, page| {
        let phone = json!({"width": 390, "height": 844, "deviceScaleFactor": 1, "mobile": true});
        page.call("Emulation.setDeviceMetricsOverride", &phone);
        says(page, "Needs attention", "“mailer” is stalled");
        assert_eq!(page.texts("#followers .troubled"), ["stalled"]);
        let fits = "document.getElementById('journal').getBoundingClientRect().bottom < 844
                    && document.documentElement.scrollWidth === 390";
        assert_eq!(page.evaluate(fits), true);
        running
    });
}

#[test]
fn a_follower_whose_lag_shrinks_is_only_behind() {
    with_page(store(), |running, page| {
        // Each look has its time in seconds, and a lag.
        let found = page.evaluate(
            "import('/page/followers.js').then(({ show }) =>
               [[0, 9000], [6, 9006], [7, 8000], [8, 8001]].map(([seconds, value]) => {
                 performance.now = () => seconds * 1000;
                 const { problems, doubts } = show([{ name: 'strandline_follower_lag_seconds', labels: 'follower=\"a\"', value }]);
                 delete performance.now;
                 return [problems.length, doubts.length];
               }))",
        );
        assert_eq!(found, json!([[0, 1], [1, 0], [0, 0], [0, 0]]));
        running
    });
}

#[test]
fn each_problem_in_the_metrics_is_a_reason() {
    let problems = [
        ("disk_free_bytes 4096", "only 4.0 KiB of 10.0 GiB free"),
        ("sync_running_seconds 45", "not finished a sync for 45 s"),
        ("sync_seconds_count ${globalThis.n = (globalThis.n ?? 0) + 5}", "a sync takes 2.0 s"),
        ("sync_seconds_sum ${2 * n}", "The disk is slow"),
        ("follower_handler_failing{follower=\"a\"} 1", "“a” fails on an event"),
        ("follower_needs_operator{follower=\"b\"} 1", "“b” cannot continue"),
        ("requests_refused_total{status=\"410\"} 2", "just failed 5 requests"),
        ("requests_refused_total{status=\"503\"} 3", "just failed 5 requests"),
        ("requests_refused_total{status=\"403\"} 9", "just failed 5 requests"),
        ("cluster_nodes_missing 1", "1 other node is silent"),
        ("cluster_log_warning 1", "has a warning"),
        ("reload_failed{file=\"access\"} 1", "refused its new access file"),
        ("certificate_expiry_timestamp_seconds ${Date.now() / 1000 + 300000}", "expires in 3 d"),
    ];
    with_page(store(), |running, page| {
        says(page, "Well", "ready");
        add_metrics(page, &problems.map(|(line, _)| format!("strandline_{line}")).join("\n"));
        for (_, words) in problems {
            says(page, "Needs attention", words);
        }
        running
    });
}

#[test]
fn a_server_that_refuses_events_and_a_subscription_with_a_gap_need_attention() {
    let running = Running::new();
    running.subscribe("ledger");
    append(&running, 2);
    append(&running, 1);
    with_page(running, |running, page| {
        intercept(page, "readyz", "() => new Response('{\"detail\":\"no leader\"}', { status: 503 })");
        says(page, "Needs attention", "not ready: no leader");
        intercept(
            page,
            "v1/journal",
            "(text) => Response.json({ ...JSON.parse(text), shortage: 'no space' })",
        );
        says(page, "Needs attention", "none has succeeded since: no space");
        running.bus.trim_to(3.into()).unwrap();
        says(page, "Needs attention", "“ledger” has missed events");
        running
    });
}

#[test]
fn the_page_does_not_call_a_server_well_that_it_cannot_see() {
    with_page(store(), |running, page| {
        says(page, "Well", "ready");
        intercept(page, "metrics", "() => new Response('<p>Log in</p>')");
        says(page, "State unknown", "no metrics");
        intercept(page, "readyz", "() => new Response('', { status: 404 })");
        says(page, "State unknown", "whether the server is ready");
        add_metrics(page, "strandline_followers_read_age_seconds 600");
        says(page, "State unknown", "has not read its followers");
        intercept(page, "v1/journal", "() => { throw new TypeError('no connection'); }");
        says(page, "State unknown", "no connection");

        page.evaluate("void (globalThis.fetch = original)");
        says(page, "Well", "ready");
        let returns = "document.dispatchEvent(new Event('visibilitychange'));
                       document.getElementById('verdict').dataset.state";
        assert_eq!(page.evaluate(returns), "unknown");
        says(page, "Well", "ready");
        running.set_access("monitor read 0123456789abcdef\n");
        says(page, "State unknown", "needs a token");
        page.enter_token("0123456789abcdef");
        says(page, "Well", "ready");
        running
    });
}

#[test]
fn rows_show_a_long_payload_and_checkpoints_only_on_request() {
    let running = store();
    add_mailer(&running);
    running.publish("t", &format!("\"{}\"", "x".repeat(150)));
    with_page(running, |running, page| {
        let laptop = json!({"width": 1366, "height": 768, "deviceScaleFactor": 1, "mobile": false});
        page.call("Emulation.setDeviceMetricsOverride", &laptop);
        page.wait_for("document.querySelectorAll('#events .event').length === 1");
        assert_eq!(page.visible("#event-count, #events .seq"), ["1 listed", "3"]);
        let is_whole = "{ const preview = document.querySelector('#events .preview');
                          preview.scrollWidth === preview.clientWidth && preview.scrollHeight === preview.clientHeight }";
        assert_eq!(page.evaluate(is_whole), true);
        page.click("#checkpoints");
        shows(page, "3 2 1");

        page.click("#checkpoints");
        page.fill("[name=type]", CHECKPOINT_TYPE);
        page.submit("#wanted");
        page.wait_for("document.querySelectorAll('#events .event').length === 1");
        assert_eq!(page.visible("#events .seq"), ["2"]);
        running
    });
}

#[test]
fn the_charts_name_the_time_that_the_page_has_seen() {
    with_page(store(), |running, page| {
        let hint = page.evaluate(
            "import('/page/rates.js').then(({ Rates }) => {
               const rates = new Rates();
               for (const at of [1_000, 3_000, 7_000]) {
                 performance.now = () => at;
                 rates.show({ next: 1 }, []);
               }
               return document.getElementById('rates-hint').textContent;
             })",
        );
        assert!(hint.as_str().unwrap().starts_with("The last 6 s."), "{hint}");
        running
    });
}
