//! Tests that every payload can be read whole.

use serde_json::json;
use strandline::EventDraft;

use crate::browser::Page;
use crate::entity::shows;
use crate::live::with_page;
use crate::paging::wait_for_newest;
use crate::server::Running;

fn open_rows(page: &mut Page) {
    page.evaluate("document.querySelectorAll('#events details').forEach((row) => row.open = true)");
    page.wait_for("document.querySelector('#events details:not(:has(.attributes))') === null");
}

/// Returns the name and the bytes of the file that a row offers. Each byte is one character.
fn download(page: &mut Page, row: usize) -> (String, String) {
    let file = page.evaluate(&format!(
        "(async () => {{
           let blob, name;
           URL.createObjectURL = (given) => {{ blob = given; return 'blob:'; }};
           HTMLAnchorElement.prototype.click = function () {{ name = this.download; }};
           document.querySelectorAll('#events .download')[{row}].click();
           const bytes = new Uint8Array(await blob.arrayBuffer());
           return [name, Array.from(bytes, (byte) => String.fromCharCode(byte)).join('')];
         }})()"
    ));
    serde_json::from_value(file).unwrap()
}

#[test]
fn a_long_payload_is_shown_whole_or_with_a_notice_and_can_be_downloaded() {
    let nested = json!({"rows": vec![json!({"a": [1, {"b": 2}]}); 11_000]});
    let long_string = json!({"text": "x".repeat(300_000)});
    let too_long = json!({"text": "y".repeat(600_000)}).to_string();
    let running = Running::new();
    for payload in [&too_long, &long_string.to_string(), &nested.to_string()] {
        running.publish("t", payload);
    }
    with_page(running, |running, page| {
        shows(page, "3 2 1");
        open_rows(page);
        let shown = page.texts("#events .data");
        assert!(shown[0] == format!("{nested:#}") && shown[1] == format!("{long_string:#}"));
        assert!(shown[2].len() > 500_000 && too_long.starts_with(&shown[2]));
        let cut = "JSON, 600,011 bytes. Only the beginning is shown. The download has all of it.";
        let notices = ["JSON, 198,010 bytes.", "JSON, 300,011 bytes.", cut];
        assert_eq!(page.visible("#events .about-data span"), notices);
        let (name, bytes) = download(page, 2);
        assert_eq!(name, "event-1.json");
        assert!(bytes == too_long);
        running
    });
}

#[test]
fn text_is_shown_as_text_and_other_bytes_as_labelled_base64() {
    let payloads: [&[u8]; 3] = [
        b"\xff\x00\x01",
        br#"{"specversion":"1.0","id":"a","source":"/s","type":"t","datacontenttype":"text/plain","data":"a\n\"b\""}"#,
        "plain \u{e4} text".as_bytes(),
    ];
    let running = Running::new();
    for payload in payloads {
        running.bus.publish(EventDraft::new("t", "/s", payload)).unwrap();
    }
    with_page(running, |running, page| {
        shows(page, "3 2 1");
        assert_eq!(page.texts("#events .preview"), ["plain ä text", "a \"b\"", "3 bytes of data"]);
        open_rows(page);
        assert_eq!(page.texts("#events .data"), ["plain ä text", "a\n\"b\"", "/wAB"]);
        let labels = ["Text, 13 bytes.", "Text, 5 bytes.", "Binary data, shown in Base64, 3 bytes."];
        assert_eq!(page.visible("#events .about-data span"), labels);
        assert_eq!(download(page, 2), ("event-1.bin".into(), "\u{ff}\0\u{1}".into()));
        running
    });
}

#[test]
fn an_open_payload_keeps_its_place_on_the_screen_until_it_is_closed() {
    let running = Running::new();
    running.publish("t", "\"being read\"");
    with_page(running, |running, page| {
        shows(page, "1");
        open_rows(page);
        let is_in_view = "{ const list = document.getElementById('events').getBoundingClientRect();
                            const data = document.querySelector('#events [open] .data').getBoundingClientRect();
                            data.top >= list.top && data.bottom <= list.bottom }";
        for (count, newest) in [(100, 101), (400, 501)] {
            running.publish_many(count);
            wait_for_newest(page, newest);
            assert_eq!(page.visible("#events .data"), ["\"being read\""]);
            assert_eq!(page.evaluate(is_in_view), true);
        }
        assert_eq!(page.texts("#events .apart .seq"), ["1"]);
        page.click("#events .apart summary");
        page.wait_for("document.getElementById('event-count').textContent === '200 listed'");
        running
    });
}
