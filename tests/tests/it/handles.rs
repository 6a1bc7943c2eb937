//! Reads the source of the library, and pins the methods that the reference of `EventBus` shows.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

const BUS_METHODS: [&str; 25] = [
    "backup",
    "close",
    "close_async",
    "compact",
    "events",
    "find",
    "force_acknowledge",
    "history",
    "open",
    "open_with",
    "plan_trim",
    "publish",
    "publish_all",
    "publish_async",
    "publish_nowait",
    "query",
    "remove",
    "stopped",
    "store",
    "subscribe",
    "subscribe_async",
    "subscribe_in",
    "subscription",
    "subscriptions",
    "trim_to",
];

/// Adds the public methods that the files below `path` give a type, except those of a hidden block.
fn collect_methods(path: &Path, name: &str, methods: &mut BTreeSet<String>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            collect_methods(&entry.unwrap().path(), name, methods);
        }
        return;
    }
    if path.extension().is_none_or(|extension| extension != "rs") {
        return;
    }

    let text = fs::read_to_string(path).unwrap();
    let header = format!("impl {name} {{");
    let mut is_shown = false;
    for (previous, line) in text.lines().zip(text.lines().skip(1)) {
        if line == header {
            is_shown = previous != "#[doc(hidden)]";
        } else if line == "}" {
            is_shown = false;
        } else if is_shown
            && line.starts_with("    pub ")
            && let Some((_, signature)) = line.split_once(" fn ")
        {
            methods.extend(signature.split(['(', '<']).next().map(String::from));
        }
    }
}

#[test]
fn a_bus_has_only_the_methods_of_its_job() {
    let library = Path::new(env!("CARGO_MANIFEST_DIR")).join("../io/src");
    let mut methods = BTreeSet::new();
    collect_methods(&library, "EventBus", &mut methods);
    assert_eq!(Vec::from_iter(methods), BUS_METHODS);
}
