//! Damages the side files of a bus, and compares what the bus finds in them with its events.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};
use strandline::tools::{Identities, Unshared, serve_index, store_index};
use strandline::{Access, Disk};
use strandline_core::Seq;
use strandline_core::bus::{EventQuery, QueryCursor, QueryStep};
use strandline_core::storage::side::Identity;
use strandline_core::storage::{Filter, Query};

use super::machine::Machine;
use crate::disk::SimDisk;
use crate::journal::driven::{Stopped, stopped};

/// Events with an empty payload have no identity, and those with equal ones have the same.
fn identify(payload: &[u8]) -> Option<Identity> {
    Sha256::digest(payload).first_chunk().copied().filter(|_| !payload.is_empty())
}

/// Flips a bit of a side file, shortens it, removes it, or gives it the bytes of another one. Failures are
/// ignored, because the disk may be full.
pub(crate) fn damage(disk: &SimDisk, choice: u64) {
    let state = disk.state();
    let files: Vec<_> =
        state.files().filter(|(name, _)| name.ends_with(".index") || name.ends_with(".ids")).collect();
    let below = |shift: u32, count: usize| usize::try_from(choice >> shift & 0xffff).ok()?.checked_rem(count);
    let Some((name, bytes)) = below(0, files.len()).map(|at| files[at]) else { return };
    let (Some(at), Ok(file)) = (below(16, bytes.len()), disk.open(name, Access::ReadWrite)) else { return };
    let other = below(32, files.len()).map_or(bytes, |other| files[other].1);
    let _ = match choice >> 61 {
        0 => disk.remove(name),
        1 => disk.set_len(&file, at as u64),
        2 | 3 => disk.write_at(&file, 0, &other[..other.len().min(bytes.len())]).map(drop),
        _ => disk.write_at(&file, at as u64, &[bytes[at] ^ 1 << (choice >> 48 & 7)]).map(drop),
    };
    let _ = disk.sync(&file).and_then(|()| disk.sync_directory());
}

impl Machine {
    /// Writes the missing side files, as the threads of a bus and its server do.
    pub(crate) fn store_side_files(&mut self) -> Result<(), Stopped> {
        let (above, journal) =
            (self.budget.side_files_above, Unshared::new(&self.events.performer, &mut self.events.journal));
        while store_index(&journal, above) {}
        let identities = self.identities.get_or_insert_with(|| Identities::new(&journal, identify, above));
        *identities = identities.renewed(&journal);
        while identities.prepare(&journal).map_err(stopped)? {}
        while let Some(grouped) = identities.with_next_group(&journal, 2) {
            *identities = grouped;
        }
        self.run()
    }

    /// Returns the retained events that a query of the bus finds.
    fn query_by(&mut self, query: &Query) -> Result<Vec<Seq>, Stopped> {
        let events = &mut self.events;
        let mut cursor = QueryCursor::new(EventQuery::default(), events.journal.view()).by(query.clone());
        let mut found = Vec::new();
        loop {
            while cursor.needs_search() {
                let sealed = events.journal.view_to_search().shared_sealed().cloned().expect("it is shared");
                let journal = Unshared::new(&events.performer, &mut events.journal);
                if let Err(need) = cursor.search(&sealed, |need| serve_index(&journal, need).ok()) {
                    serve_index(&journal, need).map_err(stopped)?;
                }
            }
            match cursor.poll(events.journal.view()) {
                QueryStep::Events(batch) => {
                    let selected = batch.records().filter(|event| cursor.selects(event));
                    found.extend(selected.map(|event| event.seq));
                }
                QueryStep::Missing(_) => {}
                QueryStep::Read(request) => {
                    cursor.handle_read(Ok(events.read(request)?), events.journal.view()).map_err(stopped)?;
                }
                QueryStep::End => return Ok(found),
            }
        }
    }

    /// Looks up each retained event by its identity, its source and its tags. A wrong answer is a panic.
    pub(crate) fn check_side_files(&mut self) -> Result<(), Stopped> {
        let (mut by_identity, mut by_source) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
        let view = self.events.journal.view();
        let of_b = Query::of(Filter::all().source("b"));
        let queries = [Query::tagged("x").tag("y"), of_b.tag("x").or(Query::tagged("y"))];
        let mut by_query = queries.map(|query| (query, Vec::new()));
        self.events.each(view.first(), |event| {
            let matching = by_query.iter_mut().filter(|(query, _)| query.matches(&event));
            matching.for_each(|(_, expected)| expected.push(event.seq));
            identify(event.payload).into_iter().for_each(|it| _ = by_identity.entry(it).or_insert(event.seq));
            by_source.entry(event.source.to_string()).or_default().push(event.seq);
            Ok(())
        })?;
        for (source, expected) in by_source {
            let filter = Filter::all().source(&source);
            let next = |from: Seq| view.first_match(&filter, from, view.durable_end()).map(|place| place.seq);
            let found: Vec<_> = std::iter::successors(next(Seq::ZERO), |seq| next(seq.next())).collect();
            assert!(
                found == expected,
                "B10: the index has {found:?} for the source {source}, not {expected:?}"
            );
        }
        for (query, expected) in by_query {
            let found = self.query_by(&query)?;
            assert!(found == expected, "B10: the index has {found:?} for {query:?}, not {expected:?}");
        }
        let (above, journal) =
            (self.budget.side_files_above, Unshared::new(&self.events.performer, &mut self.events.journal));
        let identities = self.identities.get_or_insert_with(|| Identities::new(&journal, identify, above));
        let wanted: Vec<_> = by_identity.keys().copied().chain(identify(b"never published")).collect();
        for (identity, found) in wanted.iter().zip(identities.find(&journal, &wanted).map_err(stopped)?) {
            let expected = by_identity.get(identity).copied().filter(|seq| *seq < identities.end());
            assert!(found == expected, "B10: the identity of event {expected:?} is found at {found:?}");
        }
        Ok(())
    }
}
