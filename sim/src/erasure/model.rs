//! Predicts the result of an erasure without its planner.

use strandline_core::Seq;
use strandline_core::storage::names::FileName;
use strandline_core::storage::{EventDraft, Filter, Links, Query};
use strandline_core::store::erase::{Choice, NOTICE_TYPE};

use super::commands::{NOW, identify};
use super::contents::{Contents, Payload, StoredEvent};
use super::readers::CachedState;
use super::scenario::{ChosenBy, PASSWORD, SUBJECT, Scenario};
use crate::disk::DiskState;
use crate::operator::Checked;
use crate::operator::files::text;

/// A shorter payload could be in a file by chance.
const SECRET_BYTES_MIN: usize = 8;

pub(super) struct Model {
    pub(super) scenario: Scenario,
    /// The directory before the erasure.
    pub(super) start: DiskState,
    pub(super) choice: Choice,
    pub(super) old: Contents,
    pub(super) new: Contents,
    /// A state that a client has folded before the erasure.
    pub(super) cached: CachedState,
    /// The payloads that must leave all files.
    secrets: Vec<Vec<u8>>,
}

impl Model {
    pub(super) fn new(scenario: &Scenario, start: DiskState, backup: &DiskState) -> Checked<Self> {
        let old = Contents::read(&start)?;
        let mut new = old.clone();
        let mut numbers = Vec::new();
        let mut secrets = Vec::new();
        for event in new.trimmed.iter_mut().chain(&mut new.retained) {
            let Some(payload) = chosen_payload(event, scenario.chosen_by) else { continue };
            let identity = identify(&payload).filter(|identity| identity.len() <= payload.len());
            event.payload = Payload::Erased(identity);
            numbers.push(event.seq);
            secrets.push(payload);
        }
        let last = old.retained.last().ok_or("the journal is empty")?;
        new.retained.push(notice(last.seq.next(), &numbers));

        // A filter also means the events that only the backup still has.
        if scenario.chosen_by != ChosenBy::Numbers {
            let saved = Contents::read(backup)?;
            secrets.extend(saved.events().filter_map(|event| chosen_payload(event, scenario.chosen_by)));
        }
        secrets.retain(|secret| secret.len() >= SECRET_BYTES_MIN);
        secrets.sort();
        secrets.dedup();

        let choice = match scenario.chosen_by {
            ChosenBy::Source => Choice::new(Filter::all().source(SUBJECT).into(), []),
            ChosenBy::Tag => Choice::new(Query::tagged(SUBJECT), []),
            ChosenBy::Numbers => Choice::new(Filter::all().into(), numbers),
        };
        let choice = choice.map_err(text)?;
        let cached = CachedState::of(&start)?;
        Ok(Self { scenario: *scenario, start, choice, old, new, cached, secrets })
    }

    /// Returns a remaining side file of a segment that had a chosen payload.
    pub(super) fn outdated_side_file<'a>(&self, state: &'a DiskState) -> Option<&'a str> {
        state.files().map(|(name, _)| name).find(|name| {
            let FileName::Side(journal, id, _) = FileName::of(name) else { return false };
            self.start.file(&journal.segment_file(id)).is_some_and(|bytes| self.has_secret(bytes))
        })
    }

    fn has_secret(&self, bytes: &[u8]) -> bool {
        self.secrets.iter().any(|secret| contains(bytes, secret))
    }

    /// Returns the files that have a chosen payload, including those that no listing shows.
    pub(super) fn files_with_secret<'a>(&self, state: &'a DiskState) -> Vec<&'a str> {
        let files = state.files().chain(state.hidden_files());
        files.filter(|(_, bytes)| self.has_secret(bytes)).map(|(name, _)| name).collect()
    }
}

fn contains(bytes: &[u8], secret: &[u8]) -> bool {
    // Comparing one byte first avoids most calls of `memcmp`.
    bytes.windows(secret.len()).any(|window| window[0] == secret[0] && window == secret)
}

fn chosen_payload(event: &StoredEvent, chosen_by: ChosenBy) -> Option<Vec<u8>> {
    let Payload::Bytes(payload) = &event.payload else { return None };
    let is_chosen = match chosen_by {
        ChosenBy::Source => event.source == SUBJECT,
        ChosenBy::Tag => event.tags.iter().any(|tag| tag == SUBJECT),
        ChosenBy::Numbers => payload == PASSWORD || event.event_type == "paid",
    };
    is_chosen.then(|| payload.clone())
}

fn notice(seq: Seq, numbers: &[Seq]) -> StoredEvent {
    let list = Vec::from_iter(numbers.iter().map(Seq::to_string)).join(",");
    let draft = EventDraft::new(NOTICE_TYPE, "strandline", &[]);
    StoredEvent {
        seq,
        timestamp: NOW,
        domain: draft.domain,
        event_type: draft.event_type.into(),
        source: draft.source.into(),
        tags: Vec::new(),
        links: Links::default(),
        payload: Payload::Bytes(format!(r#"{{"events":[{list}]}}"#).into()),
    }
}
