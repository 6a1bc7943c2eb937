//! Tests that pages reach every retained event.

use std::ops::RangeInclusive;

use strandline::{EventDraft, OwnedDraft};
use strandline_core::store::named::CHECKPOINT_TYPE;

use crate::browser::Page;
use crate::entity::{append, select, shows, wait_for_state};
use crate::live::with_page;
use crate::server::Running;
use crate::verdict::says;

const NUMBERS: &str = "[...document.querySelectorAll('#events .seq')].map((e) => Number(e.textContent))";

fn shows_range(page: &mut Page, range: RangeInclusive<u64>) {
    let numbers: Vec<_> = range.rev().map(|number| number.to_string()).collect();
    shows(page, &numbers.join(" "));
}

pub(crate) fn begin_at(page: &mut Page, number: &str) {
    page.fill("[name=begin]", "sequence");
    page.fill("[name=sequence]", number);
    page.submit("#wanted");
}

pub(crate) fn wait_for_newest(page: &mut Page, number: u64) {
    page.wait_for(&format!("{NUMBERS}[0] === {number}"));
}

/// Clicks on `#older` or `#newer` as long as it is shown. Returns the numbers that were listed, in ascending order.
fn browse(page: &mut Page, button: &str) -> Vec<u64> {
    let mut seen = Vec::new();
    loop {
        let numbers = page.evaluate(NUMBERS);
        seen.extend(serde_json::from_value::<Vec<u64>>(numbers.clone()).unwrap());
        if page.visible(button).is_empty() {
            break;
        }
        page.click(button);
        let is_gone = format!("!document.querySelector('{button}').checkVisibility()");
        page.wait_for(&format!("{is_gone} || JSON.stringify({NUMBERS}) !== '{numbers}'"));
    }
    seen.sort_unstable();
    seen.dedup();
    seen
}

#[test]
fn a_list_begins_at_any_event_and_pages_lead_from_there_to_both_ends() {
    let running = Running::new();
    running.publish_many(3_000);
    with_page(running, |running, page| {
        page.show_all_events();
        shows_range(page, 1..=50);
        assert_eq!(page.visible("#older"), [""; 0]);
        page.click("#newer");
        shows_range(page, 1..=100);

        begin_at(page, "100");
        shows_range(page, 100..=149);
        assert_eq!(browse(page, "#older"), Vec::from_iter(1..=149));
        page.click("#newest");
        shows_range(page, 2_951..=3_000);

        begin_at(page, "2800");
        shows_range(page, 2_800..=2_849);
        assert_eq!(browse(page, "#newer"), Vec::from_iter(2_800..=3_000));
        running.publish_many(1);
        shows_range(page, 2_800..=3_001);

        // New events do not displace those that the user has chosen.
        append(&running, 400);
        page.wait_for("!document.getElementById('newer-buttons').hidden");
        assert_eq!(browse(page, "#newer"), Vec::from_iter(2_800..=3_401));
        running
    });
}

#[test]
fn the_pages_of_a_tag_lead_from_its_oldest_event_to_its_newest() {
    let running = Running::new();
    append(&running, 600);
    with_page(running, |running, page| {
        page.fill("[name=begin]", "start");
        select(page, "odd");
        wait_for_newest(page, 99);
        assert_eq!(browse(page, "#newer"), Vec::from_iter((1..600).step_by(2)));
        running
    });
}

#[test]
fn pages_lead_through_more_bytes_than_the_list_holds() {
    let running = Running::new();
    for _ in 0..7 {
        running.publish("t", &format!("\"{}\"", "x".repeat(3 << 20)));
    }
    with_page(running, |running, page| {
        shows(page, "7");
        assert_eq!(browse(page, "#older"), Vec::from_iter(1..=7));
        shows_range(page, 1..=5);
        assert_eq!(browse(page, "#newer"), Vec::from_iter(1..=7));
        shows_range(page, 3..=7);
        running
    });
}

#[test]
fn the_page_reconnects_promptly_after_a_long_outage_and_reaches_all_new_events() {
    let running = Running::new();
    running.publish_many(1);
    with_page(running, |running, page| {
        shows(page, "1");
        // The page's pauses take no time here. The outage lasts until they add up to five minutes.
        let longest_pause = page.evaluate(
            "new Promise((resolve) => {
               const pauses = [];
               globalThis.real = { fetch, setTimeout };
               globalThis.fetch = () => Promise.reject(new TypeError('no connection'));
               globalThis.setTimeout = (run, ms) => {
                 pauses.push(ms);
                 const isOver = pauses.reduce((sum, one) => sum + one) > 300_000;
                 if (isOver && document.getElementById('status').dataset.state === 'waiting') {
                   globalThis.setTimeout = real.setTimeout;
                   resolve(Math.max(...pauses));
                 }
                 return real.setTimeout.call(globalThis, run);
               };
             })",
        );
        assert!(longest_pause.as_u64().unwrap() <= 2_000, "{longest_pause}");
        says(page, "State unknown", "no connection");
        let running = running.end().begin_again();
        running.publish_many(1_500);
        page.evaluate("void (globalThis.fetch = real.fetch)");
        shows_range(page, 1_302..=1_501);
        assert_eq!(browse(page, "#older"), Vec::from_iter(1..=1_501));
        assert_eq!(page.texts("#events .gap"), [""; 0]);
        running
    });
}

#[test]
fn all_events_of_a_long_pause_are_reachable() {
    with_page(Running::new(), |running, page| {
        wait_for_state(page, "listening");
        assert_eq!(page.visible("#no-events"), ["No events to show."]);
        page.click("#pause");
        running.publish_many(1_500);
        page.click("#pause");
        shows_range(page, 1_301..=1_500);
        assert_eq!(page.texts("#event-count"), ["200 listed"]);
        assert_eq!(browse(page, "#older"), Vec::from_iter(1..=1_500));
        running
    });
}

#[test]
fn hidden_checkpoints_take_no_place_in_the_list() {
    let running = Running::new();
    let add_checkpoints = |running: &Running| {
        let checkpoint = OwnedDraft::new(CHECKPOINT_TYPE, "/strandline/follower/mailer", "{}");
        running.bus.events().append_tagged(None, &vec![checkpoint; 300]).unwrap();
    };
    running.publish_many(300);
    add_checkpoints(&running);
    with_page(running, |running, page| {
        shows_range(page, 251..=300);
        add_checkpoints(&running);
        running.bus.publish(EventDraft::new("t", "/test", b"1")).unwrap();
        wait_for_newest(page, 901);
        assert_eq!(page.texts("#event-count"), ["51 listed"]);
        page.fill("#wanted [name=source]", "/strandline/follower/mailer");
        page.submit("#wanted");
        shows_range(page, 851..=900);
        running
    });
}
