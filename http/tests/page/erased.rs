//! Tests the rows of erased events.

use strandline::OwnedDraft;

use crate::entity::{select, shows};
use crate::live::with_page;
use crate::server::Running;

#[test]
fn the_stream_and_the_list_of_an_entity_tell_an_erased_payload_from_an_empty_one() {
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
