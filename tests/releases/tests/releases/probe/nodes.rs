//! The exit codes of commands on the directory of a stopped node.

use super::Facts;
use super::commands::note_run;
use crate::place::Place;

const COMMANDS: &[&str] = &[
    "strandline backup node-0 --to node-backup",
    "strandline cluster leave node-0",
    "strandline cluster leave store",
];

pub(super) fn probe(place: &Place, facts: &mut Facts) {
    COMMANDS.iter().for_each(|line| note_run(place, line, "", facts));
}
