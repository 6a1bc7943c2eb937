//! Takes the usual response of a server apart. Python's own parser needs a seventh of the time of a decision for that.

use pyo3::prelude::*;
use strandline::core::remote::STORE_HEADER;

/// A proxy can add more headers. Python then parses the response.
const HEADERS_MAX: usize = 32;

/// Returns the body and the identity of the store, if the bytes are exactly one successful response after which the
/// connection stays open.
#[pyfunction]
pub fn usual_response(bytes: &[u8]) -> Option<(&[u8], &str)> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Response::new(&mut headers);
    let Ok(httparse::Status::Complete(head_len)) = head.parse(bytes) else { return None };
    let value = |name: &str| {
        let header = head.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
        header.map(|header| header.value)
    };
    let body = &bytes[head_len..];
    let is_success = head.version == Some(1) && head.code == Some(200);
    let has_length = value("content-length") == Some(body.len().to_string().as_bytes());
    let stays_open = value("connection").is_none_or(|value| value.eq_ignore_ascii_case(b"keep-alive"));
    let is_usual = is_success && has_length && stays_open && value("transfer-encoding").is_none();
    let identity = str::from_utf8(value(STORE_HEADER).unwrap_or_default()).ok()?;
    is_usual.then_some((body, identity))
}
