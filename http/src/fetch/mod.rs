//! Answers `GET /v1/events` with past events, if the client accepts a batch of CloudEvents. Each answer is
//! one page, and names the next one.

pub(crate) mod batch;
mod fresh;
mod newest;
pub(crate) mod request;

use std::time::Duration;

use axum::body::Body;
use axum::http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, LINK};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use strandline::bus::EventQuery;
use strandline_core::{ReadError, Seq};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use batch::{BYTES_MAX, Batch};
pub(crate) use batch::{GAP_SOURCE, GAP_TYPE, SEQUENCE, sequence_member};
use fresh::Freshness;
use request::PageRequest;
pub(crate) use request::{PARAMETERS, page_url};

use crate::backend::Backend;
use crate::history;
use crate::parameters::Parameters;
use crate::problem::Problem;
use crate::store::{event_ids, hides_bookkeeping};

/// The media type of a page.
pub(crate) const BATCH: &str = "application/cloudevents-batch+json";

/// The header with the last number of the requested range that the journal had. A page lacks it if another
/// node may have newer events in that range.
pub(crate) const LAST_SEEN: &str = "strandline-last-seen";
/// The header with the oldest retained event.
const FIRST: &str = "strandline-first";

/// The number of bytes that one permit of [`MEMORY`] stands for.
const UNIT: usize = 64 << 10;
/// The permits that a request takes before it reads a page. They cover the longest page, because the length
/// of the page is not known yet.
const UNITS_MAX: u32 = 64;
const _: () = assert!(UNIT * UNITS_MAX as usize == BYTES_MAX, "the permits cover the longest page");
/// Limits the memory for all pages. A page holds permits until the client has received it, but only as many
/// as its length needs. So many slow clients with short pages do not delay others.
static MEMORY: Semaphore = Semaphore::const_new(8 * UNITS_MAX as usize);
/// The maximum time that a request waits for [`MEMORY`].
const PATIENCE: Duration = Duration::from_secs(10);

/// A page, and its part of [`MEMORY`].
struct CountedPage {
    json: Vec<u8>,
    _permit: Option<SemaphorePermit<'static>>,
}

impl CountedPage {
    /// Creates a page, and releases the permits that it does not need.
    fn new(json: Vec<u8>, permit: Option<SemaphorePermit<'static>>) -> Self {
        let needed = json.len().div_ceil(UNIT);
        let kept = permit.and_then(|mut permit| permit.split(needed.min(permit.num_permits())));
        Self { json, _permit: kept }
    }
}

impl AsRef<[u8]> for CountedPage {
    fn as_ref(&self) -> &[u8] {
        &self.json
    }
}

/// Whether the client requests a page instead of a stream.
pub(crate) fn is_requested(headers: &HeaderMap) -> bool {
    let accepted = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let types = accepted.flat_map(|value| value.split(','));
    let mut names = types.map(|one| one.split(';').next().unwrap_or_default().trim());
    names.any(|name| name.eq_ignore_ascii_case(BATCH))
}

/// Adds a hint to the refusal of a stream. If the query is valid for a page, the client may have forgotten
/// the header `Accept`.
pub(crate) fn explain(refused: Problem, query: Option<&str>) -> Problem {
    let has = |name: &&str| {
        form_urlencoded::parse(query.unwrap_or_default().as_bytes()).any(|(key, _)| key == *name)
    };
    if let Some(name) = ["tag", "query"].into_iter().find(has) {
        return Problem::bad(format!(
            "streams and subscriptions cannot select events by `{name}`; check the attribute `strandlinetags` of each event, or send the header `Accept: {BATCH}` to get a page of events"
        ));
    }
    if Parameters::parse(query, PARAMETERS).is_err() {
        return refused;
    }
    let detail = format!("{}; or send the header `Accept: {BATCH}` to get a page of events", refused.detail);
    Problem { detail, ..refused }
}

fn parse(headers: &HeaderMap, query: Option<&str>) -> Result<PageRequest, Problem> {
    let mut request = PageRequest::parse(query, strandline::timestamp())?;
    if hides_bookkeeping(headers)? {
        request.by = request.by.hiding_bookkeeping();
    }
    Ok(request)
}

/// Answers `HEAD` like `GET`, but without reading events.
pub(crate) fn check(headers: &HeaderMap, query: Option<&str>) -> Result<Response, Problem> {
    parse(headers, query)?;
    history::followed(headers, query, PARAMETERS)?;
    Ok(([(CONTENT_TYPE, HeaderValue::from_static(BATCH))], Body::empty()).into_response())
}

/// Reads one page.
pub(crate) async fn answer<S: Backend>(
    backend: &S,
    headers: &HeaderMap,
    query: Option<&str>,
) -> Result<Response, Problem> {
    let request = parse(headers, query)?;
    let followed = history::followed(headers, query, PARAMETERS)?;
    let freshness = fresh::confirm(backend, &request).await?;

    // The position of the client is at the end from which it reads.
    let position = if request.is_backwards { request.newest_named() } else { request.to_query().after };
    let last = backend.last();
    let mut lost = lost_files(backend, &request.to_query())?;
    let request = request.before(last.next());
    let mut query = request.to_query();
    let last_seen = query.before.map_or(last, Seq::previous);
    if let Some(followed) = followed
        && let Some(position) = position
        && !backend.shares_history(followed, position)
    {
        // The position gets the same gap as one after the last event.
        query.after = Some(Seq::LAST);
        lost = None;
    }

    let Ok(permit) = timeout(PATIENCE, MEMORY.acquire_many(UNITS_MAX)).await else {
        let detail = "the server is sending too many pages of events; try again in a moment";
        return Err(Problem::new(StatusCode::TOO_MANY_REQUESTS, detail));
    };
    let batch = Batch::new(request.limit, BYTES_MAX, event_ids(backend));
    let mut batch = if request.is_backwards && query.after <= Some(last) {
        newest::read(backend, &query, &request.by, batch).await?
    } else {
        let add = if request.by.as_filter().is_some() { Batch::add } else { Batch::add_to_load };
        backend.query(query, request.by.clone(), batch, add).await.map_err(unreadable)?
    };

    let history_in_link = followed.and(backend.history());
    let parameter = history_in_link.map(|id| format!("&history={id}")).unwrap_or_default();
    let (beyond, relation) =
        if request.is_backwards { (batch.previous_before(), "prev") } else { (batch.next_after(), "next") };
    let next = beyond.and_then(|seq| {
        HeaderValue::try_from(format!("<{}{parameter}>; rel=\"{relation}\"", request.next_page(seq))).ok()
    });

    // A loss beyond this page is left to a later page. But no link leads beyond the last event, so a loss
    // after that event is reported here.
    let page_end = if request.is_backwards { last_seen } else { beyond.unwrap_or(last_seen) };
    if let Some(from) = lost.filter(|from| *from <= page_end || *from > last_seen) {
        batch.end_with_loss(from, page_end);
    }

    let page = CountedPage::new(batch.finish(), permit.ok());
    let mut response = Response::new(Body::from(Bytes::from_owner(page)));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(BATCH));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if freshness == Freshness::Confirmed {
        headers.insert(LAST_SEEN, last_seen.get().into());
    }
    // This is read after the events, so it shows every trim that the page has met.
    headers.insert(FIRST, backend.first().get().into());
    history::write(headers, backend.history());
    if let Some(next) = next {
        headers.insert(LINK, next);
    }
    Ok(response)
}

/// Returns the first number in the range of a query at which the bus has lost its newest files.
fn lost_files(backend: &impl Backend, query: &EventQuery) -> Result<Option<Seq>, Problem> {
    match backend.check_files(query) {
        Err(ReadError::Unaccepted { from }) => Ok(Some(from)),
        Err(error) => Err(unreadable(error)),
        Ok(()) => Ok(None),
    }
}

pub(crate) fn unreadable(error: ReadError) -> Problem {
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, format!("the events cannot be read now: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_page_keeps_only_the_permits_for_its_length() {
        let free = MEMORY.available_permits();
        let page =
            |len| async move { CountedPage::new(vec![b' '; len], MEMORY.acquire_many(UNITS_MAX).await.ok()) };
        let short = page(100).await;
        assert_eq!(MEMORY.available_permits(), free - 1);
        let long = page(BYTES_MAX + 1).await;
        assert_eq!(MEMORY.available_permits(), free - 1 - UNITS_MAX as usize);
        drop((short, long));
        assert_eq!(MEMORY.available_permits(), free);
    }
}
