//! Checks the relative links of all Markdown pages in the repository, and the tests that `docs/origins.md`
//! names.

use std::fs;
use std::path::{Path, PathBuf};

/// Collects the pages below a directory, except in hidden directories, build output and installed packages.
fn collect_pages(directory: &Path, pages: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if name.starts_with('.') || ["target", "node_modules", "site-packages"].contains(&&*name) {
            continue;
        }
        if entry.file_type().unwrap().is_dir() {
            collect_pages(&path, pages);
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages.push(path);
        }
    }
}

/// Returns the text of a page without its code blocks.
fn prose(page: &Path) -> String {
    fs::read_to_string(page).unwrap().split("```").step_by(2).collect()
}

/// Returns the anchor that GitHub gives to a heading.
pub(crate) fn anchor(heading: &str) -> String {
    let mut anchor = heading.trim().to_lowercase().replace(' ', "-");
    anchor.retain(|character| character.is_alphanumeric() || "-_".contains(character));
    anchor
}

/// Returns whether a page has this anchor. A repeated heading gets the suffixes `-1`, `-2` and so on.
fn has_anchor(page: &Path, name: &str) -> bool {
    let text = prose(page);
    let headings = text.lines().filter(|line| line.starts_with('#'));
    let anchors: Vec<_> = headings.map(|line| anchor(line.trim_start_matches('#'))).collect();
    let count = |name: &str| anchors.iter().filter(|anchor| *anchor == name).count();
    let is_repeated = name
        .rsplit_once('-')
        .is_some_and(|(name, suffix)| suffix.parse().is_ok_and(|suffix| (1..count(name)).contains(&suffix)));
    count(name) > 0 || is_repeated || text.contains(&format!("<a id=\"{name}\""))
}

/// Returns the targets of the inline links and the link definitions that do not lead to a web site.
fn relative_links(text: &str) -> impl Iterator<Item = &str> {
    let inline = text.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next());
    let defined = text.lines().filter_map(|line| Some(line.strip_prefix('[')?.split_once("]: ")?.1));
    let has_scheme = |target: &str| target.split_once(':').is_some_and(|(scheme, _)| !scheme.contains('/'));
    inline.chain(defined).filter(move |target| !has_scheme(target))
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, name) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.parent().unwrap().join(file) };
    let is_page = target.extension().is_some_and(|extension| extension == "md");
    target.exists() && (name.is_empty() || !is_page || has_anchor(&target, name))
}

#[test]
fn every_relative_link_leads_to_a_file_and_its_heading() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut pages = Vec::new();
    collect_pages(root, &mut pages);
    assert!(pages.contains(&root.join("docs/start.md")), "the manual was not found");
    let mut broken = Vec::new();
    for page in &pages {
        let (text, name) = (prose(page), page.strip_prefix(root).unwrap().display());
        let links = relative_links(&text).filter(|link| !resolves(page, link));
        broken.extend(links.map(|link| format!("{name}: {link}")));
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn every_test_that_the_page_of_origins_names_is_in_its_linked_file() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join("docs");
    let text = prose(&docs.join("origins.md"));
    let (mut checked, mut missing) = (0, Vec::new());
    // The last cell of a row names the tests, each as a link whose text is the name in backticks.
    for (_, cell) in text.lines().filter_map(|line| line.strip_suffix(" |")?.rsplit_once(" | ")) {
        assert_eq!(cell.matches('`').count(), 2 * cell.matches("[`").count(), "a test has no link: {cell}");
        for link in cell.split("[`").skip(1) {
            let (name, rest) = link.split_once("`](").unwrap();
            let (file, _) = rest.split_once(')').unwrap();
            let code = fs::read_to_string(docs.join(file)).unwrap_or_default();
            if !code.contains(&format!("fn {name}(")) {
                missing.push(format!("{file}: {name}"));
            }
            checked += 1;
        }
    }
    assert!(checked > 0, "the tables of docs/origins.md were not found");
    assert!(missing.is_empty(), "docs/origins.md names missing tests:\n{}", missing.join("\n"));
}
