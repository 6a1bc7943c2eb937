//! The meaning of each name of a file, for everything that reads or removes files by their names.

use std::sync::Arc;

use strandline_core::storage::names::FileName;
use strandline_core::{Effect, JournalName, Listing};

use crate::directory::copy::stage::kept_files;
use crate::directory::files::listing::{ListingError, files_of, journals};
use crate::directory::files::perform::Performer;
use crate::directory::files::side_files::side_files;
use crate::directory::inspect::salvage::JournalSalvage;
use crate::disk::Disk;
use crate::disk::memory::InMemory;
use crate::disk::whole_file::{create_anew, write_synced};

/// Each name with the [`answers`] for it. `#` stands for 7 with 20 digits.
const NAMES: &[(&str, &str)] = &[
    ("a-#.seg", "segment journal salvaged copied"),
    ("b-#.seg", "journal copied"),
    ("a-b-#.seg", "journal copied"),
    ("a.seg", ""),
    ("a-.seg", "doubtful salvaged"),
    ("a-7.seg", "doubtful salvaged"),
    ("a-x.seg", "doubtful"),
    ("a-b-7.seg", "doubtful"),
    ("a-18446744073709551615.seg", "doubtful salvaged"),
    ("A-#.SEG", "doubtful journal salvaged"),
    ("a-#.SEG", "doubtful journal salvaged"),
    ("A-7.SEG", "salvaged"),
    ("B-#.SEG", "journal"),
    ("a-#.seg.bak", "warning"),
    ("a-7.seg.bak", "warning"),
    ("a-x.seg.bak", ""),
    ("b-#.seg.bak", ""),
    ("a-#.seg.old", "kept copied"),
    ("b-#.seg.old", "copied"),
    ("a-7.seg.old", "warning"),
    ("A-#.SEG.OLD", "wrong-case"),
    ("B-#.SEG.OLD", ""),
    ("a-#.seg.old.old", "warning"),
    ("a-#.seg.unproven", "copied"),
    ("a-7.seg.unproven", ""),
    ("a-#.seg.old.unproven", ""),
    ("a-#.seg.index", "side removed"),
    ("a-#.seg.ids", "side removed"),
    ("a-#.summary-1", "side removed"),
    ("a-#.summary-3", "side removed"),
    ("a-#.summary-4", ""),
    ("a-#.summary-01", ""),
    ("a-7.summary-1", ""),
    ("b-#.seg.ids", ""),
    ("a-7.seg.ids", "warning"),
    ("a-#.seg.IDS", "warning"),
    ("a-#.seg.torn-40", "torn"),
    ("a-#.seg.torn-40.2", "torn"),
    ("a-#.seg.torn-040", "torn"),
    ("a-#.seg.torn-", "warning"),
    ("a-#.seg.torn-+4", "warning"),
    ("a-#.seg.torn-4.x", "warning"),
    ("b-#.seg.torn-40", ""),
    ("a-#.seg.new-0", "temporary copied removed"),
    ("a-#.seg.new-007", "temporary copied removed"),
    ("a-#.seg.new-", "warning"),
    ("a-#.seg.new-99999999999999999999", "warning"),
    ("a-#.seg.new-0.new-0", "warning"),
    ("a-#.seg.torn-40.2.new-12", "temporary removed"),
    ("a-#.seg.old.new-0", "warning copied"),
    ("a-#.seg.index.new-0", "warning"),
    ("a-7.seg.new-0", "warning"),
    ("b-#.seg.new-0", "copied"),
    ("a.spare", ""),
    ("a.spare.new-3", "temporary removed"),
    ("b.spare.new-3", ""),
    ("a.spare-#.seg.new-0", "copied"),
    ("a.manifest", "copied"),
    ("b.manifest", "copied"),
    (".manifest", ""),
    ("A.MANIFEST", "wrong-case"),
    ("B.MANIFEST", ""),
    ("a.manifest.new-0", "temporary copied removed"),
    ("a.manifest.old", ""),
    ("a.new-1.manifest", "copied"),
    ("a-7.seg.manifest", "warning copied"),
    ("a.bin", "unnumbered"),
    ("b.bin", ""),
    ("A.BIN", ""),
    ("EVENT-JOURNAL.BIN", "wrong-case"),
    ("a-#.seg.copying", "copied"),
    ("a-7.seg.copying", ""),
    ("a-#.seg.old.copying", "copied"),
    ("a-#.seg.torn-40.copying", ""),
    ("a.manifest.copying", "copied"),
    ("a.manifest.new-0.copying", "copied"),
    ("a.manifest.copying.new-0", ""),
    ("a.manifest.copying.copying", ""),
    ("notes.copying", ""),
    ("copy-incomplete", "incomplete copied"),
    ("copy-switch", "incomplete copied"),
    ("copy-switch.new-0", "copied"),
    ("COPY-SWITCH", "wrong-case"),
    ("backup-incomplete", "incomplete copied"),
    ("backup-source", "copied"),
    ("backup-source.copying", "copied"),
    ("BACKUP-SOURCE", ""),
    ("cluster-membership", "copied"),
    ("cluster-membership.new-0", "copied"),
    ("CLUSTER-MEMBERSHIP", "wrong-case"),
    (".lock", ""),
    (".LOCK", "wrong-case"),
    ("server.json", ""),
    ("SERVER.JSON", ""),
    (".strandline-removed-00000000000000ab", "swept"),
    (".strandline-removed-00000000000000AB", ""),
    (".strandline-removed-ab", ""),
    ("notes.new-1", ""),
    ("notes.txt", ""),
];

/// Returns all that the journal `a` concludes from a directory with only this file.
fn answers(name: &str) -> String {
    let (disk, journal): (Arc<dyn Disk>, _) =
        (Arc::new(InMemory::default()), JournalName::parse("a").unwrap());
    write_synced(&*disk, &create_anew(&*disk, name).unwrap(), 0, b"x").unwrap();
    let listed = match files_of(&*disk, &journal) {
        Ok(files) if files.listing != Listing::Segments(Vec::new()) => Some("segment"),
        Ok(files) if files.has_unnumbered => Some("unnumbered"),
        Ok(files) if files.torn_bytes > 0 => Some("torn"),
        Ok(files) if files.other_bytes > 0 => Some("temporary"),
        Ok(files) => files.warnings.first().map(|_| "warning"),
        Err(ListingError::Doubtful { .. }) => Some("doubtful"),
        Err(ListingError::WrongCase { .. }) => Some("wrong-case"),
        Err(ListingError::Unfinished | ListingError::Incomplete) => Some("incomplete"),
        Err(error) => panic!("{name}: {error}"),
    };
    let is_removed_by_opening = || {
        Performer::new(Arc::clone(&disk), journal.clone()).perform(&Effect::RemoveTemporaries).unwrap();
        disk.list().unwrap().is_empty()
    };
    let others = [
        journals(&*disk).is_ok_and(|found| !found.is_empty()).then_some("journal"),
        JournalSalvage::new(Arc::clone(&disk), &journal).is_ok().then_some("salvaged"),
        (!kept_files(&*disk, &journal).unwrap().is_empty()).then_some("kept"),
        (!side_files(&*disk, &journal).is_empty()).then_some("side"),
        FileName::of(name).is_copied().then_some("copied"),
        matches!(FileName::of(name), FileName::Removed(_)).then_some("swept"),
        is_removed_by_opening().then_some("removed"),
    ];
    Vec::from_iter(listed.into_iter().chain(others.into_iter().flatten())).join(" ")
}

#[test]
fn every_name_keeps_its_meaning() {
    for (name, expected) in NAMES {
        let name = name.replace('#', "00000000000000000007");
        assert_eq!(answers(&name), *expected, "{name}");
        let printed = name.replace(".torn-040", ".torn-40").replace(".new-007", ".new-7");
        assert_eq!(FileName::of(&name).to_string(), printed);
    }
}
