//! Lists a directory while a writer creates and removes its segments.
//!
//! No system lists a directory in one step. So a journal can seem to have a gap, or not to exist:
//!
//! 1. The listing passes the place at which a new segment will appear.
//! 2. The writer creates that segment, and removes an old one.
//! 3. The listing reaches the place of the old segment. It has now missed both.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use strandline_core::FileKind;

use crate::disk::Entry;

/// After this many attempts, the last one counts.
const TRIES: u32 = 8;

/// Returns the entries. No journal is missing, and none has a gap that it does not really have.
/// `entry` returns `None` if a name is gone.
pub(super) fn list(
    mut names: impl FnMut() -> io::Result<BTreeSet<String>>,
    mut entry: impl FnMut(&str) -> io::Result<Option<Entry>>,
) -> io::Result<Vec<Entry>> {
    let mut before = names()?;
    let mut tries = 1;
    loop {
        let mut entries = Vec::new();
        let mut newest = BTreeMap::new();
        let mut has_vanished = false;
        // Trims remove the oldest segments first. So in this order, a trim leaves no gap.
        for name in before.iter().rev() {
            let found = entry(name)?;
            match FileKind::of(name) {
                FileKind::Segment { journal, segment } if found.is_some() => {
                    newest.entry(journal).or_insert(segment);
                }
                FileKind::Segment { journal, .. } => has_vanished |= !newest.contains_key(&journal),
                _ => {}
            }
            entries.extend(found);
        }

        let after = names()?;
        // A segment that has appeared must continue a listed journal.
        let has_missed = after.difference(&before).any(|name| match FileKind::of(name) {
            FileKind::Segment { journal, segment } => {
                newest.get(&journal).is_none_or(|newest| segment < *newest)
            }
            _ => false,
        });
        if !(has_vanished || has_missed) || tries == TRIES {
            return Ok(entries);
        }
        before = after;
        tries += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn name(segment: u64) -> String {
        format!("a-{segment:020}.seg")
    }

    /// Lists a directory. Its readings return `read` in turn, and each look finds the segments of `exists`.
    fn listed(read: &[&[u64]], exists: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut read = read.iter().chain(std::iter::repeat(read.last().unwrap()));
        let number = |name: &str| name[2..22].parse().unwrap();
        let entry = |name: &str| Entry { name: name.into(), len: 1, is_file: true };
        let names = || Ok(read.next().unwrap().iter().copied().map(name).collect());
        let entries = list(names, |name| Ok(exists(number(name)).then(|| entry(name)))).unwrap();
        entries.iter().rev().map(|entry| number(&entry.name)).collect()
    }

    #[test]
    fn a_journal_whose_only_segment_is_replaced_does_not_vanish() {
        assert_eq!(listed(&[&[1], &[2]], |segment| segment == 2), [2], "it is removed before the look");
        assert_eq!(listed(&[&[], &[2]], |segment| segment == 2), [2], "the names have missed both");
        assert_eq!(listed(&[&[1], &[], &[3]], |segment| segment == 3), [3], "one after the other");
    }

    #[test]
    fn a_segment_that_the_names_have_missed_leaves_no_gap() {
        assert_eq!(listed(&[&[1, 3], &[1, 2, 3]], |_| true), [1, 2, 3]);
    }

    #[test]
    fn a_journal_that_only_grows_is_listed_once() {
        assert_eq!(listed(&[&[1, 2], &[1, 2, 3]], |_| true), [1, 2]);
    }

    #[test]
    fn a_trim_during_the_listing_leaves_no_gap() {
        let (segments, looks) = (Vec::from_iter(0..100), Cell::new(0));
        let found = listed(&[&segments], |segment| segment >= 2 * looks.replace(looks.get() + 1));
        assert!(found.len() > 10 && segments.ends_with(&found), "{found:?}");
    }
}
