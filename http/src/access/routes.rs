//! The role that each route needs.

use axum::http::Method;

use super::Role;

/// Returns the least role with which a route accepts any request. Three routes ask for more once they have parsed the
/// request: a durable stream, and an append or a turn of the store, need `write`, and a forced acknowledgement needs
/// `admin`.
pub(crate) fn role_of_route(method: &Method, path: &str) -> Role {
    let is_get = method == Method::GET || method == Method::HEAD;
    let is_post = method == Method::POST;
    match path {
        "/v1/store" if is_post => Role::Read,
        "/v1/events" if is_post => Role::Write,
        "/v1/events" | "/v1/subscriptions" | "/v1/journal" | "/readyz" | "/metrics" if is_get => Role::Read,
        _ if is_post && is_acknowledgement(path) => Role::Write,
        _ => Role::Admin,
    }
}

fn is_acknowledgement(path: &str) -> bool {
    let after_name = path.strip_prefix("/v1/subscriptions/").and_then(|rest| rest.split_once('/'));
    after_name.is_some_and(|(_name, action)| action == "ack")
}
