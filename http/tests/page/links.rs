//! Tests the address of the page, which holds the selection.

use axum::Router;
use serde_json::json;
use strandline::OwnedDraft;
use strandline::bus::BusSettings;
use strandline_http::Guard;

use crate::browser::Page;
use crate::entity::{append, select, shows};
use crate::live::with_page;
use crate::server::Running;

fn address(page: &mut Page) -> String {
    page.evaluate("location.href").as_str().unwrap().to_string()
}

#[test]
fn a_new_tab_shows_the_same_entity_whatever_its_tag_contains() {
    let tags =
        ["course:c1", " a b#c&tag=d%20e%+f/g,h?ä🌊 ", "<img src=x onerror=globalThis.ran=1>", "(a.b)."];
    let running = Running::new();
    let events = tags.map(|tag| OwnedDraft::new("t", "/test", "1").tag(tag));
    running.bus.events().append_tagged(None, &events).unwrap();
    with_page(running, |running, page| {
        let mut fragments = Vec::new();
        for (number, tag) in (1..).zip(tags) {
            select(page, "");
            shows(page, "4 3 2 1");
            page.click(&format!("#events li:nth-last-child({number}) .tag"));
            let link = address(page);
            page.open_tab(&link);
            shows(page, &number.to_string());
            assert_eq!(page.evaluate("document.querySelector('[name=tag]').value"), tag);
            assert_eq!(page.evaluate("document.images.length + ':' + String(globalThis.ran)"), "0:undefined");
            page.check_errors();
            fragments.push(link.split_once('#').unwrap().1.to_string());
        }
        assert_eq!([&fragments[0], &fragments[3]], ["tag=course:c1", "tag=%28a.b%29%2E"]);
        running
    });
}

#[test]
fn a_link_holds_all_fields_of_the_filter() {
    let running = Running::new();
    append(&running, 6);
    with_page(running, |running, page| {
        let values = "[...new FormData(document.getElementById('wanted')).values()]";
        let fields = [
            ("type", "t\nu"),
            ("source", "/test"),
            ("domain", "1, 2"),
            ("begin", "sequence"),
            ("sequence", "3"),
        ];
        for (name, value) in fields {
            page.fill(&format!("#wanted [name={name}]"), value);
        }
        select(page, "odd");
        let entered = page.evaluate(values);
        let link = address(page);
        page.open_tab(&link);
        shows(page, "5 3");
        assert_eq!(page.evaluate(values), entered);
        assert_eq!(page.visible("#sequence-field").len(), 1);
        running
    });
}

#[test]
fn a_link_works_under_a_path_and_does_not_contain_the_token() {
    let guard = Guard { token: Some("a-token-of-ours-01".into()), ..Guard::default() };
    let running = Running::with_routes(BusSettings::keep_all(), guard, |server| {
        let other = Router::new().route("/", axum::routing::get(async || "another page"));
        (other.nest("/a/bus", server.router()), server)
    });
    append(&running, 4);
    with_page(running, |running, page| {
        let base = format!("http://{}/a/bus", running.address);
        // The server redirects this address.
        page.open_tab(&format!("{base}#tag=odd"));
        page.enter_token("a-token-of-ours-01");
        shows(page, "3 1");
        select(page, "even");
        let link = address(page);
        assert_eq!(link, format!("{base}/strandline.html#tag=even"));
        page.open_tab(&link);
        page.enter_token("a-token-of-ours-01");
        shows(page, "4 2");
        running
    });
}

#[test]
fn back_and_forward_return_to_each_selection() {
    let running = Running::new();
    append(&running, 4);
    with_page(running, |running, page| {
        select(page, "odd");
        // Neither the same selection nor the link that skips the list is a step in the history.
        select(page, "even");
        select(page, "even");
        page.click("#skip");
        assert_eq!(page.evaluate("[location.hash, document.activeElement.id]"), json!(["#tag=even", "side"]));
        page.evaluate("history.back()");
        shows(page, "3 1");
        assert_eq!(page.evaluate("document.title"), "odd – Strandline");
        page.evaluate("history.back()");
        shows(page, "4 3 2 1");
        assert_eq!(address(page), format!("http://{}/", running.address));
        page.evaluate("history.forward()");
        shows(page, "3 1");
        assert_eq!(page.evaluate("document.querySelector('[name=tag]').value"), "odd");
        running
    });
}

#[test]
fn a_malformed_link_is_reported_and_ignored() {
    let running = Running::new();
    append(&running, 2);
    with_page(running, |running, page| {
        let parts =
            ["tag=%E4", "tag=100%", "tag=", "tag=a%0Ab", "tags=a", "constructor=a", "begin=x", "sequence=x"];
        for part in parts {
            select(page, "even");
            page.evaluate(&format!("location.hash = 'tag=odd&{part}'"));
            shows(page, "2 1");
            let text =
                format!("The link is ignored, because \"{part}\" is not valid. The list shows all events.");
            assert_eq!(page.visible("#link-problem"), [text]);
        }
        page.check_errors();
        let link = address(page);
        page.open_tab(&link);
        shows(page, "2 1");
        assert_eq!(page.visible("#link-problem").len(), 1);
        page.submit("#wanted");
        assert_eq!(page.visible("#link-problem"), [""; 0]);
        assert_eq!(address(page), format!("http://{}/", running.address));
        running
    });
}
