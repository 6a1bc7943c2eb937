//! Tests the page with a tag in its filter.

use strandline::OwnedDraft;
use strandline::bus::BusSettings;
use strandline_http::Guard;

use crate::browser::Page;
use crate::live::with_page;
use crate::server::Running;

/// Appends events. Those with an odd number get the tag `odd`.
pub(crate) fn append(running: &Running, count: u64) {
    let next = running.bus.events().durable_end().get();
    let draft = |number| OwnedDraft::new("t", "/test", "1").tag(if number % 2 == 1 { "odd" } else { "even" });
    let events: Vec<_> = (next..next + count).map(draft).collect();
    running.bus.events().append_tagged(None, &events).unwrap();
}

pub(crate) fn select(page: &mut Page, tags: &str) {
    page.fill("[name=tag]", tags);
    page.submit("#wanted");
}

/// Waits until the list has exactly these rows: the numbers of events, and the titles of gaps.
pub(crate) fn shows(page: &mut Page, rows: &str) {
    let found = "[...document.querySelectorAll('#events .seq, #events strong')].map((e) => e.textContent)";
    page.wait_for(&format!("{found}.join(' ') === '{rows}'"));
}

/// Returns the rows of the odd numbers from `newest` down to `oldest`.
fn odd(newest: u64, oldest: u64) -> String {
    let numbers: Vec<_> = (oldest..=newest).rev().step_by(2).map(|number| number.to_string()).collect();
    numbers.join(" ")
}

fn has_older(page: &mut Page) -> bool {
    page.evaluate("document.getElementById('older').hidden") == false
}

pub(crate) fn wait_for_state(page: &mut Page, state: &str) {
    page.wait_for(&format!("document.getElementById('status').dataset.state === '{state}'"));
}

#[test]
fn a_tag_shows_the_newest_events_then_older_and_new_ones() {
    let running = Running::new();
    append(&running, 200);
    with_page(running, |running, page| {
        select(page, "odd");
        shows(page, &odd(199, 101));
        wait_for_state(page, "listening");
        append(&running, 4);
        shows(page, &odd(203, 101));
        assert!(has_older(page));
        page.click("#older");
        shows(page, &odd(203, 1));
        assert!(!has_older(page));
        assert_eq!(running.names(), [""; 0]);
        running
    });
}

#[test]
fn an_event_between_the_first_requests_is_shown_once() {
    let running = Running::new();
    append(&running, 2);
    with_page(running, |running, page| {
        page.evaluate(
            "{ const original = fetch;
               let left = 2;
               globalThis.fetch = async (path, options) => {
                 const response = await original(path, options);
                 if (path.includes('tag=odd') && left-- > 0) {
                   const headers = { 'Content-Type': 'application/json' };
                   await original('v1/events?type=t&source=s&tag=odd', { method: 'POST', headers, body: '1' });
                 }
                 return response;
               }; }",
        );
        select(page, "odd");
        shows(page, "4 3 1");
        running
    });
}

#[test]
fn tags_combine_with_the_other_fields() {
    let running = Running::new();
    append(&running, 6);
    let both = OwnedDraft::new("other", "/test", "1").tag("odd").tag("b");
    running.bus.events().append_tagged(None, &[both]).unwrap();
    with_page(running, |running, page| {
        select(page, " odd \nb");
        shows(page, "7");
        page.fill("[name=type]", "t");
        page.fill("[name=source]", "/test");
        page.fill("[name=domain]", "1, 2");
        select(page, "odd");
        shows(page, "5 3 1");
        page.fill("[name=begin]", "sequence");
        page.fill("[name=sequence]", "3");
        page.submit("#wanted");
        shows(page, "5 3");
        page.fill("[name=begin]", "live");
        page.submit("#wanted");
        wait_for_state(page, "listening");
        append(&running, 2);
        shows(page, "9");
        page.fill("[name=domain]", "300");
        page.submit("#wanted");
        wait_for_state(page, "refused");
        assert!(page.texts("#status")[0].contains("300"), "{:?}", page.texts("#status"));
        running
    });
}

#[test]
fn a_click_selects_a_tag_with_markup_and_spaces() {
    let running = Running::new();
    let tag = " <img src=x onerror=globalThis.ran=1> 100%20 ~7E ";
    let tagged = OwnedDraft::new(tag, tag, tag).tag(tag);
    running.bus.events().append_tagged(None, &[tagged]).unwrap();
    append(&running, 1);
    with_page(running, |running, page| {
        shows(page, "2 1");
        page.click("#events li:last-child .tag");
        shows(page, "1");
        assert_eq!(page.evaluate("document.activeElement.value"), tag);
        assert_eq!(page.texts("#events .tag, #events .type, #events .source"), [tag; 3]);
        assert_eq!(page.evaluate("document.images.length + ':' + String(globalThis.ran)"), "0:undefined");
        select(page, "");
        shows(page, "2 1");
        running
    });
}

#[test]
fn trimmed_events_are_shown_as_a_gap() {
    let running = Running::new();
    // A trim never divides an atomic batch.
    append(&running, 4);
    append(&running, 6);
    running.bus.trim_to(5.into()).unwrap();
    with_page(running, |running, page| {
        select(page, "odd");
        shows(page, "9 7 5 Gap");
        assert_eq!(
            page.texts("#events .gap span"),
            ["events 1 to 4 are missing: retention has dropped them."]
        );
        assert!(!has_older(page));
        wait_for_state(page, "listening");
        page.click("#pause");
        assert_eq!(page.texts("#status"), ["Paused: after 10"]);
        append(&running, 3);
        append(&running, 3);
        running.bus.trim_to(14.into()).unwrap();
        page.click("#pause");
        // The rows before the gap depend on whether the page has seen the journal before the trim.
        page.wait_for("document.querySelector('#events .seq')?.textContent === '15'");
        assert!(page.texts("#events .gap span")[0].contains(" to 13 are missing"));
        select(page, "unused");
        shows(page, "Gap");
        page.fill("[name=tag]", "odd");
        page.show_all_events();
        shows(page, "15 Gap");
        running
    });
}

#[test]
fn the_list_continues_after_a_restart() {
    let running = Running::new();
    append(&running, 2);
    with_page(running, |running, page| {
        select(page, "odd");
        shows(page, "1");
        let running = running.end().begin_again();
        append(&running, 2);
        shows(page, "3 1");
        running
    });
}

#[test]
fn other_events_with_the_same_numbers_replace_the_list_and_are_reported() {
    let running = Running::new();
    append(&running, 120);
    with_page(running, |running, page| {
        select(page, "odd");
        shows(page, &odd(119, 21));
        page.click("#pause");
        let running = running.end().emptied().begin_again();
        running.bus.publish_all([strandline::EventDraft::new("other", "/test", b"2"); 120]).unwrap();
        append(&running, 2);
        // Even a paused list must not show events that the journal no longer has.
        page.wait_for(
            "document.getElementById('list-problem').textContent.includes('restored from a backup')",
        );
        page.click("#pause");
        shows(page, "121");
        append(&running, 1);
        shows(page, "123 121");
        running
    });
}

#[test]
fn the_list_of_a_tag_gets_the_token() {
    let guard = Guard { token: Some("a token of ours".into()), ..Guard::default() };
    let running = Running::with(BusSettings::keep_all(), guard);
    append(&running, 2);
    with_page(running, |running, page| {
        select(page, "odd");
        page.wait_for("!document.getElementById('token').hidden");
        page.fill("#token-value", "a token of ours");
        page.submit("#token");
        shows(page, "1");
        append(&running, 2);
        shows(page, "3 1");
        running
    });
}
