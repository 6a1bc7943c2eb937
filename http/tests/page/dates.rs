//! Tests the times in the rows of events.

use serde_json::json;
use strandline::{OwnedDraft, Timestamp};
use strandline_testkit::wait_until;

use crate::browser::Page;
use crate::entity::{select, shows};
use crate::live::with_page;
use crate::server::Running;

/// 2024-03-03 09:00:00 UTC.
const MARCH_3: i64 = 1_709_456_400_000;
const DAY: i64 = 86_400_000;

fn append_at(running: &Running, millis: i64, payload: &str) {
    let event = OwnedDraft::new("charged", "/billing", payload).tag("c1").at(Timestamp::from_millis(millis));
    running.bus.events().append_tagged(None, &[event]).unwrap();
}

#[test]
fn rows_show_the_date_in_utc_in_every_time_zone() {
    let running = Running::new();
    append_at(&running, MARCH_3, "1");
    append_at(&running, MARCH_3 + 365 * DAY, "1");
    append_at(&running, MARCH_3 + 366 * DAY + 7, "1");
    let own = r#"{"specversion":"1.0","id":"a","source":"/s","type":"t","time":"2026-01-01T01:30:00+02:00"}"#;
    append_at(&running, MARCH_3, own);
    let times = [
        "2025-12-31 23:30:00.000",
        "2025-03-04 09:00:00.007",
        "2025-03-03 09:00:00.000",
        "2024-03-03 09:00:00.000",
    ];
    with_page(running, |running, page| {
        for zone in ["Pacific/Honolulu", "Asia/Kathmandu"] {
            page.call("Emulation.setTimezoneOverride", &json!({"timezoneId": zone}));
            for tag in ["", "c1"] {
                select(page, tag);
                shows(page, "4 3 2 1");
                assert_eq!(page.visible("#events .time"), times, "{zone}, {tag:?}");
            }
        }
        assert!(page.visible("#events-hint")[0].starts_with("Times are in UTC."));
        running
    });
}

#[test]
fn an_event_without_a_time_shows_when_it_was_stored() {
    let running = Running::new();
    // Together, these events exceed one answer of the store.
    let data = "x".repeat(600 << 10);
    for id in 0..3 {
        let event =
            json!({"specversion": "1.0", "id": id.to_string(), "source": "/s", "type": "t", "data": data});
        append_at(&running, MARCH_3 + id * DAY, &event.to_string());
    }
    let label = |page: &mut Page| {
        page.evaluate("getComputedStyle(document.querySelector('#events .time'), '::after').content")
    };
    with_page(running, |running, page| {
        let times = ["2024-03-05 09:00:00.000", "2024-03-04 09:00:00.000", "2024-03-03 09:00:00.000"];
        wait_until("the rows show the stored times", || page.visible("#events .time") == times);
        assert_eq!(label(page), "\"when stored\"");
        running
    });
}

#[test]
fn the_date_and_the_type_fit_into_windows_of_every_width() {
    let running = Running::new();
    append_at(&running, MARCH_3, "1");
    with_page(running, |running, page| {
        shows(page, "1");
        for width in [320, 600, 800, 1_000, 1_280] {
            page.set_width(width);
            let too_narrow = page.evaluate(
                "[...document.querySelectorAll('html, #events, #events .time, #events .type')]
                   .filter((e) => e.scrollWidth > e.clientWidth).map((e) => e.localName)",
            );
            assert_eq!(too_narrow, json!([]), "{width}");
        }
        running
    });
}
