//! The addresses of the servers, separated from the secrets in them.

use std::pin::pin;
use std::time::Duration;

use async_nats::{Client, ConnectError, ConnectErrorKind, ConnectOptions, ServerAddr};
use futures_util::future::{Either, select};
use tokio::time::timeout;

use super::NatsError;
use strandline_core::remote::percent_decode;

/// The time without a connection after which the servers may be waiting for a TLS handshake.
const TLS_FIRST_AFTER: Duration = Duration::from_secs(1);

/// A list of servers. It does not implement `Debug`, because it can have a secret.
pub(super) struct Addresses {
    /// Each server as `scheme://host:port`.
    pub(super) servers: Vec<String>,
    login: Option<Login>,
}

#[derive(PartialEq)]
enum Login {
    Token(String),
    Password { user: String, password: String },
}

impl Addresses {
    /// Parses addresses that are separated by commas. No error quotes them, because any part of a malformed
    /// address can be a secret.
    pub(super) fn parse(list: &str) -> Result<Self, NatsError> {
        let mut parsed = Self { servers: Vec::new(), login: None };
        for (text, number) in list.split(',').map(str::trim).filter(|text| !text.is_empty()).zip(1..) {
            let invalid = |problem| NatsError::Address { number, problem };
            let (server, login) = split(text).ok_or(invalid("it is malformed"))?;
            if number == 1 {
                parsed.login = login;
            } else if login.is_some() && login != parsed.login {
                // This also catches a comma in a token, whose first half would count as a host.
                return Err(invalid("its credentials differ from those of the first address"));
            }
            parsed.servers.push(server);
        }
        if parsed.servers.is_empty() {
            return Err(NatsError::Address { number: 1, problem: "it is empty" });
        }
        Ok(parsed)
    }

    /// Connects to one of the servers. The client logs addresses, so it gets the secret only as an option.
    pub(super) async fn connect(&self, options: ConnectOptions) -> Result<Client, NatsError> {
        let options = match &self.login {
            Some(Login::Token(token)) => options.token(token.clone()),
            Some(Login::Password { user, password }) => {
                options.user_and_password(user.clone(), password.clone())
            }
            None => options,
        };
        let connected = self.connect_in_either_order(options).await;
        connected.map_err(|error| NatsError::Connect { servers: self.servers.join(",").into(), error })
    }

    /// A server with `handshake_first` is silent until TLS begins. So if the usual attempt takes long, a
    /// second one begins with TLS. The usual attempt continues, because the server may only be far away.
    async fn connect_in_either_order(&self, options: ConnectOptions) -> Result<Client, ConnectError> {
        let mut usual = pin!(options.clone().connect(&self.servers));
        if let Ok(outcome) = timeout(TLS_FIRST_AFTER, &mut usual).await {
            return outcome;
        }

        let tls_first = Box::pin(options.tls_first().connect(&self.servers));
        let outcomes = match select(usual, tls_first).await {
            Either::Left((Ok(client), _)) | Either::Right((Ok(client), _)) => return Ok(client),
            Either::Left((failed, tls_first)) => (failed, tls_first.await),
            Either::Right((failed, usual)) => (usual.await, failed),
        };
        match outcomes {
            (Ok(client), _) | (_, Ok(client)) => Ok(client),
            (Err(usual), Err(other)) if may_be_wrong_order(&usual) && !may_be_wrong_order(&other) => {
                Err(other)
            }
            (usual, _) => usual,
        }
    }
}

/// Returns whether the server was silent, or has answered a TLS handshake with plain text.
fn may_be_wrong_order(error: &ConnectError) -> bool {
    let text = error.to_string();
    error.kind() == ConnectErrorKind::TimedOut
        || text.contains("expected INFO")
        || text.contains("corrupt message")
}

/// Returns the host of an address in lower case, and in brackets if it is one of IPv6.
pub(super) fn host(address: &ServerAddr) -> String {
    let host = address.host().to_ascii_lowercase();
    if host.contains(':') { format!("[{host}]") } else { host }
}

fn split(text: &str) -> Option<(String, Option<Login>)> {
    let (scheme, rest) = text.split_once("://").unwrap_or(("nats", text));
    let (secret, place) = rest.rsplit_once('@').unwrap_or(("", rest));
    let login = match secret.split_once(':') {
        Some((user, password)) => Some(Login::Password { user: decode(user)?, password: decode(password)? }),
        None if secret.is_empty() => None,
        None => Some(Login::Token(decode(secret)?)),
    };

    let address: ServerAddr = format!("{scheme}://{place}").parse().ok()?;
    let mut server = format!("{}://{}:{}", address.scheme(), host(&address), address.port());
    if address.is_websocket() {
        server.push_str(address.clone().into_inner().path());
    }
    if address.host().is_empty() {
        return None;
    }
    Some((server, login))
}

/// Replaces each `%XX` by its byte.
fn decode(text: &str) -> Option<String> {
    String::from_utf8(percent_decode(text.as_bytes())?).ok()
}
