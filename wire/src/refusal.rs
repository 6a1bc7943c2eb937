//! Names the cause of a refusal, and tells a client what an answer with another status than 200 means.

use serde::Deserialize;
use strandline_core::store::{Cause, Failure, Sender};

/// The member `kind` of each refusal that has one.
const KINDS: [(Cause, &str); 6] = [
    (Cause::Invalid, "invalid"),
    (Cause::StalePosition, "stale_position"),
    (Cause::MissingEvents, "missing_events"),
    (Cause::Corrupt, "corrupt"),
    (Cause::Storage, "storage"),
    (Cause::Refused, "refused"),
];

/// The beginning of the answer to any unknown path.
const WRONG_PATH: &str = "there is nothing at ";

/// Returns the member `kind` for a cause.
pub fn kind_of(cause: Cause) -> Option<&'static str> {
    KINDS.iter().find(|(known, _)| *known == cause).map(|(_, kind)| *kind)
}

fn cause_of(kind: &str) -> Option<Cause> {
    KINDS.iter().find(|(_, known)| *known == kind).map(|(cause, _)| *cause)
}

#[derive(Deserialize)]
struct Problem {
    kind: Option<String>,
    detail: String,
}

/// Sorts an answer that is no success. If the route has not sent it, `describe` words the message. It gets the
/// explanation of the server, or `None` if the answer is from a proxy.
pub fn parse(status: u16, body: &[u8], describe: impl FnOnce(Option<&str>) -> String) -> Failure {
    let problem = serde_json::from_slice::<Problem>(body).ok();
    let detail = problem.as_ref().map(|problem| problem.detail.as_str());
    let cause = problem.as_ref().and_then(|problem| cause_of(problem.kind.as_deref()?));
    if let Some((cause, detail)) = cause.zip(detail) {
        return Failure::new(if status == 413 { Cause::TooLong } else { cause }, detail);
    }
    // A gateway can send such a document too, after it has passed the request on.
    let is_from_server = detail.is_some_and(|detail| status == 429 || detail.starts_with(WRONG_PATH));
    let sender = if is_from_server { Sender::Server } else { Sender::Proxy };
    Failure::of_status(status, sender, describe(detail))
}
