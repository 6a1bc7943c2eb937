//! Finds the names of a store without reading their checkpoints.
//!
//! The first checkpoint of a name comes with a list that has only this name. Before a trim removes such lists, `compact`
//! appends one with all names. After any other trim, only the checkpoints themselves can show all names.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::ToString as _;
use alloc::vec::Vec;

use super::checkpoint::Name;
use super::look::last_of;
use super::query_text::{list, members_of, quoted};
use super::store::{Search, Store};
use crate::Seq;
use crate::storage::bookkeeping::{CHECKPOINT_TYPE, NAMES_TYPE};
use crate::storage::{Filter, OwnedDraft, Position, Query};
use crate::store::{Cause, Failure};

const SOURCE: &str = "/strandline/followers";
/// A search reads this many lists at once. It ends at the newest complete one.
const LISTS_AT_ONCE: usize = 64;

/// The payload of a list of names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameList {
    /// The names.
    pub names: Vec<Name>,
    /// Whether the list has all names that earlier lists have, except for retired ones.
    pub is_complete: bool,
}

pub(super) fn is_name_list(event_type: &str, source: &str) -> bool {
    event_type == NAMES_TYPE && source == SOURCE
}

impl NameList {
    /// Returns the event that registers a name.
    pub(super) fn one(name: &Name) -> OwnedDraft {
        Self { names: Vec::from([name.clone()]), is_complete: false }.draft()
    }

    pub(super) fn query() -> Query {
        Filter::all().event_type(NAMES_TYPE).source(SOURCE).into()
    }

    /// Returns the event.
    #[must_use]
    pub fn draft(&self) -> OwnedDraft {
        let names = list(self.names.iter().map(|name| quoted(&name.to_string())));
        let payload = format!("{{\"version\":1,\"names\":{names},\"complete\":{}}}", self.is_complete);
        OwnedDraft::new(NAMES_TYPE, SOURCE, payload)
    }

    /// Parses a payload. `None` if it is malformed, or has another version.
    #[must_use]
    pub fn parse(payload: &[u8]) -> Option<Self> {
        let members = members_of(str::from_utf8(payload).ok()?)?;
        let member = |name: &str| members.iter().rfind(|(known, _)| known == name).map(|(_, value)| *value);
        if member("version")?.json() != "1" {
            return None;
        }
        let names = member("names")?.items()?.into_iter().map(|name| Name::new(&name.text()?).ok());
        let names = names.collect::<Option<_>>()?;
        Some(Self { names, is_complete: member("complete")?.json().parse().ok()? })
    }
}

/// The names of a store, including some retired ones. A server keeps this value, so that it reads only new lists.
#[derive(Clone, Debug, Default)]
pub struct Names {
    pub(super) all: BTreeSet<Name>,
    /// The end of the store when the names were read.
    pub(super) end: Option<Position>,
    /// Whether some lists are gone. A name that has lost all its events can then return with a checkpoint alone.
    lacks_lists: bool,
    /// The oldest event that the store had then.
    first: Seq,
}

impl Names {
    /// Reads the names that are new. `first` is the oldest event that the store has.
    pub(super) async fn update(&mut self, store: &mut impl Store, first: Seq) -> Result<(), Failure> {
        let end = store.search(&Search::end()).await?.end;
        if first < self.first {
            // A restore has brought trimmed events back.
            *self = Self::default();
        }
        let mut has_all = self.add_lists(store, end).await?;
        if !has_all && self.end.is_some() {
            *self = Self::default();
            has_all = self.add_lists(store, end).await?;
        }
        self.lacks_lists |= !has_all;
        if self.lacks_lists {
            let unread = self.end.map_or(first, |known| first.max(known.seq().next()));
            self.add_checkpoints(store, unread, end).await?;
        }
        self.end = Some(end);
        self.first = first;
        Ok(())
    }

    /// Adds the names of the new lists, newest first. Returns whether these are certainly all.
    async fn add_lists(&mut self, store: &mut impl Store, end: Position) -> Result<bool, Failure> {
        let mut search = Search {
            limit: Some(LISTS_AT_ONCE),
            is_backwards: true,
            anchor: self.end.or(Some(end)),
            ..Search::between(NameList::query(), self.end.map_or(Seq::ZERO, Position::seq), end)
        };
        let mut are_all_valid = true;
        loop {
            let page = match store.search(&search).await {
                Err(Failure { cause: Cause::MissingEvents | Cause::StalePosition, .. }) => return Ok(false),
                page => page?,
            };
            for event in page.events() {
                let Some(list) = NameList::parse(event.payload) else {
                    are_all_valid = false;
                    continue;
                };
                self.all.extend(list.names);
                if list.is_complete {
                    self.lacks_lists = false;
                    return Ok(are_all_valid);
                }
            }
            if !search.continues_after(&page) {
                return Ok(are_all_valid);
            }
            search.before = Some(last_of(&page)?);
        }
    }

    async fn add_checkpoints(
        &mut self,
        store: &mut impl Store,
        first: Seq,
        end: Position,
    ) -> Result<(), Failure> {
        let checkpoints = Filter::all().event_type(CHECKPOINT_TYPE).into();
        let mut search = Search::between(checkpoints, first.previous(), end);
        loop {
            let page = store.search(&search).await?;
            self.all.extend(page.events().filter_map(|event| Name::of_checkpoint(&event)));
            if !page.has_more {
                return Ok(());
            }
            search.after = last_of(&page)?;
        }
    }
}
