//! Reads the source of the product, and fails where a layer does the work of another one.
//!
//! `.ci/run quick` compiles this file alone, so it uses only the standard library.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The folders of `core/src`. Each may import only those of earlier rows.
const CORE_LAYERS: [&[&str]; 7] =
    [&["base"], &["storage"], &["bus", "session"], &["directory"], &["store"], &["remote"], &["cluster"]];

/// The modules of `io/src` that `directory/` may use. The names at the crate's root are not among them, because they
/// include those of `journal`.
const BELOW_DIRECTORY: [&str; 7] = ["clock", "directory", "disk", "platform", "poisoned", "shell", "sync"];

/// The parts of file names that only the core may spell.
const SUFFIXES: [&str; 13] = [
    ".seg",
    ".old",
    ".index",
    ".ids",
    ".summary-",
    ".torn-",
    ".manifest",
    ".bin",
    ".spare",
    ".new-",
    ".copying",
    ".unproven",
    ".strandline-removed",
];

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Returns a file of the repository without its comments.
pub(crate) fn code_of(path: impl AsRef<Path>) -> String {
    let text = fs::read_to_string(repository().join(path)).unwrap();
    Vec::from_iter(text.lines().filter(|line| !line.trim().starts_with("//"))).join("\n")
}

/// Returns each file of Rust below a folder of the repository, without its comments.
pub(crate) fn all_code(folder: &str) -> Vec<(PathBuf, String)> {
    let (mut waiting, mut files) = (vec![PathBuf::from(folder)], Vec::new());
    while let Some(path) = waiting.pop() {
        if path.ends_with("target") {
            continue;
        }
        if let Ok(entries) = fs::read_dir(repository().join(&path)) {
            waiting.extend(entries.map(|entry| path.join(entry.unwrap().file_name())));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let code = code_of(&path);
            files.push((path, code));
        }
    }
    assert!(!files.is_empty(), "{folder} has moved");
    files
}

/// Returns the same without the tests.
fn product_code(folder: &str) -> Vec<(PathBuf, String)> {
    let is_test =
        |path: &Path| path.with_extension("").iter().any(|name| name.to_str().unwrap().ends_with("tests"));
    let mut files = all_code(folder);
    files.retain(|(path, _)| !is_test(path));
    for (_, code) in &mut files {
        code.truncate(code.find("\nmod tests {").unwrap_or(code.len()));
    }
    assert!(files.len() > 10, "{folder} has moved");
    files
}

fn is_in_name(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// Takes one path from the start of `rest`, and returns it with its groups expanded: `a::{b, c}` gives `a::b` and `a::c`.
fn take_paths<'a>(rest: &mut &'a str) -> Vec<Vec<&'a str>> {
    *rest = rest.trim_start();
    if let Some(group) = rest.strip_prefix('{') {
        *rest = group;
        let mut paths = Vec::new();
        while !rest.trim_start().starts_with('}') {
            paths.extend(take_paths(rest));
            // This skips `as` and its name.
            *rest = rest[rest.find([',', '}']).unwrap()..].trim_start_matches(',');
        }
        *rest = &rest.trim_start()[1..];
        return paths;
    }

    let (name, after) = rest.split_at(rest.find(|next| !is_in_name(next)).unwrap_or(rest.len()));
    *rest = after.trim_start_matches("::");
    let mut paths = if after.starts_with("::") { take_paths(rest) } else { vec![Vec::new()] };
    if name != "self" {
        paths.iter_mut().for_each(|path| path.insert(0, name));
    }
    paths
}

/// Returns all paths that follow `start`, in imports and in expressions.
pub(crate) fn paths_after<'a>(start: &str, code: &'a str) -> Vec<Vec<&'a str>> {
    let begins_path = |at: &usize| !code[..*at].ends_with(is_in_name) && !code[..*at].ends_with("super::");
    let places = code.match_indices(start).map(|(at, _)| at).filter(begins_path);
    places.flat_map(|at| take_paths(&mut &code[at + start.len()..])).collect()
}

/// Returns the paths into the core, from its root, that one of its files uses.
fn paths_in_core<'a>(file: &'a Path, code: &'a str) -> Vec<Vec<&'a str>> {
    let names = file.iter().skip(2).map(|name| name.to_str().unwrap().trim_end_matches(".rs"));
    let module = Vec::from_iter(names.filter(|name| *name != "mod"));
    let mut paths = paths_after("crate::", code);
    for relative in paths_after("super::", code) {
        let further = relative.iter().take_while(|name| **name == "super").count();
        let parent = &module[..module.len().saturating_sub(1 + further)];
        paths.push([parent, &relative[further..]].concat());
    }
    paths
}

/// Returns the paths by which a file of the core reaches a layer that is not below its own. A path cannot show a call
/// of a method that a higher layer adds to a type of a lower one.
fn upward_paths(file: &Path, code: &str) -> Vec<String> {
    let root = code_of("core/src/lib.rs");
    let homes =
        BTreeMap::from_iter(paths_after("use ", &root).iter().map(|path| (path[path.len() - 1], path[0])));
    let row = |layer: &str| CORE_LAYERS.iter().position(|row| row.contains(&layer));
    let own = file.iter().nth(2).unwrap().to_str().unwrap();
    let is_allowed = |name: &str| {
        let layer = homes.get(name).copied().unwrap_or(name);
        layer == own || row(layer).is_some_and(|row_of_layer| Some(row_of_layer) < row(own))
    };

    let mut paths = paths_in_core(file, code);
    paths.retain(|path| !path.first().is_some_and(|name| is_allowed(name)));
    paths.iter().map(|path| path.join("::")).collect()
}

#[test]
fn the_core_has_only_its_layers() {
    let entries = fs::read_dir(repository().join("core/src")).unwrap();
    let mut found = Vec::from_iter(entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()));
    let mut expected = [&CORE_LAYERS.concat()[..], &["lib.rs"]].concat();
    found.sort();
    expected.sort_unstable();
    assert_eq!(found, expected);
}

#[test]
fn both_front_pages_of_the_core_list_its_layers_in_order() {
    for page in ["core/README.md", "core/src/lib.rs"] {
        let text = fs::read_to_string(repository().join(page)).unwrap();
        let table = text.split_once("# Layers").unwrap().1.split_once("|---|---|\n").unwrap().1;
        let rows = table.lines().take_while(|line| line.ends_with('|'));
        assert_eq!(
            Vec::from_iter(rows.map(|row| row.split('`').nth(1).unwrap())),
            CORE_LAYERS.concat(),
            "{page}"
        );
    }
}

#[test]
fn each_layer_of_the_core_imports_only_lower_ones() {
    for (file, code) in product_code("core/src") {
        if file.parent() != Some(Path::new("core/src")) {
            let upward = upward_paths(&file, &code);
            assert!(upward.is_empty(), "{} imports {upward:?}; move that to a lower layer", file.display());
        }
    }
}

#[test]
fn every_way_to_import_a_higher_layer_of_the_core_is_noticed() {
    let upward = |code| upward_paths(Path::new("core/src/bus/gap.rs"), code);
    assert_eq!(upward("use crate::store::Failure;"), ["store::Failure"]);
    assert_eq!(upward("use crate::{Seq as S, remote::{self, Limits},\n};"), ["remote", "remote::Limits"]);
    assert_eq!(upward("let id = crate::Engine::ID;"), ["Engine::ID"]);
    assert_eq!(upward("use super::super::session::Setup;"), ["session::Setup"]);
    assert_eq!(upward("use crate::named::Name; use crate::session::Setup;").len(), 2);
    assert_eq!(upward("use crate::*;").len(), 1);
    assert_eq!(upward("use super::Record; use crate::{Journal, bus::Retention, storage::index};"), [""; 0]);
}

/// Returns the paths that lead out of `directory/` and not to a module below it. The file is `depth` modules inside
/// `directory`.
fn forbidden_paths(code: &str, depth: usize) -> Vec<&str> {
    let leaves_directory = "super::".repeat(depth + 1);
    let is_below =
        |path: &&str| BELOW_DIRECTORY.iter().any(|module| path.starts_with(&format!("crate::{module}::")));
    let starts = code.match_indices("crate::").chain(code.match_indices(&leaves_directory));
    starts.map(|(at, _)| code[at..].lines().next().unwrap()).filter(|path| !is_below(path)).collect()
}

#[test]
fn the_directory_imports_neither_journal_nor_bus_nor_session() {
    for (path, code) in product_code("io/src/directory") {
        let depth = path.components().count() - 3 - usize::from(path.ends_with("mod.rs"));
        assert_eq!(forbidden_paths(&code, depth), [""; 0], "{}", path.display());
    }
}

#[test]
fn every_way_to_import_a_higher_layer_is_noticed() {
    for import in
        ["crate::journal::Journal", "crate::{bus, disk}", "crate::EventJournal", "super::super::session"]
    {
        assert_eq!(forbidden_paths(&format!("use {import}"), 1), [import]);
    }
    assert_eq!(forbidden_paths("use super::open; use crate::disk::Disk;", 1), [""; 0]);
}

#[test]
fn only_the_core_spells_the_names_of_files() {
    for (path, code) in ["io/src", "cli/src", "http/src", "cluster/src"].into_iter().flat_map(product_code) {
        for suffix in SUFFIXES {
            // A literal that is the suffix, or that appends it to a name. A message may mention one.
            let spelled = [format!("\"{suffix}"), format!("}}{suffix}")];
            let found = code.lines().find(|line| spelled.iter().any(|text| line.contains(text)));
            assert_eq!(found, None, "{}: use `FileName` of the core", path.display());
        }
    }
}
