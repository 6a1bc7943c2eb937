//! Replaces the filters of sealed segments with one for each run of them, so that the cost of a new event hardly grows
//! with the bus.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use strandline_core::storage::side::{Fingerprint, Identity, IdentityFilter, IdentityGroup, SideFile};
use strandline_core::{SegmentId, Seq};

use super::{Identities, SegmentIdentities, read};
use crate::journal::side_files::RunningJournal;
use crate::sync::Locked;

/// The filter of some adjacent segments. The oldest ones may be trimmed.
#[derive(Clone)]
pub(super) struct Group {
    members: Arc<[Fingerprint]>,
    filter: Arc<IdentityGroup>,
}

impl Group {
    pub(super) fn events(&self) -> Range<Seq> {
        let start = self.members.first().map_or(Seq::ZERO, |first| first.segment().0);
        start..self.members.last().map_or(start, Fingerprint::end)
    }

    pub(super) fn may_have(&self, identity: &Identity) -> bool {
        self.filter.members_with(identity) != 0
    }
}

impl SegmentIdentities {
    /// Returns the filter if all identities are in the file.
    fn filter_of_file(&self) -> Option<&IdentityFilter> {
        let is_in_file = self.stays_alone.get().is_none() && self.table.locked().is_none();
        self.filter.get().filter(|_| is_in_file)
    }
}

impl Identities {
    /// Returns identities in which one more run of this many segments has a common filter. `None` if none is due. This
    /// reads the files of these segments.
    #[must_use]
    pub fn with_next_group(&self, journal: &dyn RunningJournal, members: usize) -> Option<Self> {
        let start = self.segments.windows(members).position(|run| {
            run.iter().all(|segment| !segment.is_in_group && segment.filter_of_file().is_some())
        })?;
        let run = self.segments.get(start..start + members)?;
        let filters: Vec<_> = run.iter().map(|segment| segment.filter.get()).collect::<Option<_>>()?;

        let performer = journal.performer();
        let made = IdentityGroup::new(&filters, |member, offset, len| {
            let file = performer.open_identities(run.get(member)?.events.segment())?;
            read(&**performer.disk(), &file, offset, len)
        });
        let mut grouped = self.clone();
        let filter = match made {
            Ok(filter) => Arc::new(filter),
            Err(member) => {
                _ = run.get(member)?.stays_alone.set(());
                return Some(grouped);
            }
        };

        for (segment, filter) in grouped.segments.iter_mut().skip(start).zip(filters) {
            performer.close_side_file(segment.events.segment(), SideFile::Identities);
            let filter = filter.without_lines().into();
            *segment = Arc::new(SegmentIdentities {
                filter,
                is_in_group: true,
                ..SegmentIdentities::unread(segment.events)
            });
        }
        grouped.groups.push(Group { members: run.iter().map(|segment| segment.events).collect(), filter });
        grouped.groups.sort_by_key(|group| group.events().start);
        Some(grouped)
    }

    /// Iterates over the segments that are in no group.
    pub(super) fn alone(&self) -> impl Iterator<Item = &SegmentIdentities> + Clone {
        self.segments.iter().map(|segment| &**segment).filter(|segment| !segment.is_in_group)
    }

    /// Returns the segments that may have some of these identities, oldest first, and the positions of those.
    pub(super) fn candidates(
        &self,
        wanted: &[Identity],
    ) -> impl Iterator<Item = (&SegmentIdentities, Vec<usize>)> {
        let filters = self.alone().map(|segment| segment.filter.get());
        let ids = self.alone().map(|segment| segment.events.segment());
        let mut found: BTreeMap<SegmentId, _> =
            ids.zip(IdentityFilter::candidates(filters, wanted)).collect();
        for Group { members, filter } in &self.groups {
            filter.prefetch(wanted);
            for (position, identity) in wanted.iter().enumerate() {
                let mut bits = filter.members_with(identity);
                while bits != 0 {
                    if let Some(member) = members.get(bits.trailing_zeros() as usize) {
                        found.entry(member.segment()).or_default().push(position);
                    }
                    bits &= bits - 1;
                }
            }
        }
        self.segments
            .iter()
            .filter_map(move |segment| Some((&**segment, found.remove(&segment.events.segment())?)))
    }
}
