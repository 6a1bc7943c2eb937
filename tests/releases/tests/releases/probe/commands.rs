//! Commands, flags, exit codes and the JSON that commands print.

use std::fs;

use super::{Facts, note_json};
use crate::place::{Place, files};

/// Commands that print JSON, in the order in which they run. The server is probed on `bus` afterwards.
const COMMANDS: &[&str] = &[
    "strandline record new --ack --sync interval=50ms --segment-size 4KiB",
    "strandline record new --sync never",
    "strandline import imported",
    "strandline cat new",
    "strandline cat recorded",
    "strandline cat version-2 --journal event-journal",
    "strandline cat version-2 --journal records",
    "strandline tail recorded -n 1",
    "strandline export recorded",
    "strandline export version-2 --journal event-journal",
    "strandline stat version-2 --json",
    "strandline stat corrupt --json",
    "strandline verify bus --json",
    "strandline verify version-1 --json",
    "strandline verify torn --json",
    "strandline verify corrupt --json",
    "strandline doctor torn --json",
    "strandline doctor corrupt --json",
    "strandline salvage corrupt --to salvaged",
    "strandline backup recorded --to copy",
    "strandline restore copy --to restored --until 30",
    "strandline replay bus --after 20",
    "strandline replay bus --after 2",
    "strandline subscriptions bus --json",
    "strandline compact operated --max-size 1MiB --dry-run --json",
    "strandline replay recorded --after 1 --limit 5",
    "strandline verify missing",
    "strandline compact large --max-size 1MiB --dry-run --json",
    "strandline ack operated late 24 --force",
    "strandline subscriptions operated --remove late",
    "strandline exchange run traded --commands 100 --deterministic",
    "strandline replay-check session --json",
    "strandline decode session --journal input",
    "strandline decode session --journal events",
    "strandline sim --bus --seed 1 --smoke",
    "strandline-exchange decode session --journal input",
    "strandline-exchange decode session --journal events",
    "strandline-exchange replay-check session --json",
    "strandline-exchange replay-check session --states 1000",
    "strandline compare session --old strandline-exchange --new strandline-exchange",
    "strandline-exchange tamper session 9",
    "strandline-exchange replay-check session --json",
];

pub(super) fn probe(place: &Place, facts: &mut Facts) {
    for program in ["strandline", "strandline-exchange", "strandline-sim"] {
        note_help(place, program, facts);
    }
    copy(place, "bus", "operated", |_| {});
    copy(place, "recorded", "torn", |bytes| bytes.truncate(bytes.len() - 100));
    copy(place, "recorded", "corrupt", |bytes| bytes[200] ^= 0x55);
    // The subscribers of this bus lose events to a limit of 1 MiB.
    copy(place, "bus", "large", |_| {});
    place.feed(
        "strandline record large --segment-size 64KiB",
        &format!("\"{}\"\n", "x".repeat(30_000)).repeat(50),
    );
    COMMANDS.iter().for_each(|line| note_run(place, line, "", facts));
}

/// Runs a command, with `address` in the place of the word `URL`.
pub(super) fn note_run(place: &Place, line: &str, address: &str, facts: &mut Facts) {
    let output = place.output(&line.replace("URL", address), "{\"n\":1}\n");
    let code = output.status.code().unwrap();
    facts.insert(format!("exit {line}: {code}"));
    let command: Vec<_> = line.split(' ').take(2).collect();
    note_json(&command.join(" "), &String::from_utf8_lossy(&output.stdout), facts);
}

/// Copies a directory, and changes its last file.
fn copy(place: &Place, from: &str, to: &str, change: fn(&mut Vec<u8>)) {
    fs::create_dir(place.path(to)).unwrap();
    let names = files(&place.path(from));
    for name in &names {
        let mut bytes = fs::read(place.path(from).join(name)).unwrap();
        if Some(name) == names.last() {
            change(&mut bytes);
        }
        fs::write(place.path(to).join(name), bytes).unwrap();
    }
}

/// Notes the arguments and flags of a command and of its subcommands.
fn note_help(place: &Place, command: &str, facts: &mut Facts) {
    let (help, mut section, mut subject) = (place.run(&format!("{command} -h")), "", String::new());
    for line in help.lines() {
        let Some(entry) = line.strip_prefix("  ") else {
            section = line;
            if line.starts_with("Usage:") {
                // The usage shows the required flags and arguments. Their order and names may change.
                facts.insert(format!("command {command}: needs {} values", line.matches('<').count()));
            }
            continue;
        };
        let head = entry.trim_start().split("  ").next().unwrap();
        // The main help lists its commands under the headings of their tasks.
        let lists_commands = section == "Commands:" || (command == "strandline" && section != "Options:");
        if lists_commands && head != "help" {
            note_help(place, &format!("{command} {head}"), facts);
        } else if head.starts_with('-') {
            let value = if head.contains('<') { " VALUE" } else { "" };
            for flag in head
                .split([',', ' '])
                .filter(|word| word.starts_with('-') && !["-h", "--help"].contains(word))
            {
                subject = format!("flag {command} {flag}{value}");
                facts.insert(subject.clone());
            }
        } else if section == "Arguments:" {
            subject = format!("argument {command}");
        }
        for (start, kind) in [("[default: ", "default"), ("[possible values: ", "accepts")] {
            let values = line.split_once(start).and_then(|(_, rest)| rest.split_once(']'));
            let values = values.into_iter().flat_map(|(values, _)| values.split(", "));
            facts.extend(values.map(|value| format!("{subject}: {kind} {value}")));
        }
    }
}
