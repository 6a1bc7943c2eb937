//! Decides what a token may do. [`Caller::require`] makes this decision for all routes.
//!
//! A request does not keep the role that it had when it arrived. Each step looks its token up again, so a token that
//! is removed or lowered also loses the requests that it has begun.
//!
//! A server without tokens gives every client the role `write`. Any user of the machine can reach a loopback address,
//! so `admin` needs a secret there.

mod file;
mod routes;

use std::sync::{Arc, PoisonError, RwLock};

use axum::http::StatusCode;
use sha2::{Digest as _, Sha256};
use tokio::sync::Notify;

use crate::problem::Problem;
pub use file::{Access, AccessError};
pub(crate) use routes::role_of_route;

/// The beginnings of two refusals. A [`Problem`] cannot get another field to tell them apart.
const UNKNOWN_TOKEN: &str = "the token is missing or wrong: the server does not know this one";
const WEAK_TOKEN: &str = "this request needs the role";

const SEND_SECRET: &str = "send `Authorization: Bearer SECRET`; `strandline serve` writes it to the file \
    server.secret in its directory, where commands such as `strandline compact DIR` find it";
const SET_SECRET: &str = "this server has none, so call `Server::set_admin_secret` in its program";

/// Returns the header `WWW-Authenticate` of a refusal, as in section 3 of RFC 6750.
pub(crate) fn challenge(Problem { status, detail }: &Problem) -> Option<&'static str> {
    match *status {
        StatusCode::UNAUTHORIZED if detail.starts_with(UNKNOWN_TOKEN) => {
            Some(r#"Bearer realm="strandline", error="invalid_token""#)
        }
        StatusCode::UNAUTHORIZED => Some(r#"Bearer realm="strandline""#),
        StatusCode::FORBIDDEN if detail.starts_with(WEAK_TOKEN) => {
            Some(r#"Bearer realm="strandline", error="insufficient_scope""#)
        }
        _ => None,
    }
}

/// What a token may do. Each role includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// Changes nothing, and delays no decision.
    Read,
    /// Also appends, decides, and uses durable subscriptions.
    Write,
    /// Also drops events, and changes subscriptions without connecting to them.
    Admin,
}

impl Role {
    const ALL: [Self; 3] = [Self::Read, Self::Write, Self::Admin];

    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        }
    }
}

/// The hash of a token. The time that it takes to compare two hashes says nothing about their tokens.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Digest([u8; 32]);

impl Digest {
    fn of(token: &str) -> Self {
        Self(Sha256::digest(token).into())
    }
}

/// The name and the role of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Grant {
    name: Arc<str>,
    pub(crate) role: Role,
}

/// The tokens that a server accepts now.
#[derive(Debug)]
pub(crate) struct Tokens {
    /// `None` if the server needs no token.
    access: RwLock<Option<Access>>,
    /// The secret that has the role `admin` while the server needs no token.
    secret: RwLock<Option<Access>>,
    changed: Notify,
    /// The rights of all other clients while the server needs no token.
    anonymous: Grant,
}

impl Tokens {
    pub(crate) fn new(access: Option<Access>) -> Arc<Self> {
        let anonymous = Grant { name: "(none)".into(), role: Role::Write };
        Arc::new(Self {
            access: RwLock::new(access),
            secret: RwLock::default(),
            changed: Notify::new(),
            anonymous,
        })
    }

    pub(crate) fn replace(&self, access: Access) {
        *self.access.write().unwrap_or_else(PoisonError::into_inner) = Some(access);
        self.changed.notify_waiters();
    }

    pub(crate) fn replace_secret(&self, secret: Access) {
        *self.secret.write().unwrap_or_else(PoisonError::into_inner) = Some(secret);
    }

    /// Whether a client gets the role `admin` by showing a secret.
    pub(crate) fn have_secret(&self) -> bool {
        !self.are_needed() && self.secret.read().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    pub(crate) fn are_needed(&self) -> bool {
        self.access.read().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    /// Returns the sender of a request that shows this token.
    pub(crate) fn caller(self: &Arc<Self>, token: Option<&str>) -> Caller {
        Caller { tokens: Arc::clone(self), digest: token.map(Digest::of) }
    }

    fn grant(&self, digest: Option<&Digest>) -> Option<Grant> {
        match &*self.access.read().unwrap_or_else(PoisonError::into_inner) {
            Some(access) => access.grant(digest?).cloned(),
            None => self.grant_of_secret(digest).or_else(|| Some(self.anonymous.clone())),
        }
    }

    fn grant_of_secret(&self, digest: Option<&Digest>) -> Option<Grant> {
        let digest = digest?;
        self.secret.read().unwrap_or_else(PoisonError::into_inner).as_ref()?.grant(digest).cloned()
    }
}

/// The sender of a request.
#[derive(Clone)]
pub(crate) struct Caller {
    tokens: Arc<Tokens>,
    digest: Option<Digest>,
}

impl Caller {
    /// Fails unless the token has this role now.
    pub(crate) fn require(&self, needed: Role) -> Result<Grant, Problem> {
        let Some(grant) = self.tokens.grant(self.digest.as_ref()) else {
            let cause = if self.digest.is_some() { UNKNOWN_TOKEN } else { "the token is missing or wrong" };
            let detail = format!(
                "{cause}; send `Authorization: Bearer TOKEN`, or use --token-file on the command line"
            );
            return Err(Problem::new(StatusCode::UNAUTHORIZED, detail));
        };
        if grant.role >= needed {
            return Ok(grant);
        }
        if !self.tokens.are_needed() {
            let remedy = if self.tokens.have_secret() { SEND_SECRET } else { SET_SECRET };
            let detail =
                format!("{WEAK_TOKEN} `admin`, and so a secret on a server without tokens; {remedy}");
            return Err(Problem::new(StatusCode::UNAUTHORIZED, detail));
        }
        let detail = format!(
            "{WEAK_TOKEN} `{}`, but the token `{}` has the role `{}`; use another token",
            needed.label(),
            grant.name,
            grant.role.label()
        );
        Err(Problem::new(StatusCode::FORBIDDEN, detail))
    }

    /// Waits until the token no longer has this role. Returns the refusal.
    pub(crate) async fn loses(&self, role: Role) -> Problem {
        loop {
            // Register before the check, so that no change is lost in between.
            let changed = self.tokens.changed.notified();
            match self.require(role) {
                Ok(_) => changed.await,
                Err(refusal) => return refusal,
            }
        }
    }

    /// Runs a read until the token is removed.
    pub(crate) async fn reads<T>(&self, read: impl Future<Output = T>) -> Result<T, Problem> {
        self.while_it_has(Role::Read, read).await
    }

    /// Waits for a change until the token loses this role. The error is then no 401 or 403, because those promise that
    /// a request has had no effect.
    pub(crate) async fn changes<T>(&self, role: Role, change: impl Future<Output = T>) -> Result<T, Problem> {
        self.while_it_has(role, change).await.map_err(|_| {
            let detail = "the token has lost its role during this request, which may still take effect; use another token";
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, detail)
        })
    }

    async fn while_it_has<T>(&self, role: Role, work: impl Future<Output = T>) -> Result<T, Problem> {
        tokio::select! {
            biased; // the simulator needs a fixed order
            done = work => Ok(done),
            refusal = self.loses(role) => Err(refusal),
        }
    }

    /// Performs an action that needs the role `admin`, and logs it. The line comes first, because the action can take
    /// effect after its client has gone.
    pub(crate) async fn administers<T, E: Into<Problem>, F: Future<Output = Result<T, E>>>(
        &self,
        action: &str,
        perform: impl FnOnce() -> F,
    ) -> Result<T, Problem> {
        let Grant { name, .. } = self.require(Role::Admin)?;
        tracing::info!(token = %name, "admin action: {action}");
        let result = perform().await.map_err(Into::into);
        if let Err(Problem { detail, .. }) = &result {
            tracing::info!(token = %name, "admin action has failed: {action}: {detail}");
        }
        result
    }
}
