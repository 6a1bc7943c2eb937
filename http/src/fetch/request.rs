//! Parses the request for a page of events, and writes the request for the next one.

use form_urlencoded::Serializer;
use jiff::SignedDuration;
use strandline::bus::EventQuery;
use strandline_core::storage::{Filter, Query};
use strandline_core::{Seq, Timestamp};

use crate::parameters::{Parameters, sequence, write_filter};
use crate::problem::Problem;
use crate::query::{of_page, write_for_page};
use crate::time::{EPOCH, TimeParser};

/// The first and the last time whose year has four digits, the last one at the offset -25:00.
const EARLIEST: Timestamp = Timestamp::from_millis(-377_705_116_800_000);
const LATEST: Timestamp = Timestamp::from_millis(253_402_300_799_999 + 25 * 3_600_000);

/// The query parameters of a request for a page.
pub(crate) const PARAMETERS: &[&str] = &[
    "after", "before", "limit", "last", "since", "until", "source", "type", "domain", "tag", "query",
    "history",
];

/// The default number of events in a page.
const LIMIT_DEFAULT: usize = 1_000;
/// The maximum number of events in a page.
const LIMIT_MAX: usize = 10_000;

/// A request for a page of events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PageRequest {
    /// The number before the first event. `None` to start with the oldest retained event.
    after: Option<Seq>,
    /// The number after the last event.
    before: Option<Seq>,
    pub(crate) limit: usize,
    /// Whether the page has the newest events of the range instead of the oldest.
    pub(crate) is_backwards: bool,
    /// Whether the client wants the newest events after a number that it states, as `Client::load` does.
    pub(crate) is_load: bool,
    pub(crate) by: Query,
    since: Option<Timestamp>,
    until: Option<Timestamp>,
}

impl PageRequest {
    pub(crate) fn parse(query: Option<&str>, now: Timestamp) -> Result<Self, Problem> {
        let parameters = Parameters::parse(query, PARAMETERS)?;
        let number = |name| parameters.one(name)?.map(|value| sequence(name, value)).transpose();
        let time = |name| parameters.one(name)?.map(|value| parse_time(name, value, now)).transpose();
        let after = number("after")?;
        let before = number("before")?;
        let limit = parameters.one("limit")?;
        let last = parameters.one("last")?;
        let limit = match (limit, last) {
            (None, None) => LIMIT_DEFAULT,
            (Some(limit), None) => parse_limit("limit", limit)?,
            (None, Some(last)) => parse_limit("last", last)?,
            (Some(_), Some(_)) => {
                return Err(Problem::bad(
                    "`limit` selects the oldest events, and `last` the newest; send only one of them",
                ));
            }
        };

        // Reading backwards always reports the events that are no longer retained, if it reaches them. So does a page
        // by tags, on which a client decides.
        let by = of_page(&parameters)?;
        let reports_all = last.is_some() || by.as_filter().is_none();
        let is_load = last.is_some() && after.is_some();
        let after = after.or(reports_all.then_some(Seq::ZERO));

        Ok(Self {
            after,
            before,
            limit,
            is_backwards: last.is_some(),
            is_load,
            by,
            since: time("since")?,
            until: time("until")?,
        })
    }

    /// Whether the request covers all events up to the end of the bus.
    pub(crate) const fn is_open_ended(&self) -> bool {
        self.before.is_none()
    }

    /// Returns the newest event that the client may know from another node.
    pub(crate) fn newest_named(&self) -> Option<Seq> {
        self.after.max(self.before.map(Seq::previous))
    }

    /// Leaves out event `end` and all later events. The URL of the next page repeats this limit. The client
    /// therefore reaches the last page, even if new events are published faster than it reads.
    pub(crate) fn before(self, end: Seq) -> Self {
        Self { before: Some(self.before.map_or(end, |before| before.min(end))), ..self }
    }

    /// Returns the range of numbers and times. [`by`](Self::by) takes the place of its filter.
    pub(crate) fn to_query(&self) -> EventQuery {
        let Self { after, before, since, until, .. } = *self;
        let ever = Timestamp::from_millis(i64::MIN)..Timestamp::from_millis(i64::MAX);
        let times = since.unwrap_or(ever.start)..until.unwrap_or(ever.end);
        let times = (since.is_some() || until.is_some()).then_some(times);
        EventQuery { after, before, filter: Filter::all(), times }
    }

    /// Returns the URL of the page that continues beyond the event `seq`, in the direction of this request. It
    /// is relative to the URL of this page, because the bus can be mounted under any path.
    pub(crate) fn next_page(&self, seq: Seq) -> String {
        let (after, before) = match self.is_backwards {
            true => (self.after.filter(|after| *after > Seq::ZERO), Some(seq)),
            false => (Some(seq), self.before),
        };
        let mut query = Serializer::new(String::new());
        query.extend_pairs(after.map(|after| ("after", after.to_string())));
        query.extend_pairs(before.map(|before| ("before", before.to_string())));
        if self.is_backwards {
            query.append_pair("last", &self.limit.to_string());
        } else if self.limit != LIMIT_DEFAULT {
            query.append_pair("limit", &self.limit.to_string());
        }
        for (name, time) in [("since", self.since), ("until", self.until)] {
            query.extend_pairs(time.and_then(write_time).map(|time| (name, time)));
        }
        write_for_page(&mut query, &self.by);
        format!("?{}", query.finish())
    }
}

/// Returns the URL of the first page with the events `from..=to` that match the filter.
pub(crate) fn page_url(from: u64, to: u64, filter: &Filter) -> String {
    let mut query = Serializer::new(String::new());
    query.append_pair("after", &from.saturating_sub(1).to_string());
    query.append_pair("before", &to.saturating_add(1).to_string());
    write_filter(&mut query, filter);
    format!("/v1/events?{}", query.finish())
}

fn parse_limit(name: &str, value: &str) -> Result<usize, Problem> {
    let limit = value.parse().ok().filter(|limit| (1..=LIMIT_MAX).contains(limit));
    limit.ok_or_else(|| Problem::bad(format!("`{name}` is not a number from 1 to {LIMIT_MAX}")))
}

/// Writes a time from [`EARLIEST`] to [`LATEST`].
fn write_time(time: Timestamp) -> Option<String> {
    let at = |hours| {
        EPOCH
            .checked_add(SignedDuration::from_millis(time.as_millis()) + SignedDuration::from_hours(hours))
            .ok()
    };
    if let Some(utc) = at(0) {
        return Some(format!("{utc}Z"));
    }
    let local = at(-25)?;
    Some(format!("{local}-25:00"))
}

/// Parses a time, or an age such as `1h`.
fn parse_time(name: &str, value: &str, now: Timestamp) -> Result<Timestamp, Problem> {
    let parser = TimeParser::new(now);
    // The offset from UTC can start with a plus sign. If the client did not escape it, the query parser has
    // replaced it with a space.
    let with_plus = || {
        let (time, offset) = value.rsplit_once(' ')?;
        parser.text(&format!("{time}+{offset}")).ok()
    };
    let time = parser.time_or_age(value).or_else(|error| with_plus().ok_or(error)).map_err(|error| {
        Problem::bad(format!(
            "`{name}` is not a time: {error}; use one such as 2026-12-17T14:33:25Z, or an age such as 1h"
        ))
    })?;
    // The limit loses its fraction of a millisecond, as the times of events do. The URL of the next
    // page must be able to state the time.
    Ok(time.timestamp().clamp(EARLIEST, LATEST))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::from_millis(1_000_000_000_000);

    fn parse(query: &str) -> Result<PageRequest, Problem> {
        PageRequest::parse(Some(query), NOW)
    }

    #[test]
    fn the_url_of_the_next_page_has_the_same_parameters_but_times_instead_of_ages() {
        let request = parse(
            "after=3&limit=20&since=1h&until=2001-09-09T01:46:40.0015%2B00:00&type=a%26b&type=c&source=%2Fs&domain=2",
        );
        let request = request.unwrap().before(Seq::new(900));
        let next = request.next_page(Seq::new(23));
        let wanted = "?after=23&before=900&limit=20&since=2001-09-09T00%3A46%3A40Z&until=2001-09-09T01%3A46%3A40.001Z&type=a%26b&type=c&source=%2Fs&domain=2";
        assert_eq!(next, wanted);
        let again = PageRequest::parse(next.strip_prefix('?'), Timestamp::from_millis(0)).unwrap();
        assert_eq!(again, PageRequest { after: Some(Seq::new(23)), ..request });
    }

    #[test]
    fn a_page_starts_with_the_oldest_event_unless_the_client_names_a_range() {
        assert_eq!(parse("").unwrap().after, None);
        assert_eq!(parse("after=0").unwrap().after, Some(Seq::ZERO));
        assert_eq!(parse("after=0&before=9").unwrap().after, Some(Seq::ZERO));
        assert_eq!(parse("before=9").unwrap().before(Seq::new(5)).before, Some(Seq::new(5)));
    }

    #[test]
    fn times_and_ages_are_parsed() {
        let since = |value: &str| parse(&format!("since={value}")).unwrap().since.unwrap().as_millis();
        for (value, ms) in [("1h", 3_600_000), ("90s", 90_000), ("2d", 172_800_000), ("50ms", 50), ("0s", 0)]
        {
            assert_eq!(since(value), NOW.as_millis() - ms, "{value}");
        }
        assert_eq!(since("2001-09-09T03:46:40+02:00"), NOW.as_millis(), "an unescaped plus sign");
        assert_eq!(since("2001-09-09+03:46:40+%2B0200"), NOW.as_millis());
        assert_eq!(since("1970-01-02"), 86_400_000);
        for bad in [
            "since=",
            "since=yesterday",
            "since=-1h",
            "since=5",
            "until=1mo",
            "limit=0",
            "limit=10001",
            "limit=x",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_url_of_the_next_page_keeps_extreme_times() {
        let request = parse("after=1&since=7000000d&until=9999-12-31T23:59:59.9999-05:00").unwrap();
        assert_eq!(parse(&request.next_page(Seq::new(1))[1..]), Ok(request));
    }
}
