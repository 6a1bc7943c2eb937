//! Fetches the events of a gap, page by page.

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;

use axum::http::Response;
use axum::http::header::ACCEPT;
use bytes::Bytes;
use serde_json::value::RawValue;
use strandline_core::storage::{Filter, HistoryId};

use super::error::ClientError;
use super::refusal::foreign;
use super::route::Route;
use super::subscriber::Received;
use super::{Client, Reuse};
use crate::Gap;
use crate::cloud_event::{CloudEvent, text};
use crate::fetch::{BATCH, GAP_SOURCE, GAP_TYPE, SEQUENCE, page_url, sequence_member};
use crate::stream::message_type;

/// The maximum length of a page in bytes. It is enough for the longest event in Base64.
const PAGE_BYTES_MAX: usize = 48 << 20;

/// The events of a gap, which a subscriber fetches. At most one page of them is in memory.
#[derive(Debug)]
pub(super) struct Missed {
    gap: Gap,
    filter: Filter,
    /// The event after which fetching continues.
    after: u64,
    page: VecDeque<Received>,
    is_complete: bool,
}

impl Missed {
    /// Starts with the first event of the gap that the caller has not received. `received` is the last event
    /// that the caller has received.
    pub(super) fn new(gap: Gap, received: Option<u64>, filter: Filter) -> Self {
        let after = received.unwrap_or(0).max(gap.from.saturating_sub(1));
        Self { gap, filter, after, page: VecDeque::new(), is_complete: false }
    }

    /// Returns the event to acknowledge after the whole gap. The server then continues after this event.
    pub(super) const fn resume_after(&self) -> u64 {
        self.gap.resume_after
    }

    /// Whether all events were returned.
    pub(super) const fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Returns whether an event is inside the gap, but before its end. The server continues only when the end
    /// is acknowledged.
    pub(super) fn covers(&self, sequence: u64) -> bool {
        (self.gap.from..self.gap.resume_after).contains(&sequence)
    }

    /// Returns the next event, or a gap if some events are no longer retained or cannot be read. Returns
    /// `None` after the last event. Dropping the future loses nothing.
    pub(super) async fn next(
        &mut self,
        client: &Client,
        route: &mut Route,
        followed: Option<HistoryId>,
    ) -> Result<Option<Received>, ClientError> {
        if self.page.is_empty() && self.after < self.gap.to {
            let url = page_url(self.after + 1, self.gap.to, &self.filter);
            self.page = client.page(route, followed, &url).await?;
        }
        let next = self.page.pop_front();
        match &next {
            Some(Received::Event { sequence, .. }) => self.after = *sequence,
            Some(Received::Gap(gap)) => self.after = gap.resume_after,
            _ => self.is_complete = true,
        }
        Ok(next)
    }
}

impl Client {
    /// Fetches one page of events.
    async fn page(
        &self,
        route: &mut Route,
        followed: Option<HistoryId>,
        path: &str,
    ) -> Result<VecDeque<Received>, ClientError> {
        let head = self.request_in(route.node(), followed, path).header(ACCEPT, BATCH);
        let answer = route.attempt(self.long_answer(route.node(), head)).await?;
        parse_page(answer.body())
    }

    /// Returns the successful answer to a request that only reads. It can be as long as a page.
    pub(super) async fn long_answer(
        &self,
        node: usize,
        head: axum::http::request::Builder,
    ) -> Result<Response<Bytes>, ClientError> {
        let was_lost = AtomicBool::new(false);
        self.exchange(node, head, Bytes::new(), PAGE_BYTES_MAX, Reuse::Repeating(&was_lost)).await
    }
}

/// Parses the events and gaps of a page.
pub(crate) fn parse_page(body: &[u8]) -> Result<VecDeque<Received>, ClientError> {
    let events: Vec<&RawValue> = serde_json::from_slice(body).map_err(foreign)?;
    events.into_iter().map(|event| parse_event(event.get())).collect()
}

/// Parses an event of a page into the form in which a stream delivers it.
fn parse_event(json: &str) -> Result<Received, ClientError> {
    let bad = |why: &str| ClientError::Answer(format!("a page contains {why}"));
    let event = CloudEvent::read(json).ok_or_else(|| bad("something else than CloudEvents"))?;
    let sequence = event.member(SEQUENCE).and_then(text).and_then(|number| number.parse().ok());
    let sequence: u64 = sequence.ok_or_else(|| bad("an event without its number"))?;
    if event.event_type == GAP_TYPE && event.source == GAP_SOURCE {
        let gap = event.data().and_then(|data| serde_json::from_str(data.get()).ok());
        return gap.map(Received::Gap).ok_or_else(|| bad("an invalid gap"));
    }

    let published = json.strip_suffix(&*sequence_member(sequence)).map(|json| format!("{json}}}"));
    let data = published.as_deref().unwrap_or(json).replace(['\r', '\n'], " ");
    Ok(Received::Event { sequence, event_type: message_type(&event.event_type).to_string(), data })
}
