//! Publishes events and atomic batches, and repeats a request whose answer is lost.

use std::ops::Range;

use axum::http::Method;
use axum::http::header::CONTENT_TYPE;
use bytes::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use strandline_core::HistoryId;

use super::route::Failed;
use super::{Client, ClientError, Unchanged};

/// The answer to a published event.
#[derive(Deserialize)]
struct Published {
    sequence: u64,
}

/// The answer to a published batch.
#[derive(Deserialize)]
struct PublishedBatch {
    sequences: Vec<u64>,
}

impl Client {
    /// Publishes a CloudEvent in JSON, waits until it is durable and returns its sequence number. If the
    /// answer is lost, the client sends the event again. The server recognises it by source and id, and
    /// stores it only once.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the server refuses the event or does not answer. After
    /// [`Connection`](ClientError::Connection) or [`Http`](ClientError::Http), and after a status from 500
    /// on other than 507, the event may have been published.
    pub async fn publish(&self, event: &str) -> Result<u64, ClientError> {
        let body = Bytes::copy_from_slice(event.as_bytes());
        match self.post_events("/v1/events", None, "application/cloudevents+json", body).await {
            Ok(Published { sequence }) => Ok(sequence),
            // The status shows that the outcome is unknown.
            Err(Failed { last, .. })
                if !self.nodes.are_several()
                    && last.is_temporary_answer()
                    && last.status().is_some_and(|status| status.is_server_error()) =>
            {
                Err(last)
            }
            Err(failed) => Err(failed.into_publish_error()),
        }
    }

    /// Publishes CloudEvents in JSON as one atomic batch: the bus stores all of them with adjacent numbers,
    /// or none. Waits until they are durable, and returns their numbers. If the answer is lost, the client
    /// sends the batch again, and the server stores it only once.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the server refuses the batch or does not answer. A server or a cluster
    /// without atomic batches refuses it. After [`Connection`](ClientError::Connection) or
    /// [`Http`](ClientError::Http), the whole batch may have been published. Send the same events again to
    /// find out.
    pub async fn publish_atomic(&self, events: &[impl AsRef<str> + Sync]) -> Result<Range<u64>, ClientError> {
        self.post_batch("/v1/events?atomic=true", None, batch_body(events)).await
    }

    /// Publishes a batch like [`publish_atomic`](Self::publish_atomic), but only if the condition holds. A
    /// repetition of a stored batch returns its numbers, and is not a conflict.
    ///
    /// ```no_run
    /// use strandline_http::client::{Client, ClientError, Unchanged};
    ///
    /// # async fn withdraw(client: Client) -> Result<(), ClientError> {
    /// let (events, unchanged) = client.load(&Unchanged::new(&["/accounts/7"], 0, None)).await?;
    /// println!("deciding on {} events", events.len());
    /// let debit = r#"{"specversion":"1.0","id":"t-9","source":"/accounts/7","type":"debited","data":30}"#;
    /// match client.publish_if(&unchanged, &[debit]).await {
    ///     Ok(numbers) => println!("stored as event {}", numbers.start),
    ///     Err(ClientError::Conflict { .. }) => println!("call `load(&unchanged)`, and decide again"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns [`ClientError::Conflict`] if an event breaks the condition. The server refuses the batch with
    /// 410 if it has dropped events after the number, or if the number belongs to another history. Other
    /// errors are those of `publish_atomic`.
    pub async fn publish_if(
        &self,
        condition: &Unchanged,
        events: &[impl AsRef<str> + Sync],
    ) -> Result<Range<u64>, ClientError> {
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(condition.sources.iter().map(|source| ("unchanged_source", source)))
            .append_pair("unchanged_after", &condition.after().to_string())
            .finish();
        self.post_batch(&format!("/v1/events?atomic=true&{query}"), condition.history(), batch_body(events))
            .await
    }

    /// The terms are in the query, because every earlier server refuses a parameter that it does not know.
    async fn post_batch(
        &self,
        path: &str,
        history: Option<HistoryId>,
        body: Bytes,
    ) -> Result<Range<u64>, ClientError> {
        let answer = self.post_events(path, history, "application/cloudevents-batch+json", body).await;
        let PublishedBatch { sequences } = answer.map_err(|mut failed| {
            if let ClientError::Refused { detail, .. } = &mut failed.last
                && detail.starts_with("there is no parameter `atomic`")
            {
                *detail = "this server has no atomic batches or conditions; upgrade it".into();
            }
            failed.into_publish_error()
        })?;
        let numbers =
            sequences.first().map_or(0..0, |first| *first..first.saturating_add(sequences.len() as u64));
        if numbers.is_empty() || !numbers.clone().eq(sequences) {
            return Err(ClientError::Answer("the numbers of an atomic batch are not adjacent".into()));
        }
        Ok(numbers)
    }

    /// Sends events until a server has answered, or until a further attempt is useless.
    async fn post_events<T: DeserializeOwned>(
        &self,
        path: &str,
        history: Option<HistoryId>,
        content_type: &str,
        body: Bytes,
    ) -> Result<T, Failed> {
        let attempt = |node| {
            let head =
                self.request_in(node, history, path).method(Method::POST).header(CONTENT_TYPE, content_type);
            let answer = self.answer(node, head, body.clone());
            async {
                serde_json::from_slice(&answer.await?).map_err(|error| ClientError::Answer(error.to_string()))
            }
        };
        if self.nodes.are_several() {
            return self.at_any_node(attempt).await;
        }
        self.repeat(ClientError::is_temporary, || attempt(0)).await
    }
}

fn batch_body(events: &[impl AsRef<str>]) -> Bytes {
    format!("[{}]", events.iter().map(AsRef::as_ref).collect::<Vec<_>>().join(",")).into()
}
