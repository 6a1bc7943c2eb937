//! Exchanges the history to which the numbers of events belong.

use axum::http::{HeaderMap, HeaderValue};
use strandline_core::storage::HistoryId;

use crate::parameters::{Parameters, header};
use crate::problem::Problem;

/// The header of requests and answers.
const HEADER: &str = "strandline-history";

/// Returns the history of the position in a request. The header takes precedence over the query, which may
/// have the `known` parameters.
pub(crate) fn followed(
    headers: &HeaderMap,
    query: Option<&str>,
    known: &[&str],
) -> Result<Option<HistoryId>, Problem> {
    let parameters = Parameters::parse(query, known)?;
    let text = header(headers, HEADER)?.or(parameters.one("history")?);
    text.map(str::parse)
        .transpose()
        .map_err(|error| Problem::bad(format!("the history is not valid: {error}")))
}

/// Returns the history that an answer reports.
pub(crate) fn read(headers: &HeaderMap) -> Option<HistoryId> {
    headers.get(HEADER)?.to_str().ok()?.parse().ok()
}

/// Adds the history to a request or an answer, if it is known.
pub(crate) fn write(headers: &mut HeaderMap, history: Option<HistoryId>) {
    if let Some(value) = history.and_then(|history| HeaderValue::try_from(history.to_string()).ok()) {
        headers.insert(HEADER, value);
    }
}
