//! Tests that the form stores each event once.

use crate::browser::Page;
use crate::entity::shows;
use crate::live::with_page;
use crate::server::Running;

/// Publishes an event, and waits for an outcome that contains `words`.
pub(crate) fn publish(page: &mut Page, data: &str, words: &str) {
    page.fill("#publish [name=type]", "t");
    page.fill("#publish [name=source]", "/test");
    page.fill("#publish [name=data]", data);
    page.click("#publish-button");
    wait_for_outcome(page, words);
}

fn wait_for_outcome(page: &mut Page, words: &str) {
    page.wait_for(&format!("document.getElementById('publish-outcome').textContent.includes({words:?})"));
}

fn lose_next_answer(page: &mut Page) {
    page.evaluate(
        "{ const original = fetch;
           globalThis.fetch = async (path, options) => {
             const response = await original(path, options);
             if (path !== 'v1/events') return response;
             globalThis.fetch = original;
             throw new TypeError('the answer is lost');
           }; }",
    );
}

#[test]
fn a_second_click_publishes_nothing_but_a_copy_can_be_requested() {
    with_page(Running::new(), |running, page| {
        publish(page, "1", "Published as 1.");
        page.click("#publish-button");
        wait_for_outcome(page, "Already published as 1.");
        assert_eq!(page.texts("#publish-copy:not([hidden])"), ["Publish another copy"]);
        page.click("#publish-copy");
        wait_for_outcome(page, "Published as 2.");
        shows(page, "2 1");
        running
    });
}

#[test]
fn after_a_lost_answer_another_event_is_stored_and_the_same_one_is_not() {
    with_page(Running::new(), |running, page| {
        lose_next_answer(page);
        publish(page, "1", "the answer is lost");
        publish(page, "2", "Published as 2.");
        lose_next_answer(page);
        publish(page, "3", "the answer is lost");
        publish(page, "3", "Already published as 3.");
        shows(page, "3 2 1");
        assert_eq!(page.texts("#events .preview"), ["3", "2", "1"]);
        running
    });
}
