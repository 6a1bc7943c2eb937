//! The roles of `serve --access-file`.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::Facts;
use super::server::{Answer, note_answer};
use crate::place::Place;

const ACCESS: &str = "\
# name role token
support read read-0123456789abcdef
billing write write-0123456789abcdef
operator admin admin-0123456789abcdef
";

pub(super) fn probe(place: &Place, facts: &mut Facts) {
    fs::write(place.path("access"), ACCESS).unwrap();
    fs::set_permissions(place.path("access"), PermissionsExt::from_mode(0o600)).unwrap();
    let (_server, address) = place.serve("roles --access-file access");
    for role in ["read", "write", "admin"] {
        let headers =
            format!("Content-Type: application/json, Authorization: Bearer {role}-0123456789abcdef");
        for (line, sent) in [("POST /v1/events?type=t&source=/s", "{}"), ("DELETE /v1/subscriptions/a", "")] {
            let request = (line, &*headers, sent);
            let (head, body) = Answer::request(&address, request).finish();
            note_answer(request, &head, &body, facts);
        }
    }
}
