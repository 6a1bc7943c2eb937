//! Provokes each fault of `docs/troubleshooting.md`, and compares the messages and repairs with the page.

use std::iter;

use strandline_testkit::{ReservedPort, page};

use crate::shell::{Shell, fits, steps};

/// The address in the page, which the test replaces with a free one.
const ADDRESS: &str = "127.0.0.1:7878";

/// Creates the journal and the backup with which each entry starts, and defines the functions of [`FAULTS`].
const SETUP: &str = r#"
    oldest=orders/event-journal-00000000000000000001.seg
    newest() { ls orders/*.seg | tail -n 1; }
    add() { seq -f '{"id":%g}' "$1" | strandline record orders "${@:2}"; }
    large() { printf '"%01000d"\n' $(seq 3000) > large.jsonl; }
    grow() { large && strandline record orders large.jsonl; }
    serve() { exec 3< <(strandline serve orders --listen $address "$@"); read -r <&3; }
    load() { printf '{"at":1700000000,"n":"%01100000d"}\n' "$1" | strandline import --time-field at "${@:2}"; }
    my-producer() {
        echo 1
        until [ "$(strandline cat orders --durable | wc -l)" = 101 ]; do sleep 0.05; done
        rm $oldest
        echo 2
    }
    echo '{"id":101}' > new.jsonl
    add 100 && strandline backup orders --to backup
"#;

/// The heading of each entry, and the script that runs before each of its code blocks.
const FAULTS: &[(&str, &[&str])] = &[
    (
        "If a journal is corrupt",
        &[r#"LC_ALL=C sed -i 's/"id":42/"id":XX/' $oldest"#, ":", ":", ":", ":", ":"],
    ),
    (
        "If files are missing",
        &[
            "add 200 --segment-size 4KiB && strandline backup orders --to backup && rm $oldest",
            ":",
            "rm $(newest)",
        ],
    ),
    ("If a program stops with a disk error", &[":"]),
    (
        "If a subscriber gets a gap",
        &["add 1000 && serve --replay-limit 1000", "kill $! && { wait $! || true; }"],
    ),
    ("If a manifest is corrupt", &["echo other bytes > orders/event-journal.manifest", ":"]),
    (
        "If an index is wrong",
        &["cp -a orders other && load 1 orders && load 3 orders \
           && load 2 other && load 3 other && rm other/*.index && cp -a other/. orders"],
    ),
    ("If a check reports a torn write", &["printf 'half a record' >> $oldest", ":"]),
    ("If the disk is full", &["grow && ulimit -S -f 4000", "ulimit -S -f hard"]),
    ("If the directory is locked", &["serve", ":"]),
];

/// The faults whose message states the remedy, so that the page only lists them in its table. Each has the
/// quotation in the table, the code blocks of the fault, and the script that runs before each block.
const LISTED_FAULTS: &[(&str, &str, &[&str])] = &[
    ("nothing was dropped", NOTHING_DROPPED, &["grow && ulimit -S -f 2"]),
    ("would be dropped", ABOVE_LIMIT, &["grow", ":"]),
    (
        "a different history",
        REFUSED_BACKUP,
        &["rm -r orders && strandline restore backup --to orders --until 50", ":"],
    ),
    (
        "the copy in this directory is incomplete",
        INTERRUPTED_COPY,
        &["! (ulimit -f 1; strandline restore backup --to orders.new)", ":"],
    ),
];

const NOTHING_DROPPED: &str = r"
```console
$ strandline compact orders --through 1000
strandline: write failed: no space left (...); nothing was dropped: ...
```
";

const ABOVE_LIMIT: &str = r"
```console
$ strandline serve orders --max-size 2MiB --listen 127.0.0.1:7878
strandline: --max-size: journal `event-journal`: it has ... bytes, but the limit of the bus leaves
room for 2097152, so events 1 to ... would be dropped; ...
```
```console
$ strandline serve orders --max-size none --listen 127.0.0.1:7878 &
listening on http://127.0.0.1:7878
```
";

const REFUSED_BACKUP: &str = r#"
```console
$ strandline backup orders --to backup
strandline: backup contains a different history of the journal event-journal: ...
```
```console
$ strandline backup orders --to backup2
{"journal":"event-journal",...}
```
"#;

const INTERRUPTED_COPY: &str = r#"
```console
$ strandline verify orders.new
strandline: orders.new: the copy in this directory is incomplete; ...
```
```console
$ strandline restore backup --to orders.new
{"journal":"event-journal","last":100,...}
```
"#;

/// Joins lines with single spaces between their words, because the page wraps long messages.
fn unwrapped(lines: &[impl AsRef<str>]) -> String {
    lines.iter().flat_map(|line| line.as_ref().split_whitespace()).collect::<Vec<_>>().join(" ")
}

/// Runs the code blocks of an entry in a new directory, and returns their output.
fn check_entry(entry: &str, scripts: &[&str]) -> String {
    let (directory, port) = (tempfile::tempdir().unwrap(), ReservedPort::take());
    let entry = entry.replace(ADDRESS, &port.to_string());
    let blocks: Vec<_> = entry.split("```").skip(1).step_by(2).collect();
    assert_eq!(blocks.len(), scripts.len(), "each code block needs a script: {entry}");
    let mut shell = Shell::start(directory.path());
    shell.run(&format!("address={port}; {{ {SETUP} }} > /dev/null"), &[]);
    let mut output = Vec::new();
    for (index, (block, script)) in iter::zip(blocks, scripts).enumerate() {
        shell.run(&format!("{{ {script}; }} > /dev/null"), &[]);
        for (command, shown) in steps(&format!("```{block}```")) {
            let is_background = command.ends_with('&');
            let typed = if is_background { command.to_string() } else { format!("{{ {command}; }} 2>&1") };
            let (has_failed, printed) = shell.enter(&typed, shown.len());
            let (shown, printed) = (unwrapped(&shown), unwrapped(&printed));
            assert!(fits(&shown, &printed), "`{command}` printed\n{printed}\nbut the page shows\n{shown}");
            assert!(index > 0 || is_background || has_failed, "`{command}` succeeded despite the fault");
            output.push(printed);
        }
    }
    output.join("\n")
}

#[test]
fn each_fault_prints_the_quoted_message_and_its_repair_works() {
    let page = page("docs/troubleshooting.md");
    let parts: Vec<_> = page.split("\n## ").collect();
    let (overview, entries) = parts.split_first().unwrap();
    assert_eq!(entries.len(), FAULTS.len(), "each entry needs a fault");
    for (entry, (heading, scripts)) in iter::zip(entries, FAULTS) {
        assert!(entry.starts_with(&format!("{heading}\n\n```")), "expected `{heading}` and a message");
        let output = check_entry(entry, scripts);
        let link = format!("(#{})", crate::links::anchor(heading));
        let row = overview.lines().find(|row| row.contains(&link)).expect("the table lists every entry");
        for quote in row.split('|').nth(1).unwrap().split('`').skip(1).step_by(2) {
            assert!(output.contains(quote), "the table quotes `{quote}`, but the output is\n{output}");
        }
    }
}

#[test]
fn each_fault_without_an_entry_prints_the_quoted_message_and_its_repair_works() {
    let page = page("docs/troubleshooting.md");
    let (overview, _) = page.split_once("\n## ").unwrap();
    for (quote, blocks, scripts) in LISTED_FAULTS {
        assert!(overview.contains(&format!("`{quote}`")), "the table does not quote `{quote}`");
        let output = check_entry(blocks, scripts);
        assert!(output.contains(quote), "the table quotes `{quote}`, but the output is\n{output}");
    }
}
