//! Tests the rows of erased events.

use strandline::OwnedDraft;

use crate::entity::{select, shows};
use crate::live::with_page;
use crate::server::Running;

#[test]
fn the_list_tells_an_erased_payload_from_an_empty_one() {
    let running = Running::new();
    let empty = OwnedDraft::new("t", "/s", "").tag("c1");
    let events = [empty.clone().erased(None), empty, OwnedDraft::new("t", "/s", "3")];
    running.bus.events().append_tagged(None, &events).unwrap();
    with_page(running, |running, page| {
        shows(page, "3 2 1");
        assert_eq!(page.visible("#events .preview"), ["3", "0 bytes of data", "erased"]);
        select(page, "c1");
        shows(page, "2 1");
        assert_eq!(page.visible("#events .preview"), ["0 bytes of data", "erased"]);
        running
    });
}

#[test]
fn an_erasure_reaches_the_open_rows_of_every_view() {
    let running = Running::new();
    let secret = |number| OwnedDraft::new("t", "/s", format!("\"secret {number}\"")).tag("c1");
    running.bus.events().append_tagged(None, &[secret(1), secret(2), secret(3)]).unwrap();
    with_page(running, |mut running, page| {
        for (number, tag, is_paused) in [(1, "", false), (2, "c1", false), (3, "c1", true)] {
            let is_shown =
                format!("document.getElementById('events').textContent.includes('secret {number}')");
            select(page, tag);
            page.wait_for(&is_shown);
            page.evaluate("document.querySelectorAll('#events details').forEach((row) => row.open = true)");
            if is_paused {
                page.click("#pause");
            }
            running = running.end().erased(number).begin_again();
            page.wait_for(&format!("!{is_shown}"));
            let erased = page.texts("#events .preview").iter().filter(|text| *text == "erased").count();
            assert_eq!(erased as u64, number);
            assert!(!page.texts("#list-problem")[0].contains("restored"));
        }
        running
    });
}
