//! Recognises the lines that our own commands print, so that no command drops their type, source and tags unnoticed.

use std::sync::{LazyLock, Once};

use memchr::memmem::Finder;
use strandline_http::cloud_event::{CloudEvent, Members};

use crate::outcome::warn;

static SEQUENCE: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\"sequence\""));

/// The command that has printed a line.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OwnLine {
    /// `export`, or `cat`, `tail` or `replay` for an event that is not a CloudEvent.
    Export,
    /// One of these three for a CloudEvent.
    Cat,
    Sub,
}

impl OwnLine {
    /// Rules out most other lines without parsing them.
    pub(crate) fn is_possible(line: &[u8]) -> bool {
        line.trim_ascii_start().starts_with(b"{") && SEQUENCE.find(line).is_some()
    }

    /// Examines a line that is not a CloudEvent itself.
    pub(crate) fn of(line: &[u8]) -> Option<Self> {
        let members = Members::parse(Self::is_possible(line).then(|| str::from_utf8(line).ok())??).ok()?;
        let is_number = |name| members.get(name).is_some_and(|it| it.get().parse::<f64>().is_ok());
        let has = |name| members.get(name).is_some();
        if !is_number("sequence") {
            None
        } else if is_number("domain") && ["time", "type", "source"].into_iter().all(has) {
            Some(if has("attributes") { Self::Cat } else { Self::Export })
        } else {
            CloudEvent::read(members.get("event")?.get()).map(|_| Self::Sub)
        }
    }

    /// Warns once if such a line becomes a payload. Programs may rely on that, so it is not an error.
    pub(crate) fn warn_of_payload(line: &[u8]) {
        static WARNED: Once = Once::new();
        let (commands, way) = match (!WARNED.is_completed()).then(|| Self::of(line)).flatten() {
            Some(Self::Sub) => ("`sub`", "pass them through `jq -c .event`"),
            Some(_) => (
                "`export` or `cat`",
                "pipe `strandline export` into `strandline import` without flags for fields, while no server has the directory open",
            ),
            None => return,
        };
        WARNED.call_once(|| warn(format_args!("lines of {commands} are stored as payloads, so their events can lose their type, source and tags; to keep them, {way}")));
    }
}
