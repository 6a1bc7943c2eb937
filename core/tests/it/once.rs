//! The tags by which a store recognises a repeated request.

use proptest::prelude::*;
use strandline_core::store::{RequestEvent, RequestId, ReusedId};

fn tags(content: &str, payloads: &[&str]) -> [String; 2] {
    RequestId::from("a").tags(content.as_bytes(), payloads.iter().map(|payload| payload.as_bytes()))
}

fn event<'a>(tags: &'a [String], payload: Option<&'a str>) -> RequestEvent<'a> {
    RequestEvent { tags: tags.iter().map(String::as_str).collect(), payload: payload.map(str::as_bytes) }
}

fn answer(content: &str, events: &[RequestEvent<'_>]) -> Result<Vec<usize>, bool> {
    let answer = RequestId::from("a").answer(content.as_bytes(), events);
    answer.map_err(|ReusedId { may_be_retry, .. }| may_be_retry)
}

#[test]
fn the_digest_is_that_of_the_format() {
    assert_eq!(tags("ann 2", &["to ann"]), ["request:a", "strandline.content:1:f6e080afef0a0fc2"]);
}

#[test]
fn the_digest_does_not_depend_on_the_words_of_the_payloads() {
    let of_email = |email: &str| tags(&format!("{{\"to\":\"{email}\"}}"), &["7", &format!("[\"{email}\"]")]);
    assert_eq!(of_email("ann@example.org"), of_email("zoë@mail.net"));
}

#[test]
fn only_events_with_a_digest_answer_a_request() {
    let tags = tags("x", &["x", "y"]);
    let plain = event(&tags[..1], None);
    assert_eq!(answer("x", &[]), Ok(vec![]));
    assert_eq!(
        answer("x", &[event(&tags, Some("x")), event(&tags, Some("y")), plain.clone()]),
        Ok(vec![0, 1])
    );
    assert_eq!(answer("x", &[plain]), Err(true));
}

#[test]
fn a_later_copy_of_the_tags_is_not_a_part_of_the_request() {
    let tags = tags("x z", &["x", "y"]);
    let events = [event(&tags, Some("x")), event(&tags, Some("y")), event(&tags, Some("z"))];
    assert_eq!(answer("x z", &events), Ok(vec![0, 1]));
    assert_eq!(answer("x z", &events[1..2]), Err(true));
}

#[test]
fn the_copied_digest_of_another_request_does_not_hide_a_retry() {
    let own = tags("x", &["x", "y"]);
    for other_payloads in [&["p"][..], &["p", "q", "r"]] {
        let [_, copied] = tags("other", other_payloads);
        let first = [&[copied][..], &own].concat();
        assert_eq!(answer("x", &[event(&first, Some("x")), event(&own, Some("y"))]), Ok(vec![0, 1]));
    }
}

#[test]
fn a_digest_of_no_events_does_not_make_a_used_id_look_new() {
    assert_eq!(answer("x", &[event(&tags("x", &[]), Some("x"))]), Err(true));
}

#[test]
fn one_erased_event_prevents_the_comparison() {
    let tags = tags("x", &["x", "y"]);
    assert_eq!(answer("x", &[event(&tags, Some("x")), event(&tags, None)]), Err(true));
}

#[test]
fn an_id_must_fit_into_a_tag() {
    assert!(RequestId::from(&"a".repeat(247)).tag().is_ok());
    for id in ["", "a\u{1f}b", &"a".repeat(248)] {
        assert!(RequestId::from(id).tag().is_err());
    }
}

proptest! {
    #[test]
    fn only_the_same_content_is_a_retry(first in "[ab ,]{0,4}", second in "[ab ,]{0,4}", payload in "[ab ,]{0,9}") {
        let tags = tags(&first, &[&payload]);
        let events = [event(&tags, Some(&payload))];
        prop_assert_eq!(answer(&first, &events), Ok(vec![0]));
        prop_assume!(first != second);
        prop_assert_eq!(answer(&second, &events), Err(false));
    }
}
