//! Tests the page of a running bus.

use serde_json::json;
use strandline::bus::{BusSettings, Retention};
use strandline_http::Guard;
use strandline_testkit::{Tool, skip};

use crate::browser::Page;
use crate::entity::shows;
use crate::server::Running;

/// The bit of this key in the modifiers of the DevTools protocol.
const SHIFT: u8 = 8;

/// Runs a test with an open page. Skips it if there is no browser.
pub(crate) fn with_page(running: Running, test: impl FnOnce(Running, &mut Page) -> Running) {
    let mut page = match Tool::Browser.find() {
        Ok(browser) => Page::open(&browser, &running),
        Err(reason) => {
            running.end();
            return skip(&reason);
        }
    };
    let running = test(running, &mut page);
    page.check_errors();
    drop(page);
    running.end();
}

#[test]
fn markup_in_events_is_shown_as_text() {
    let running = Running::new();
    let markup = "<img src=x onerror=globalThis.ran=1>";
    running.subscribe("ledger");
    running.publish(&format!("org.example.{markup}"), &format!("{{\"{markup}\":\"{markup}\",\"n\":1.50}}"));
    running.publish("org.example.gap", "{}");
    with_page(running, |running, page| {
        page.show_all_events();
        page.wait_for("document.querySelectorAll('#events .event').length === 2");
        assert_eq!(
            page.texts("#events .type"),
            ["org.example.gap", "org.example.<img src=x onerror=globalThis.ran=1>"]
        );
        assert_eq!(page.texts("#events .seq"), ["2", "1"]);
        assert_eq!(page.texts("#events .gap"), [""; 0]);
        page.click("#events li:last-child summary");
        page.wait_for("document.querySelector('#events .data') !== null");
        let data = page.texts("#events .data").join("");
        assert_eq!(data, format!("{{\n  \"{markup}\": \"{markup}\",\n  \"n\": 1.50\n}}"));
        page.wait_for("document.querySelectorAll('#subscriptions tr').length > 0");
        assert_eq!(page.texts("#subscriptions th"), ["ledger"], "the page needs no subscription");
        let made = "document.images.length + ':' + String(globalThis.ran)";
        assert_eq!(page.evaluate(made), "0:undefined");
        running
    });
}

#[test]
fn the_server_applies_the_filter_or_refuses_it() {
    let running = Running::new();
    for event_type in ["a", "b", "a c", "b"] {
        running.publish(event_type, "1");
    }
    with_page(running, |running, page| {
        page.fill("[name=type]", "a c\nb");
        page.show_all_events();
        page.wait_for("document.querySelectorAll('#events .event').length === 3");
        assert_eq!(page.texts("#events .seq"), ["4", "3", "2"]);
        page.fill("[name=begin]", "sequence");
        page.fill("[name=sequence]", "3");
        page.submit("#wanted");
        page.wait_for("document.querySelectorAll('#events .event').length === 2");
        assert_eq!(page.texts("#events .seq"), ["4", "3"]);
        page.fill("[name=domain]", "300");
        page.submit("#wanted");
        page.wait_for("document.getElementById('status').dataset.state === 'refused'");
        assert!(page.texts("#status")[0].contains("`300` is not a domain"), "{:?}", page.texts("#status"));
        assert!(page.visible("#list-problem")[0].contains("`300` is not a domain"));
        assert_eq!(page.visible("#no-events"), [""; 0]);
        running
    });
}

#[test]
fn the_list_continues_after_a_pause_and_after_a_restart() {
    with_page(Running::new(), |running, page| {
        running.publish("before", "1");
        page.show_all_events();
        page.wait_for("document.querySelectorAll('#events .event').length === 1");
        page.click("#pause");
        assert_eq!(page.texts("#status"), ["Paused: after 1"]);
        running.publish("in.between", "1");
        page.click("#pause");
        page.wait_for("document.querySelectorAll('#events .event').length === 2");
        let running = running.end().begin_again();
        running.publish("after", "1");
        page.wait_for("document.querySelectorAll('#events .event').length === 3");
        assert_eq!(page.texts("#events .type"), ["after", "in.between", "before"]);
        running
    });
}

#[test]
fn the_page_opens_with_the_newest_events_and_loads_older_ones_without_gaps_or_repeats() {
    let running = Running::new();
    let draft = strandline::EventDraft::new("t", "/test", b"12345678901234567890.10");
    let publish =
        |running: &Running, events| running.bus.publish_all(std::iter::repeat_n(draft, events)).unwrap();
    publish(&running, 2_000);
    running.bus.trim_to(1_881.into()).unwrap();
    let shows = |page: &mut Page, oldest: u64, newest: u64| {
        let seq = |which| format!("[...document.querySelectorAll('#events .seq')].at({which})?.textContent");
        page.wait_for(&format!("{} === '{newest}' && {} === '{oldest}'", seq(0), seq(-1)));
        let expected: Vec<_> = (oldest..=newest).rev().map(|seq| seq.to_string()).collect();
        assert_eq!(page.texts("#events .seq"), expected);
    };
    with_page(running, |running, page| {
        shows(page, 1_951, 2_000);
        assert_eq!(page.texts("#events .preview")[0], "12345678901234567890.10");
        // This event is published after the page was read, and before the next one is requested.
        page.evaluate(
            "{ const original = fetch;
               globalThis.fetch = async (path, options) => {
                 const response = await original(path, options);
                 if (path.includes('last=')) {
                   globalThis.fetch = original;
                   const headers = { 'Content-Type': 'application/json' };
                   await original('v1/events?type=t&source=s', { method: 'POST', headers, body: '1' });
                 }
                 return response;
               }; }",
        );
        page.submit("#wanted");
        shows(page, 1_951, 2_001);
        // New events displace the oldest rows, which can be loaded again. A second click loads no page twice.
        publish(&running, 160);
        shows(page, 1_962, 2_161);
        page.evaluate("[1, 2].forEach(() => document.getElementById('older').click())");
        shows(page, 1_912, 2_161);
        page.click("#older");
        publish(&running, 1);
        shows(page, 1_881, 2_162);
        let last = page.texts("#events > li:last-child").join("");
        assert!(last.contains("events 1 to 1880 are missing: retention has dropped them"), "{last}");
        assert_eq!(page.evaluate("document.getElementById('older').hidden"), true);
        running
    });
}

#[test]
fn the_latency_of_syncs_is_hidden_without_metrics() {
    with_page(Running::new(), |running, page| {
        let shown = page.evaluate(
            "Promise.all([import('/page/rates.js'), import('/page/metrics.js')]).then(([{ Rates }, { samples }]) => {
               const rates = new Rates();
               const look = (text) => {
                 rates.show({ next: 1 }, samples(text));
                 const is = document.getElementById('sync').hidden ? 'hidden' : 'shown';
                 return `${is}: ${document.getElementById('sync-figure').textContent}`;
               };
               const metrics = (fast, all) => [['0.001', fast], ['0.002', all], ['+Inf', all]]
                 .map(([le, count]) => `strandline_sync_seconds_bucket{le=\"${le}\"} ${count}`).join('\\n');
               return [look(''), look(metrics(5, 5)), look(metrics(5, 105)), look(metrics(5, 105))];
             })",
        );
        assert!(shown[0].as_str().unwrap().starts_with("hidden: "), "{shown}");
        assert_eq!(shown[1], "shown: none seen");
        assert_eq!(shown[2], "shown: 99 % within 2.0 ms, at most 2.0 ms");
        assert_eq!(shown[3], "shown: none just now, at most 2.0 ms");
        running
    });
}

#[test]
fn published_numbers_keep_their_digits_and_invalid_data_is_reported() {
    with_page(Running::new(), |running, page| {
        page.wait_for("document.getElementById('status').dataset.state === 'listening'");
        page.fill("#publish [name=type]", "org.example.moored");
        page.fill("#publish [name=source]", "/harbour");
        page.fill("#publish [name=data]", "{\"a\": }");
        page.submit("#publish");
        page.wait_for("document.getElementById('publish-outcome').textContent !== ''");
        assert!(page.texts("#publish-outcome")[0].starts_with("The data is not valid JSON"));
        page.fill("#publish [name=data]", "{\"a\": 12345678901234567890.10}");
        page.fill("#publish [name=id]", "one");
        page.submit("#publish");
        page.wait_for("document.getElementById('publish-outcome').textContent === 'Published as 1.'");
        page.submit("#publish");
        page.wait_for(
            "document.getElementById('publish-outcome').textContent.startsWith('Already published')",
        );
        page.wait_for("document.querySelector('#events .event') !== null");
        assert_eq!(page.texts("#events .preview"), ["{\"a\": 12345678901234567890.10}"]);
        page.fill("#publish [name=id]", "two");
        page.fill("#publish [name=type]", &"long".repeat(300));
        page.submit("#publish");
        page.wait_for("document.querySelector('#publish-outcome.problem') !== null");
        assert!(
            page.texts("#publish-outcome")[0].contains("1,024")
                || page.texts("#publish-outcome")[0].contains("1024")
        );
        running
    });
}

#[test]
fn tags_from_the_form_are_stored_and_shown_as_text() {
    with_page(Running::new(), |running, page| {
        let tags = ["course:c1", "100%20 ~20 ~7E25 ä", "<img src=x onerror=globalThis.ran=1>"];
        page.wait_for("document.getElementById('status').dataset.state === 'listening'");
        page.fill("#publish [name=type]", "joined");
        page.fill("#publish [name=source]", "/school");
        page.fill("#publish [name=tags]", &(tags.join("\n") + "\n"));
        page.submit("#publish");
        page.wait_for("document.querySelector('#events .event') !== null");
        assert_eq!(page.texts("#events .tag"), tags);
        assert_eq!(page.evaluate("document.images.length + ':' + String(globalThis.ran)"), "0:undefined");
        running
    });
}

#[test]
fn a_subscription_is_removed_after_a_confirmation_and_the_secret() {
    let running = Running::new();
    running.set_admin_secret("0123456789-secret");
    running.subscribe("ledger");
    running.subscribe("tides");
    with_page(running, |running, page| {
        page.wait_for("document.querySelectorAll('#subscriptions button').length === 2");
        page.click("#subscriptions button[aria-label='Remove ledger']");
        page.wait_for("document.getElementById('remove').open");
        assert_eq!(page.texts("#remove-name"), ["ledger"]);
        page.click("#remove-no");
        page.wait_for("!document.getElementById('remove').open");
        assert_eq!(running.names(), ["ledger", "tides"]);
        page.click("#subscriptions button[aria-label='Remove ledger']");
        page.click("#remove-yes");
        page.wait_for("document.getElementById('token-problem').textContent.includes('server.secret')");
        assert_eq!(running.names(), ["ledger", "tides"]);
        page.enter_token("0123456789-secret");
        page.wait_for("document.querySelectorAll('#subscriptions button').length === 1");
        assert_eq!(running.names(), ["tides"]);
        assert_eq!(page.evaluate("document.activeElement.id"), "subscriptions-title");
        // When other rows change, the focus stays where it is.
        running.subscribe("berths");
        page.wait_for("document.querySelector('[aria-label=\"Remove berths\"]') !== null");
        page.evaluate("document.querySelector('[aria-label=\"Remove berths\"]').focus()");
        running.bus.remove("tides").unwrap();
        page.wait_for("document.querySelectorAll('#subscriptions button').length === 1");
        assert_eq!(page.evaluate("document.activeElement.ariaLabel"), "Remove berths");
        running
    });
}

#[test]
fn the_page_asks_for_a_token_and_sends_it_with_every_request() {
    let guard = Guard { token: Some("a token of ours".into()), ..Guard::default() };
    let running = Running::with(BusSettings::keep_all(), guard);
    running.publish("behind.the.token", "1");
    with_page(running, |running, page| {
        page.show_all_events();
        page.wait_for("!document.getElementById('token').hidden");
        page.fill("#token-value", "another token");
        page.submit("#token");
        page.wait_for("document.getElementById('token-problem').textContent.includes('refused this token')");
        page.fill("#token-value", "a token of ours");
        page.submit("#token");
        page.wait_for("document.querySelector('#events .event') !== null");
        page.wait_for("document.getElementById('next').textContent === '2'");
        assert_eq!(page.evaluate("document.getElementById('token').hidden"), true);
        assert_eq!(page.evaluate("document.getElementById('token-value').value"), "");
        running
    });
}

#[test]
fn segments_are_shown_as_retained_pinned_or_expired() {
    let retention = Retention { bytes_max: 1 << 20, compact_above: 200 << 10, ..Retention::default() };
    let mut settings = BusSettings::with_retention(retention);
    // A spare file would appear in the background, and retention would drop more events for it.
    settings.events.preallocate_bytes = 0;
    let running = Running::with(settings, Guard::default());
    let payload = format!("\"{}\"", "x".repeat(30 << 10));
    let publish = |running: &Running, events: u32| {
        (0..events).for_each(|_| _ = running.publish("t", &payload));
    };
    // Subscribe before the first event. Otherwise, retention could drop events before they are pinned.
    running.subscribe("ledger");
    with_page(running, |running, page| {
        page.wait_for("document.getElementById('next').textContent === '1'");
        publish(&running, 5);
        page.wait_for("document.getElementById('next').textContent === '6'");
        let segments = page.texts("#segment-list li");
        assert!(segments[0].starts_with("events 1 to "), "{segments:?}");
        assert!(segments.iter().all(|segment| segment.ends_with(", pinned")), "{segments:?}");
        running.bus.remove("ledger").unwrap();
        page.wait_for("document.querySelectorAll('#strip .pinned').length === 0");
        publish(&running, 20);
        running.bus.compact().unwrap();
        page.wait_for("document.querySelectorAll('#strip .expired').length > 0");
        // One call reads both lists, because the page could refresh them between two calls.
        let both = page.evaluate(
            "[[...document.querySelectorAll('#segment-list li')].map((item) => item.textContent),
              [...document.querySelectorAll('#strip > *')].map((block) => block.title)]",
        );
        let [segments, blocks]: [Vec<String>; 2] = serde_json::from_value(both).unwrap();
        let gone = segments.iter().take_while(|segment| segment.ends_with(", expired")).count();
        assert!(gone > 0 && segments[0].starts_with("events 1 to "), "{segments:?}");
        assert!(segments[gone..].iter().all(|segment| segment.ends_with(", retained")), "{segments:?}");
        assert_eq!(blocks, segments);
        // The list starts with the oldest retained event, so there is no gap.
        page.show_all_events();
        page.wait_for("document.querySelector('#events .seq')?.textContent === '25'");
        assert_eq!(page.texts("#events .gap"), [""; 0]);
        running
    });
}

#[test]
fn enter_applies_a_filter_and_shift_enter_begins_a_line() {
    let running = Running::new();
    running.publish("a", "1");
    running.publish("b", "1");
    with_page(running, |running, page| {
        let enter = |page: &mut Page, modifiers: u8| {
            let key = json!({"type": "keyDown", "key": "Enter", "text": "\r", "modifiers": modifiers});
            page.call("Input.dispatchKeyEvent", &key);
        };
        shows(page, "2 1");
        page.evaluate("document.querySelector('#wanted [name=type]').focus()");
        page.call("Input.insertText", &json!({"text": "a"}));
        enter(page, SHIFT);
        assert_eq!(page.evaluate("location.hash"), "");
        page.call("Input.insertText", &json!({"text": "c"}));
        enter(page, 0);
        assert_eq!(page.evaluate("location.hash"), "#type=a&type=c");
        shows(page, "1");
        running
    });
}

#[test]
fn the_values_and_the_button_of_a_subscription_fit_into_windows_of_every_width() {
    let running = Running::new();
    running.set_admin_secret("0123456789-secret");
    running.subscribe("the-ledger-of-the-northern-harbour");
    running.publish_many(100);
    with_page(running, |running, page| {
        page.wait_for("document.querySelector('#subscriptions button') !== null");
        for width in [320, 390, 800, 1_366] {
            page.set_width(width);
            let faults = page.evaluate(
                "{ const card = document.querySelector('.subscriptions').getBoundingClientRect();
                   const boxes = [...document.querySelectorAll('#subscriptions tr > *')].map((cell) => {
                     const range = document.createRange();
                     range.selectNodeContents(cell);
                     return range.getBoundingClientRect();
                   });
                   const touch = (a, b) => a !== b && a.top < b.bottom && b.top < a.bottom
                     && a.left < b.right + 4 && b.left < a.right + 4;
                   boxes.filter((a) => a.width === 0 || a.right > card.right || boxes.some((b) => touch(a, b))).length }",
            );
            assert_eq!(faults, 0, "{width}");
        }
        running
    });
}
