//! The ties between the journals of a backup.

use strandline_core::directory::{judge_parts, tie};
use strandline_core::storage::manifest::Part;

use super::notation::{Words, brief, check, surveys};

fn tied(directory: &str) -> Vec<Part> {
    let surveys = surveys(directory);
    let mut manifests = Vec::from_iter(surveys.iter().map(|it| it.manifest().unwrap().clone()));
    tie(&mut Vec::from_iter(surveys.iter().map(|it| &it.name).zip(&mut manifests)));
    manifests.into_iter().filter_map(|it| it.part).collect()
}

#[test]
fn the_journals_of_a_backup_form_a_ring_with_a_digest_of_their_names_and_ends() {
    let parts = tied("a; b; c");
    assert_eq!(Vec::from_iter(parts.iter().map(|it| it.next.as_str())), ["b", "c", "a"]);
    for (directory, is_same) in [("a; b; c", true), ("a; b; d", false), ("a; b; c end=7", false)] {
        assert!(tied(directory).iter().all(|it| (it.backup == parts[0].backup) == is_same), "{directory}");
    }
    assert_eq!(tied("a"), []);
}

#[test]
fn an_absent_or_foreign_journal_is_a_fault_of_each_part_until_a_writer_opens_one() {
    // Each fault has its own journal, and the wrong one.
    let table = "a part=1,b; b part=1,a =>
        a part=1,b; b part=1,a backup =>
        a part=1,b => a,PartOfBackup,b
        a part=1,b; b manifest=none => a,PartOfBackup,b
        a part=1,b; b part=2,a => a,PartOfBackup,b b,PartOfBackup,b
        a part=1,b; b copied_from=1 => a,PartOfBackup,b b,PartOfBackup,b
        a part=1,b; b =>
        a part=1,b; b manifest=corrupt =>
        a part=1,b; b part=1,a to=9 =>
        a part=1,b; b part=1,a to=9 backup => a,PartOfBackup,b b,PartOfBackup,b
        a part=1,b; b part=1,a; c manifest=none => a,PartOfBackup,c b,PartOfBackup,c
        a part=1,b; b part=1,a; c manifest=none files=0 to=0 =>
        a copied_from=1; c manifest=none =>";
    check(table, |directory| {
        let faults = judge_parts(&Vec::from_iter(&surveys(directory)), Words(directory).has("backup"));
        Vec::from_iter(faults.iter().map(|it| brief(&(&it.journal, &it.kind)))).join(" ")
    });
}
