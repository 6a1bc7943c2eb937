//! Copies the events of a journal into a stream, each once and in order.

use std::time::Duration;

use async_nats::jetstream::message::PublishMessage;
use async_nats::jetstream::{self, ErrorCode, stream};
use async_nats::{ConnectOptions, HeaderMap};
use bytes::Bytes;
use strandline_core::Seq;
use strandline_core::storage::HistoryId;

use super::address::Addresses;
use super::api::{ApiError, StreamApi};
use super::{NatsError, create};

/// The time before the next attempt if the stream accepts no events.
const RETRY: Duration = Duration::from_millis(500);
/// The key in the metadata of a stream that names the history of its events.
const HISTORY: &str = "strandline.history";

/// Copies events into a stream. The number of an event is its number in the stream. So the last number of the
/// stream shows where to continue, and no event is copied twice, even by two relays at the same time.
pub struct Relay {
    api: StreamApi,
    /// The state of the stream when it was opened.
    opened: stream::State,
    history: Option<HistoryId>,
    subject: String,
    origin: Seq,
    next: Seq,
}

/// An event for the stream.
#[derive(Clone, Debug)]
pub struct RelayedEvent {
    /// The number of the event.
    pub number: Seq,
    /// The headers of the message.
    pub headers: HeaderMap,
    /// The payload.
    pub payload: Bytes,
}

impl RelayedEvent {
    /// Returns the length of the message as `max_payload` counts it.
    fn len(&self) -> usize {
        let lines =
            self.headers.iter().flat_map(|(name, values)| values.iter().map(move |value| (name, value)));
        let headers = lines.map(|(name, value)| AsRef::<str>::as_ref(name).len() + value.as_str().len() + 4);
        let added = format!("NATS/1.0\r\nNats-Expected-Last-Sequence: {}\r\n\r\n", self.number.previous());
        self.payload.len() + added.len() + headers.sum::<usize>()
    }
}

impl Relay {
    /// Opens the stream `name`, or creates one for events from `first` on. A new stream stores each event on
    /// `replicas` servers, gets the events under the subject `name`, and names `history`, which then needs no right to
    /// update the stream.
    ///
    /// # Errors
    /// Returns a [`NatsError`] if no server answers, or the stream cannot be opened.
    pub async fn open(
        servers: &str,
        options: ConnectOptions,
        (name, replicas): (&str, usize),
        first: Seq,
        history: Option<HistoryId>,
    ) -> Result<Self, NatsError> {
        let addresses = Addresses::parse(servers)?;
        let api = StreamApi::connect(&addresses, options, name).await?;
        let config = stream::Config {
            name: name.to_owned(),
            num_replicas: replicas,
            first_sequence: (first > Seq::new(1)).then_some(first.get()),
            metadata: history.iter().map(|history| (HISTORY.into(), history.to_string())).collect(),
            ..stream::Config::default()
        };
        let info = match create::find(&api).await? {
            Some(info) => info,
            None => {
                create::create(&api, &config).await.map_err(|error| create::explain(&api, &config, &error))?
            }
        };

        let subject = match &info.config.subjects[..] {
            [subject] if !subject.contains(['*', '>']) => subject.clone(),
            _ => {
                let why = "it needs exactly one subject, without wildcards; choose another stream";
                return Err(api.failed(&why));
            }
        };
        if info.config.retention == stream::RetentionPolicy::Interest && info.state.consumer_count == 0 {
            let why = "it has the retention `interest` and no consumer, so it would drop each event at once; add a consumer";
            return Err(api.failed(&why));
        }

        let next = Seq::new(info.state.last_sequence).next();
        let history = info.config.metadata.get(HISTORY).and_then(|text| text.parse().ok());
        let origin = Seq::new(info.config.first_sequence.unwrap_or(0).max(1));
        Ok(Self { api, opened: info.state, history, subject, origin, next })
    }

    /// Returns the number with which the stream has begun. It never had an earlier event.
    #[must_use]
    pub const fn origin(&self) -> Seq {
        self.origin
    }

    /// Returns the history that the stream named when it was opened. Unlike a header, it outlives the messages.
    #[must_use]
    pub const fn history(&self) -> Option<HistoryId> {
        self.history
    }

    /// Stores in the stream that all its events belong to this history.
    ///
    /// # Errors
    /// Returns a [`NatsError`] if the stream cannot be changed.
    pub async fn set_history(&self, history: HistoryId) -> Result<(), NatsError> {
        self.api
            .set_metadata(|_| vec![(HISTORY, history.to_string())])
            .await
            .map_err(|error| self.failed(&error))
    }

    /// Returns the number of the next event.
    #[must_use]
    pub const fn next(&self) -> Seq {
        self.next
    }

    /// Returns an event that the stream had when it was opened. `None` if it did not have this one.
    ///
    /// # Errors
    /// Returns a [`NatsError`] if the event cannot be read.
    pub async fn event(&self, number: Seq) -> Result<Option<RelayedEvent>, NatsError> {
        if self.opened.messages == 0 || number.get() < self.opened.first_sequence {
            return Ok(None);
        }
        create::retry(|| self.stored(number)).await.map_err(|error| self.failed(&error))
    }

    /// Returns `None` for a removed message. A work queue removes them in any order.
    async fn stored(&self, number: Seq) -> Result<Option<RelayedEvent>, ApiError> {
        let message = match self.api.message(number).await {
            Err(ApiError::Server(error)) if error.error_code() == ErrorCode::NO_MESSAGE_FOUND => {
                return Ok(None);
            }
            message => message?,
        };
        if message.sequence != number.get() {
            return Ok(None);
        }
        Ok(Some(RelayedEvent { number, headers: message.headers, payload: message.payload }))
    }

    /// Copies events. Waits until the stream has all of them, also while it accepts none.
    ///
    /// # Errors
    /// Returns [`NatsError::TooLong`] if an event is longer than the servers accept, and another error if the
    /// stream was deleted or refuses an event for good. All earlier events are copied.
    pub async fn copy(&mut self, events: &[RelayedEvent]) -> Result<(), NatsError> {
        let max = self.api.client().max_payload();
        let too_long = events.iter().position(|event| event.len() > max);
        let (events, rest) = events.split_at(too_long.unwrap_or(events.len()));
        self.copy_all(events).await?;
        match rest.first() {
            Some(event) => Err(NatsError::TooLong { event: event.number, found: event.len(), max }),
            None => Ok(()),
        }
    }

    async fn copy_all(&mut self, events: &[RelayedEvent]) -> Result<(), NatsError> {
        let mut lacks_answer = false;
        while let Some(start) = events.iter().position(|event| event.number >= self.next) {
            let rest = &events[start..];
            let Err(error) = self.try_copy(rest).await else { break };
            if let Some(why) = explain_final(&error, self.next) {
                return Err(self.api.failed(&why));
            }
            lacks_answer |= refusal(&error).is_none();
            tracing::warn!("event {} cannot be copied, trying again: {error}", self.next);
            tokio::time::sleep(RETRY).await;

            // The stream may have got some of the events without an answer, or from another relay.
            let info = match self.api.info().await {
                Ok(info) => info,
                Err(error @ ApiError::Deleted) => return Err(self.failed(&error)),
                Err(_) => continue,
            };
            let end = Seq::new(info.state.last_sequence).next();
            let other = |event: Seq| {
                self.api.failed(&format!(
                    "it has another message instead of event {event}, because another program publishes to it or has replaced it; copy to a new stream"
                ))
            };
            if end < self.next {
                return Err(other(end));
            }

            let copied = self.next..end;
            for event in rest.iter().filter(|event| copied.contains(&event.number)) {
                match self.stored(event.number).await {
                    Ok(Some(stored)) if stored.payload != event.payload => return Err(other(event.number)),
                    Ok(None) if !lacks_answer => {
                        return Err(self.api.failed(&format!(
                            "another program has published message {}, which is already removed, so that event may be missing; stop that program, and start the relay again to continue after it",
                            event.number
                        )));
                    }
                    Ok(None) => tracing::warn!(
                        "event {} counts as copied, but its answer was lost and its message is already removed; if another program publishes to the stream, check that event",
                        event.number
                    ),
                    Ok(Some(_)) => {}
                    Err(_) => break,
                }
                self.next = event.number.next();
            }
        }
        Ok(())
    }

    fn failed(&self, error: &ApiError) -> NatsError {
        match error {
            ApiError::Deleted => self.api.failed(&"it was deleted; start the relay again to create it"),
            _ => self.api.failed(error),
        }
    }

    async fn try_copy(&mut self, events: &[RelayedEvent]) -> Result<(), async_nats::Error> {
        let mut answers = Vec::with_capacity(events.len());
        for RelayedEvent { number, headers, payload } in events {
            let message = PublishMessage::build().payload(payload.clone()).headers(headers.clone());
            let message = message.expected_last_sequence(number.previous().get());
            answers.push(self.api.context.send_publish(self.subject.clone(), message).await?);
        }
        for (answer, event) in answers.into_iter().zip(events) {
            answer.await?;
            self.next = event.number.next();
        }
        Ok(())
    }
}

/// Returns the code with which the server has refused an event. `None` if it has not answered.
fn refusal(error: &async_nats::Error) -> Option<ErrorCode> {
    Some(error.source()?.downcast_ref::<jetstream::Error>()?.error_code())
}

/// Returns the cause and the remedy if the stream would refuse the same event again.
fn explain_final(error: &async_nats::Error, event: Seq) -> Option<String> {
    let why = match refusal(error)? {
        ErrorCode::STREAM_SEALED | ErrorCode::STREAM_MESSAGE_EXCEEDS_MAXIMUM => {
            format!("{error}; change its settings, or copy to a new stream")
        }
        ErrorCode::STREAM_HEADER_EXCEEDS_MAXIMUM => format!(
            "its headers, which include its tags, have more than 65,535 bytes, and no setting of NATS allows that; to continue after it, create a new stream whose first sequence is {}, and copy to that",
            event.next()
        ),
        _ => return None,
    };
    Some(format!("it refuses event {event}: {why}"))
}
