//! Reads the source of the product. Pins the names at the roots of the library and the core, and limits the hidden items.

use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::layers::{all_code, code_of, paths_after};

const CRATES: [&str; 7] = ["core", "io", "wire", "http", "cluster", "cli", "sim"];

const HIDDEN: &str = "#[doc(hidden)]";
const HIDDEN_MAX: usize = 20;

/// The root of `strandline`, in groups.
const LIBRARY_ROOT: [&str; 9] = [
    "EventStore StoreError StoreSelection StoreFeed Loaded NamedFollower States State StateSet",
    "OwnedDraft OwnedEvent Event EventDraft Tags TypedEvent DecodeError",
    "Query Filter Scope Position InvalidPosition Seq Timestamp timestamp random_seed",
    "Config Verify SyncPolicy RecoveryPolicy Directory DirectoryError Engine Events Part",
    "Journal EventJournal RecordJournal EventFraming RecordFraming JournalName Condition",
    "Selection Reader Follower VerifyingReader ReadStep ReadUpTo",
    "AppendError DraftError OpenError ReadError FollowError Poisoned IoCause",
    "inspect InspectError ScanOptions Report Verdict backup_directory Disk Access Performer",
    "bus session raw maintenance disk core tools",
];

/// The root of `strandline_core`, in groups.
const CORE_ROOT: [&str; 6] = [
    "base storage bus session directory store remote cluster",
    "Effect Completion ReadRequest Answer Config Seq SegmentId Timestamp",
    "JournalName Listing SegmentFile FileKind Framing EventFraming RecordFraming",
    "Scan Report View verdict SegmentSalvage Recovery RecoveryStep",
    "Journal Output Cursor CursorStep ReadUpTo ReadError",
    "Engine Events Part sbe",
];

/// Returns the public names of a crate's root. A glob appears as an empty name.
fn root_names(code: &str) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    for (start, _) in code.match_indices("\npub ") {
        let statement = code[start..].split(';').next().unwrap().trim_start();
        if statement.starts_with("pub use ") && !statement.contains(" as ") {
            names.extend(paths_after("pub use ", statement).iter().map(|path| path[path.len() - 1]));
        } else {
            names.extend(statement.rsplit(' ').next());
        }
    }
    names
}

fn assert_root(file: &str, groups: &[&str], names_max: usize) {
    let expected = BTreeSet::from_iter(groups.iter().flat_map(|group| group.split(' ')));
    assert_eq!(root_names(&code_of(file)), expected);
    assert!(expected.len() <= names_max, "{file} has {} names; move some into a module", expected.len());
}

fn code_of_crate(name: &str) -> Vec<(PathBuf, String)> {
    all_code(&format!("{name}/src"))
}

/// Returns the first line of each hidden item.
fn hidden_items(code: &str) -> Vec<&str> {
    let is_item = |line: &&str| !line.is_empty() && !line.starts_with("#[");
    let after_attributes = code.split(HIDDEN).skip(1);
    after_attributes.map(|rest| rest.lines().map(str::trim).find(is_item).unwrap()).collect()
}

#[test]
fn the_root_of_the_library_has_only_these_names() {
    assert_root("io/src/lib.rs", &LIBRARY_ROOT, 70);
}

#[test]
fn the_root_of_the_core_has_only_these_names() {
    assert_root("core/src/lib.rs", &CORE_ROOT, 45);
}

#[test]
fn every_form_of_an_export_is_noticed() {
    let code = "\npub mod a;\nmod b;\npub use b::{C, d::E};\npub use f as g;\npub use h::*;";
    assert_eq!(Vec::from_iter(root_names(code)), ["", "C", "E", "a", "g"]);
}

#[test]
fn a_crate_hides_at_most_one_module_and_one_block_of_each_type() {
    let mut total = 0;
    for name in CRATES {
        let files = code_of_crate(name);
        let items = Vec::from_iter(files.iter().flat_map(|(_, code)| hidden_items(code)));
        let modules = items.iter().filter(|item| item.starts_with("pub mod ")).count();
        let blocks = BTreeSet::from_iter(items.iter().filter(|item| item.starts_with("impl")));
        assert!(modules <= 1 && modules + blocks.len() == items.len(), "{name} hides {items:#?}");
        assert!(name != "core" || items.is_empty(), "the core hides {items:#?}");
        total += items.len();
    }
    assert!(total <= HIDDEN_MAX, "{total} items are hidden");
}

#[test]
fn nothing_is_deprecated() {
    for (path, code) in CRATES.into_iter().flat_map(code_of_crate) {
        let is_deprecated = code.contains("#[deprecated") || code.contains("mod deprecated");
        assert!(!is_deprecated, "{}: delete the old name, and write an upgrade step", path.display());
    }
}
