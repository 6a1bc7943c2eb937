//! Prints records in the formats of `--output`.

use std::borrow::Cow;
use std::io::{self, Write};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use clap::ValueEnum;
use serde::Serialize;
use serde_json::value::RawValue;
use strandline_core::directory::Missing;
use strandline_core::storage::manifest::Manifest;
use strandline_core::storage::{Event, LOST_TYPE, OpaqueRecord, Query};
use strandline_core::{EventFraming, Framing, RecordFraming, Seq, Timestamp};
use strandline_http::cloud_event::{Attributes, CloudEvent};

use crate::input::filter_flags::selects_all;
use crate::outcome::Outcome;
use crate::output::terminal::Output;
use strandline_http::tools::time::EPOCH;

/// The output format of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// One JSON object per line
    Jsonl,
    /// The payload's bytes as recorded, and a line feed
    Payload,
    /// The sequence number, and the payload in hexadecimal
    Hex,
}

impl Format {
    /// Returns standard output for records in this format.
    pub(crate) fn output(self) -> Output {
        Output::buffered(self == Self::Jsonl)
    }
}

/// The range of `--since` and `--until`.
#[derive(Clone, Copy, Default)]
pub(crate) struct Times {
    pub(crate) since: Option<Timestamp>,
    pub(crate) until: Option<Timestamp>,
}

impl Times {
    /// Returns whether the flags select a record of this time. They select every opaque record, because it
    /// has no time.
    pub(crate) fn select(&self, time: Option<Timestamp>) -> bool {
        time.is_none_or(|time| {
            self.since.is_none_or(|since| time >= since) && self.until.is_none_or(|until| time < until)
        })
    }
}

/// A framing whose records can be printed.
pub(crate) trait Printable: Framing {
    /// Prints the record as one JSON object, without a line feed.
    fn print_json(record: Self::Record<'_>, out: &mut impl Write) -> io::Result<()>;

    /// Returns the payload. Without the bound `'a: 'a`, the compiler would not accept the implementations.
    fn payload<'a: 'a>(record: Self::Record<'a>) -> &'a [u8];

    /// Returns the time of recording, if the framing stores it.
    fn timestamp(record: Self::Record<'_>) -> Option<Timestamp> {
        Self::as_event(&record).map(|event| event.timestamp)
    }
}

/// Returns whether the query matches the record. Every query matches an opaque record.
pub(crate) fn is_match<F: Framing>(record: F::Record<'_>, query: &Query) -> bool {
    F::as_event(&record).is_none_or(|event| query.matches(event))
}

/// Prints one record, with its line feed.
pub(crate) fn print<F: Printable>(
    record: F::Record<'_>,
    format: Format,
    out: &mut impl Write,
) -> io::Result<()> {
    match format {
        Format::Jsonl => F::print_json(record, out)?,
        Format::Payload => out.write_all(F::payload(record))?,
        Format::Hex => {
            write!(out, "{} ", F::seq(record))?;
            for byte in F::payload(record) {
                write!(out, "{byte:02x}")?;
            }
        }
    }
    out.write_all(b"\n")
}

/// Formats a time as RFC 3339 in UTC with milliseconds. Returns `None` for a time after the year 9999.
pub(crate) fn rfc3339(timestamp: Timestamp) -> Option<String> {
    // `jiff::Timestamp` excludes the last hours of the year 9999, which some files use as "never".
    let time = EPOCH.checked_add(jiff::SignedDuration::from_millis(timestamp.as_millis())).ok()?;
    Some(format!("{time:.3}Z"))
}

/// An event as one JSON object.
#[derive(Serialize)]
struct PrintedEvent<'a> {
    sequence: u64,
    time: Option<String>,
    /// The time in milliseconds since 1970. Present only if `time` is null, because the year has more than
    /// four digits.
    #[serde(skip_serializing_if = "Option::is_none")]
    time_ms: Option<i64>,
    domain: u8,
    #[serde(rename = "type")]
    event_type: &'a str,
    source: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<&'a str>,
    #[serde(flatten)]
    body: &'a Body<'a>,
}

/// The payload, in the most specific form that fits.
#[derive(Serialize)]
#[serde(untagged)]
enum Body<'a> {
    CloudEvent {
        data: Option<&'a RawValue>,
        attributes: Attributes<'a>,
    },
    Json {
        data: &'a RawValue,
    },
    /// Bytes that are not JSON.
    Opaque {
        data_base64: String,
    },
    Erased {
        erased: bool,
    },
}

impl Printable for EventFraming {
    fn print_json(event: Event<'_>, out: &mut impl Write) -> io::Result<()> {
        let text = std::str::from_utf8(event.payload).ok().map(on_one_line);
        let cloud_event = text.as_deref().and_then(CloudEvent::read);
        let body = &match &cloud_event {
            _ if event.is_erased() => Body::Erased { erased: true },
            Some(cloud_event) => {
                Body::CloudEvent { data: cloud_event.data(), attributes: cloud_event.attributes() }
            }
            None if let Some(Ok(data)) = text.as_deref().map(serde_json::from_str) => Body::Json { data },
            None => Body::Opaque { data_base64: BASE64_STANDARD.encode(event.payload) },
        };

        let time = rfc3339(event.timestamp);
        let line = PrintedEvent {
            sequence: event.seq.get(),
            time_ms: time.is_none().then(|| event.timestamp.as_millis()),
            time,
            domain: event.domain,
            event_type: event.event_type,
            source: event.source,
            tags: event.tags.iter().collect(),
            body,
        };
        Ok(serde_json::to_writer(out, &line)?)
    }

    fn payload<'a: 'a>(event: Event<'a>) -> &'a [u8] {
        event.payload
    }
}

/// Selects records by query and time, and reports the first lost event that it hides although it may match.
pub(crate) struct Selector<'a> {
    query: &'a Query,
    times: Times,
    manifest: Manifest,
    /// The first of the lost events since the last valid one, if its time is too early. A lost event has the time of
    /// the one before it, but may be as late as the next one.
    early: Option<Seq>,
    outcome: Outcome,
    /// Whether the flags leave out no record.
    selects_all: bool,
}

impl<'a> Selector<'a> {
    pub(crate) fn new(query: &'a Query, times: Times, manifest: Option<Manifest>) -> Self {
        let selects_all = selects_all(query) && times.since.or(times.until).is_none();
        let manifest = manifest.unwrap_or_default();
        Self { query, times, manifest, early: None, outcome: Outcome::Sound, selects_all }
    }

    #[inline]
    pub(crate) fn selects<F: Printable>(&mut self, record: F::Record<'_>) -> bool {
        self.selects_all || self.compare::<F>(record)
    }

    fn compare<F: Printable>(&mut self, record: F::Record<'_>) -> bool {
        let time = F::timestamp(record);
        let is_match = is_match::<F>(record, self.query);
        let is_early = time.zip(self.times.since).is_some_and(|(time, since)| time < since);
        let seq = F::seq(record);

        if !is_lost::<F>(record) {
            let early = self.early.take();
            if !is_early {
                self.report(early);
            }
        } else if !self.manifest.is_accepted(&(seq..seq.next())) {
            if is_early {
                self.early.get_or_insert(seq);
            } else if !is_match && self.times.select(time) {
                self.report(Some(seq));
            }
        }
        is_match && self.times.select(time)
    }

    /// Returns the outcome after the last record.
    pub(crate) fn finish(mut self) -> Outcome {
        self.report(self.early);
        self.outcome
    }

    fn report(&mut self, hidden: Option<Seq>) {
        if self.outcome == Outcome::Sound {
            self.outcome = Outcome::lacking(None, hidden.map(Missing::MayMatch));
        }
    }
}

/// Returns whether a salvage has put this record in the place of a lost event.
pub(crate) fn is_lost<F: Printable>(record: F::Record<'_>) -> bool {
    F::as_event(&record).is_some_and(|event| event.event_type == LOST_TYPE)
}

/// Replaces the line breaks of a JSON text with spaces. The value stays the same, because JSON allows line
/// breaks only between tokens. Other text is unchanged, because the spaces could turn it into JSON.
fn on_one_line(text: &str) -> Cow<'_, str> {
    if text.contains(['\n', '\r']) && serde_json::from_str::<&RawValue>(text).is_ok() {
        text.replace(['\n', '\r'], " ").into()
    } else {
        text.into()
    }
}

/// An opaque record as one JSON object.
#[derive(Serialize)]
struct PrintedRecord<'a> {
    seq: u64,
    payload: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload_utf8: Option<&'a str>,
}

impl Printable for RecordFraming {
    fn print_json(record: OpaqueRecord<'_>, out: &mut impl Write) -> io::Result<()> {
        let line = PrintedRecord {
            seq: record.seq.get(),
            payload: BASE64_STANDARD.encode(record.payload),
            payload_utf8: std::str::from_utf8(record.payload).ok(),
        };
        Ok(serde_json::to_writer(out, &line)?)
    }

    fn payload<'a: 'a>(record: OpaqueRecord<'a>) -> &'a [u8] {
        record.payload
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(payload: &[u8], ms: i64) -> String {
        let mut out = Vec::new();
        let event = Event {
            seq: Seq::new(7),
            timestamp: Timestamp::from_millis(ms),
            domain: 3,
            event_type: "t\"",
            source: "/ä",
            tags: strandline::Tags::NONE,
            payload,
        };
        print::<EventFraming>(event, Format::Jsonl, &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    const HEAD: &str =
        r#"{"sequence":7,"time":"2023-11-14T22:13:20.005Z","domain":3,"type":"t\"","source":"/ä","#;

    #[test]
    fn an_event_becomes_one_json_object_and_its_numbers_keep_their_digits() {
        let ms = 1_700_000_000_005;
        assert_eq!(line(b" 1.50e2 ", ms), format!("{HEAD}\"data\":1.50e2}}\n"));
        assert_eq!(line(b"{\"a\":\r\n [1,\n2]}", ms), format!("{HEAD}\"data\":{{\"a\":   [1, 2]}}}}\n"));
        assert_eq!(line(b"\xff", ms), format!("{HEAD}\"data_base64\":\"/w==\"}}\n"));
        assert_eq!(line(b"no json", ms), format!("{HEAD}\"data_base64\":\"bm8ganNvbg==\"}}\n"));
        assert_eq!(line(b"\"a\nb\"", ms), format!("{HEAD}\"data_base64\":\"ImEKYiI=\"}}\n"));
        let event = br#"{"specversion":"1.0","id":"1","type":"t","source":"s","data":{"n":1.0}}"#;
        let attributes = r#"{"specversion":"1.0","id":"1","type":"t","source":"s"}"#;
        assert_eq!(line(event, ms), format!("{HEAD}\"data\":{{\"n\":1.0}},\"attributes\":{attributes}}}\n"));
    }

    #[test]
    fn a_time_after_year_9999_is_printed_in_milliseconds() {
        assert!(line(b"1", i64::MAX).contains(r#""time":null,"time_ms":9223372036854775807,"#));
        assert!(line(b"1", -1).contains(r#""time":"1969-12-31T23:59:59.999Z","#));
    }

    #[test]
    fn an_opaque_record_is_printed_in_base64_and_also_as_text_if_it_is_utf_8() {
        let print = |payload: &[u8], format| {
            let mut out = Vec::new();
            print::<RecordFraming>(OpaqueRecord { seq: Seq::new(0), payload }, format, &mut out).unwrap();
            String::from_utf8_lossy(&out).into_owned()
        };
        assert_eq!(print(b"hi", Format::Jsonl), "{\"seq\":0,\"payload\":\"aGk=\",\"payload_utf8\":\"hi\"}\n");
        assert_eq!(print(b"\xfe", Format::Jsonl), "{\"seq\":0,\"payload\":\"/g==\"}\n");
        assert_eq!(print(b"h\x00i", Format::Payload), "h\0i\n");
        assert_eq!(print(b"h\x0fi", Format::Hex), "0 680f69\n");
    }
}
