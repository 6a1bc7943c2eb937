//! Recognises the lines that our own commands print, so that no command drops their type, source and tags unnoticed.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use memchr::memmem::Finder;
use serde_json::value::RawValue;
use strandline_http::cloud_event::{CloudEvent, Members};

use crate::input::values::explain::Bad;

/// Every line that [`OwnLine::of`] recognises contains one of these strings.
static SIGNS: LazyLock<[Finder<'static>; 3]> =
    LazyLock::new(|| ["\"domain\"", "tags\"", "\"specversion\""].map(Finder::new));

/// The members that `export` and `cat` can print.
const MEMBERS: [&str; 15] = [
    "sequence",
    "time",
    "time_ms",
    "domain",
    "type",
    "source",
    "tags",
    "batch",
    "batch_start",
    "data",
    "text",
    "data_base64",
    "attributes",
    "erased",
    "identity",
];

/// The command that has printed a line.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OwnLine {
    /// `export`, or `cat`, `tail` or `replay` for an event that is not a CloudEvent.
    Export,
    /// `cat`, `tail` or `replay` for a CloudEvent.
    Cat,
    /// Probably `export` or `cat`, but some members are missing.
    Edited,
    Sub,
}

impl OwnLine {
    /// Rules out most other lines without parsing them.
    pub(crate) fn is_possible(line: &[u8]) -> bool {
        line.trim_ascii_start().starts_with(b"{") && SIGNS.iter().any(|sign| sign.find(line).is_some())
    }

    /// Examines a line that is not a CloudEvent itself.
    pub(crate) fn of(line: &[u8]) -> Option<Self> {
        if !Self::is_possible(line) {
            return None;
        }
        let text = str::from_utf8(line).ok()?;
        let members = Members::parse(text).ok()?;

        let is_number = |name| members.get(name).is_some_and(|it| it.get().parse::<f64>().is_ok());
        let has = |name| members.get(name).is_some();
        let has_labels = is_number("domain") && has("type") && has("source");
        let has_tags = members.get("tags").is_some_and(is_tag_list);
        if has_labels && is_number("sequence") && has("time") {
            Some(if has("attributes") { Self::Cat } else { Self::Export })
        } else if has_labels || has_tags && has_only_own_members(line) {
            Some(Self::Edited)
        } else {
            let event = members.get("event")?.get();
            let is_tagged = || Members::parse(event).is_ok_and(|event| event.get("strandlinetags").is_some());
            (CloudEvent::read(event).is_some() || is_tagged()).then_some(Self::Sub)
        }
    }

    /// Refuses such a line as a payload. Only `--type` says that it is meant to be one.
    pub(crate) fn refuse_as_payload(line: &[u8]) -> Result<(), Bad> {
        let (commands, way) = match Self::of(line) {
            Some(Self::Sub) => ("`sub`", "pass the unchanged lines through `jq -c .event`"),
            Some(Self::Edited) => (
                "`export` or `cat` with members removed",
                "import the unchanged lines of `export` with --renumber, or use `strandline import` with `--tags-field tags` and the other flags for fields",
            ),
            Some(_) => (
                "`export` or `cat`",
                "pipe `strandline export` into `strandline import` without flags for fields, while no server has the directory open",
            ),
            None => return Ok(()),
        };
        Err(Bad::with_remedy(format!(
            "it looks like a line of {commands}, and as a payload, its event would lose its type, source and tags; to keep them, {way}; to store the whole line as a payload, add --type"
        )))
    }
}

fn is_tag_list(value: &RawValue) -> bool {
    let tags: Vec<&RawValue> = serde_json::from_str(value.get()).unwrap_or_default();
    !tags.is_empty() && tags.iter().all(|tag| tag.get().starts_with('"') && tag.get() != "\"\"")
}

fn has_only_own_members(line: &[u8]) -> bool {
    let members = serde_json::from_slice::<BTreeMap<&str, &RawValue>>(line);
    members.is_ok_and(|members| members.keys().all(|name| MEMBERS.contains(name)))
}
