//! Tests that the page shows only the controls that the role of its token can use.

use serde_json::json;

use crate::browser::Page;
use crate::entity::{append, select, shows};
use crate::live::with_page;
use crate::server::Running;

const TOKEN: &str = "0123456789abcdef";
const OTHER_TOKEN: &str = "fedcba9876543210";

/// Names the visible forms and buttons, except for those that only read. So it also finds a new control.
const CONTROLS: &str = "[...document.querySelectorAll('form, button')]
    .filter((e) => e.checkVisibility() && !e.closest('#token, #wanted, #sign-out, #pause, #older, #newer-buttons, .download, .tag'))
    .map((e) => e.getAttribute('id') ?? e.ariaLabel).join()";
const OF_WRITE: &str = "publish,publish-button";
const OF_ADMIN: &str = "Remove ledger,publish,publish-button";

/// Returns a server with two events, a subscription and one token.
fn running_with(role: &str) -> Running {
    let running = Running::new();
    running.subscribe("ledger");
    append(&running, 2);
    set_role(&running, role);
    running
}

fn set_role(running: &Running, role: &str) {
    running.set_access(&format!("support {role} {TOKEN}\n"));
}

fn wait_for_controls(page: &mut Page, controls: &str) {
    page.wait_for(&format!("{CONTROLS} === '{controls}'"));
}

/// The page fills the table after it has learnt the role.
fn wait_for_subscriptions(page: &mut Page) {
    page.wait_for("document.querySelector('#subscriptions th')?.textContent === 'ledger'");
}

/// Returns a script that collects in `seen` what `CONTROLS` finds after any change of the document.
fn watcher() -> String {
    format!(
        "globalThis.seen = new Set();
         new MutationObserver(() => {{
           // The browser draws nothing before it has the style sheets.
           if ([...document.querySelectorAll('[rel=stylesheet]')].every((link) => link.sheet)) seen.add({CONTROLS});
         }}).observe(document, {{ subtree: true, childList: true, attributes: true }});"
    )
}

#[test]
fn a_read_token_never_sees_a_control_that_writes() {
    with_page(running_with("read"), |running, page| {
        page.call("Page.addScriptToEvaluateOnNewDocument", &json!({"source": watcher()}));
        // The second document has the token from the start.
        for must_ask in [true, false] {
            page.go_to(&format!("http://{}/strandline.html", running.address));
            if must_ask {
                page.enter_token(TOKEN);
            }
            shows(page, "2 1");
            wait_for_subscriptions(page);
            select(page, "odd");
            shows(page, "1");
            assert_eq!(page.evaluate("[...seen]"), json!([""]));
            assert_eq!(page.visible(".problem"), [""; 0]);
        }
        append(&running, 1);
        shows(page, "3 1");
        running
    });
}

#[test]
fn a_server_without_tokens_shows_all_controls_once_it_has_a_secret() {
    let running = Running::new();
    running.subscribe("ledger");
    with_page(running, |running, page| {
        wait_for_subscriptions(page);
        assert_eq!(page.evaluate(CONTROLS), OF_WRITE);
        running.set_admin_secret("0123456789-secret");
        wait_for_controls(page, OF_ADMIN);
        running
    });
}

#[test]
fn the_controls_follow_the_role_of_the_token() {
    with_page(running_with("write"), |running, page| {
        page.enter_token(TOKEN);
        wait_for_subscriptions(page);
        assert_eq!(page.evaluate(CONTROLS), OF_WRITE);
        page.fill("#publish [name=type]", "t");
        page.fill("#publish [name=source]", "/test");
        page.submit("#publish");
        shows(page, "3 2 1");
        set_role(&running, "admin");
        wait_for_controls(page, OF_ADMIN);
        page.click("#subscriptions button");
        set_role(&running, "read");
        wait_for_controls(page, "");
        assert_eq!(page.evaluate("document.getElementById('remove').open"), false);
        running
    });
}

#[test]
fn the_controls_go_with_a_removed_token_and_the_list_continues_with_another() {
    with_page(running_with("admin"), |running, page| {
        page.enter_token(TOKEN);
        shows(page, "2 1");
        wait_for_controls(page, OF_ADMIN);
        // This holds back an answer for the old token until the user has entered the new one.
        page.evaluate(
            "new Promise((onHeld) => {
               const original = fetch;
               globalThis.fetch = async (path, options) => {
                 // The list of events asks for the journal too, but ignores the role.
                 if (!new Error().stack.includes('journalWithRole')) return original(path, options);
                 globalThis.fetch = original;
                 const text = await (await original(path, options)).text();
                 await new Promise((release) => { globalThis.release = release; onHeld(); });
                 return new Response(text);
               };
             })",
        );
        page.click("#subscriptions button");
        running.set_access(&format!("other read {OTHER_TOKEN}\n"));
        page.wait_for("!document.getElementById('token').hidden");
        assert_eq!(page.evaluate(CONTROLS), "");
        assert_eq!(page.evaluate("document.getElementById('remove').open"), false);
        page.evaluate(&watcher());
        page.enter_token(OTHER_TOKEN);
        page.evaluate("release()");
        append(&running, 1);
        page.wait_for("document.getElementById('next').textContent === '4'");
        page.wait_for("document.querySelector('#events .seq').textContent === '3'");
        assert_eq!(page.texts("#events .seq"), ["3", "2", "1"]);
        assert_eq!(page.evaluate("[...seen]"), json!([""]));
        running
    });
}

#[test]
fn signing_out_removes_the_token_and_the_events() {
    with_page(running_with("read"), |running, page| {
        assert_eq!(page.visible("#sign-out"), [""; 0]);
        page.enter_token(TOKEN);
        shows(page, "2 1");
        assert_eq!(page.visible("#sign-out"), ["Sign out"]);
        page.click_to_load("#sign-out");
        page.wait_for("!document.getElementById('token').hidden");
        assert_eq!(page.visible("#sign-out, #events .event"), [""; 0]);
        assert_eq!(page.evaluate("sessionStorage.length"), 0);
        running
    });
}
