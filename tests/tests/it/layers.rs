//! Reads the source of the product, and fails where a layer does the work of another one.

use std::fs;
use std::path::{Path, PathBuf};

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

/// Returns each file below a folder of the repository, without its tests and comments.
fn product_code(folder: &str) -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let (mut waiting, mut files) = (vec![PathBuf::from(folder)], Vec::new());
    while let Some(path) = waiting.pop() {
        if path.file_stem().unwrap().to_str().unwrap().ends_with("tests") {
            continue;
        }
        if let Ok(entries) = fs::read_dir(root.join(&path)) {
            waiting.extend(entries.map(|entry| path.join(entry.unwrap().file_name())));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(root.join(&path)).unwrap();
            let code = text.lines().take_while(|line| *line != "mod tests {");
            files.push((path, Vec::from_iter(code.filter(|line| !line.trim().starts_with("//"))).join("\n")));
        }
    }
    assert!(files.len() > 10, "{folder} has moved");
    files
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
