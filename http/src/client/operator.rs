//! Requests of operators, who manage the subscriptions and the events of others.

use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use bytes::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use strandline_core::store::EventIds;

use super::error::ClientError;
use super::refusal::foreign;
use super::route::{Repeats, Route};
use super::{ANSWER_BYTES_MAX, Client, Reuse, subscription_path};
use crate::compact::{CompactDocument, CompactRequest};

impl Client {
    /// Sets the directory whose bus the client wants to change. A server that has another directory open then
    /// refuses all requests. `identity` is the value of [`Guard::directory`](crate::Guard::directory).
    #[must_use]
    pub fn with_directory(self, identity: &str) -> Self {
        Self { directory: Some(identity.into()), ..self }
    }

    /// Acknowledges all events up to `sequence` on behalf of a durable subscriber. Afterwards, the server no
    /// longer delivers these events to the subscriber.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if there is no such subscription or event, or the server does not answer.
    pub async fn force_acknowledge(&self, subscription: &str, sequence: u64) -> Result<(), ClientError> {
        let path = format!("{}/ack", subscription_path(subscription));
        let body = format!("{{\"sequence\":{sequence},\"force\":true}}");
        let answer = self.ask(|node| self.post_ack(node, &path, body.clone().into())).await;
        answer.map_err(|failed| failed.last)
    }

    /// Removes a durable subscription.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if there is no such subscription, or the server does not answer.
    pub async fn remove_subscription(&self, subscription: &str) -> Result<(), ClientError> {
        let path = &subscription_path(subscription);
        let remove = |node| async move {
            let head = self.request(node, Method::DELETE, path);
            let answer = self.exchange(node, head, Bytes::new(), ANSWER_BYTES_MAX, Reuse::Never).await?;
            if answer.body().is_empty() { Ok(()) } else { Err(foreign("it confirms no removal")) }
        };
        match self.ask(remove).await {
            Ok(()) => Ok(()),
            // An earlier attempt may have removed it.
            Err(failed) if failed.is_uncertain && is_absent(&failed.last) => Ok(()),
            Err(failed) => Err(failed.last),
        }
    }

    /// Returns the number of the oldest event that the first reachable node retains, or of its next event if it has
    /// none.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the server refuses the request or does not answer.
    pub async fn first_retained(&self) -> Result<u64, ClientError> {
        #[derive(Deserialize)]
        struct Journal {
            first: u64,
        }
        Ok(self.journal_as::<Journal>().await?.first)
    }

    /// Returns the ids that the server gives the events that are not CloudEvents.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the server refuses the request or does not answer.
    pub async fn event_ids(&self) -> Result<EventIds, ClientError> {
        #[derive(Deserialize)]
        struct Journal {
            id_prefix: Option<String>,
        }
        let prefix = self.journal_as::<Journal>().await?.id_prefix;
        Ok(EventIds { prefix: prefix.map(|prefix| prefix.parse()).transpose().map_err(foreign)? })
    }

    async fn journal_as<T: DeserializeOwned>(&self) -> Result<T, ClientError> {
        let attempt = |node| async move {
            let answer = self.long_answer(node, self.request(node, Method::GET, "/v1/journal")).await?;
            serde_json::from_slice(answer.body()).map_err(foreign)
        };
        self.ask(attempt).await.map_err(|failed| failed.last)
    }

    /// Drops old events, and returns which subscriptions lose some. Each node drops its own events, so
    /// this request always goes to the first address. Only a dry run is repeated after a temporary answer,
    /// because a repetition would not report the losses of an attempt that took effect.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the server refuses the request or does not answer.
    pub async fn compact(&self, request: &CompactRequest) -> Result<CompactDocument, ClientError> {
        let bad = |error: serde_json::Error| ClientError::Answer(error.to_string());
        let body = serde_json::to_vec(request).map_err(bad)?;
        let repeats = if request.dry_run { Repeats::AfterAnswer } else { Repeats::Never };
        let attempt = |_| {
            let head = self.request(0, Method::POST, "/v1/compact").header(CONTENT_TYPE, "application/json");
            self.exchange(0, head, body.clone().into(), ANSWER_BYTES_MAX, Reuse::Never)
        };
        let answer = Route::only(self, 0).run(repeats, attempt).await.map_err(|failed| failed.last)?;
        serde_json::from_slice(answer.body()).map_err(bad)
    }
}

/// Whether the bus itself does not know a subscription. The 404 of a proxy says nothing about that.
fn is_absent(error: &ClientError) -> bool {
    error.status() == Some(StatusCode::NOT_FOUND) && !error.is_from_proxy()
}
