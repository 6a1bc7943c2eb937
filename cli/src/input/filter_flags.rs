//! The flags that choose events, and those that choose a journal to print.

use std::path::PathBuf;
use std::sync::Once;

use clap::Args;
use jiff::tz::TimeZone;
use strandline_core::Timestamp;
use strandline_core::storage::{DraftError, Filter, FramingKind, Query};
use strandline_http::cloud_event::encode_tags;
use strandline_http::tools::time::{Doubt, Reading, TimeParser, parse_zone};

use crate::input::source::Source;
use crate::input::units::read_time;
use crate::outcome::{Failure, cannot_run, warn};
use crate::output::records::{Format, Times};

/// The flags that choose events. All but `--tag` work like the filter of a subscription, which cannot have tags.
#[derive(Args)]
#[group(skip)]
pub(crate) struct QueryFlags {
    /// Only events of this source; can be repeated
    #[arg(long = "source", value_name = "SOURCE")]
    sources: Vec<String>,
    /// Only events of this type; can be repeated
    #[arg(long = "type", value_name = "TYPE")]
    event_types: Vec<String>,
    /// Only events of this domain, a number from 1 to 255; can be repeated
    #[arg(long = "domain", value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    domains: Vec<u8>,
    /// Only events with this tag; if it is repeated, only events with all of them
    #[arg(long = "tag", value_name = "TAG", value_parser = parse_tag)]
    tags: Vec<String>,
}

impl QueryFlags {
    pub(crate) fn query(&self) -> Query {
        self.tags.iter().fold(Query::of(self.without_tags()), |query, tag| query.tag(tag))
    }

    pub(crate) const fn has_tags(&self) -> bool {
        !self.tags.is_empty()
    }

    pub(crate) fn without_tags(&self) -> Filter {
        let filter = self.domains.iter().fold(Filter::all(), |filter, domain| filter.domain(*domain));
        let filter = self.sources.iter().fold(filter, |filter, source| filter.source(source));
        self.event_types.iter().fold(filter, |filter, event_type| filter.event_type(event_type))
    }
}

/// Refuses a tag that no event can have, such as an empty variable of a script.
fn parse_tag(tag: &str) -> Result<String, DraftError> {
    encode_tags(&[tag]).map(|_| tag.into())
}

/// Returns whether the query selects every event.
pub(crate) fn selects_all(query: &Query) -> bool {
    query.as_filter() == Some(&Filter::all())
}

/// The flags that select a range of records.
#[derive(Args)]
#[group(skip)]
pub(crate) struct RangeFlags {
    /// Start after this sequence number; the default is the oldest record
    #[arg(long, value_name = "SEQ")]
    pub(crate) after: Option<u64>,
    /// Maximum number of records; the default is all
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u64>,
    /// Only records that the files prove durable; exit code 1 if others still lack that proof after a second
    #[arg(long)]
    pub(crate) durable: bool,
    #[command(flatten)]
    pub(crate) time: TimeFlags,
}

/// The flags `--since` and `--until`.
#[derive(Args)]
#[group(skip)]
pub(crate) struct TimeFlags {
    /// Only events of this time or later, such as 2026-12-31T12:00:00Z, 2026-12-31 or 1h (an hour ago)
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Only events before this time
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    #[command(flatten)]
    zone: ZoneFlag,
}

impl TimeFlags {
    pub(crate) const fn is_any(&self) -> bool {
        self.since.is_some() || self.until.is_some()
    }

    pub(crate) fn check(&self) -> Result<Times, Failure> {
        let time = |flag, text: &Option<String>| {
            let Some(text) = text else { return Ok(None) };
            self.zone.time(flag, text).map(Some).map_err(|error| cannot_run!("{flag} {text}: {error}"))
        };
        Ok(Times { since: time("--since", &self.since)?, until: time("--until", &self.until)? })
    }
}

/// The flag `--time-zone` for the times in other flags.
#[derive(Args)]
#[group(skip)]
pub(crate) struct ZoneFlag {
    /// Zone of times that state none: a name such as Europe/Berlin, an offset such as +09:00, or local; the
    /// default is UTC
    #[arg(long, value_name = "ZONE", value_parser = parse_zone, allow_hyphen_values = true)]
    time_zone: Option<TimeZone>,
}

impl ZoneFlag {
    /// Parses the value of a flag, and reports the first assumption that can surprise the user.
    pub(crate) fn time(&self, flag: &str, text: &str) -> Result<Timestamp, String> {
        static REPORTED: Once = Once::new();
        let parser = TimeParser::new(strandline::timestamp());
        let reading = read_time(&parser.clone().in_zone(self.time_zone.clone()), text)?;
        let local = || read_time(&parser.in_zone(Some(TimeZone::system())), text).map(Reading::timestamp);
        let note = match reading.doubt {
            Some(Doubt::NoZone) if local() != Ok(reading.timestamp()) => {
                "states no zone, and is read in UTC; for the time of this machine, add --time-zone local"
            }
            Some(Doubt::ClockChange) => "falls into a change of the clocks; add its offset to be exact",
            Some(Doubt::ClockAsAge) => "is read as an age; for a time of day, add the date",
            _ => return Ok(reading.timestamp()),
        };
        REPORTED.call_once(|| warn(format_args!("{flag} {text} {note}")));
        Ok(reading.timestamp())
    }
}

/// The flags that `cat`, `tail` and `export` share: the journal and a filter.
#[derive(Args)]
#[group(skip)]
pub(crate) struct JournalFlags {
    /// Directory of a journal, a segment file, or a file of events such as event-journal.bin
    #[arg(value_name = "DIR|FILE")]
    path: PathBuf,
    /// Journal to read if the directory holds several; for an event bus, the default is `event-journal`
    #[arg(long, value_name = "NAME")]
    journal: Option<String>,
    #[command(flatten)]
    query: QueryFlags,
}

impl JournalFlags {
    pub(crate) fn open(&self) -> Result<(Source, Query), Failure> {
        Ok((Source::one(&self.path, self.journal.as_deref())?, self.query.query()))
    }
}

/// The flags that `cat` and `tail` share: the journal, a filter, and the output format.
#[derive(Args)]
#[group(skip)]
pub(crate) struct SelectionFlags {
    #[command(flatten)]
    journal: JournalFlags,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t = Format::Jsonl)]
    output: Format,
}

/// The checked [`SelectionFlags`].
pub(crate) struct Selection {
    pub(crate) source: Source,
    pub(crate) query: Query,
    pub(crate) format: Format,
}

impl Selection {
    pub(crate) fn check(flags: &SelectionFlags) -> Result<Self, Failure> {
        let (source, query) = flags.journal.open()?;
        if source.kind() == FramingKind::Record && !selects_all(&query) {
            return Err(cannot_run!(
                "{} holds opaque records, which have no source, type, domain or tags; remove the filter",
                source.name()
            ));
        }
        Ok(Self { source, query, format: flags.output })
    }
}
