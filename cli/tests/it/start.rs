//! Types the commands of a guide into one shell, and compares their output with the page.

use strandline_testkit::{ReservedPort, page};

use crate::shell::{ADDRESS, Shell, steps};

#[test]
fn the_commands_of_the_first_page_print_what_it_shows() {
    let (directory, port) = (tempfile::tempdir().unwrap(), ReservedPort::take());
    let page = page("docs/start.md").replace(ADDRESS, &port.to_string());
    let steps = steps(&page);
    for part in ["record", "kill -9", "verify", &format!("--listen {port}"), "sub ", "backup"] {
        assert!(steps.iter().any(|(command, _)| command.contains(part)), "no command has `{part}`");
    }
    let mut shell = Shell::start(directory.path());
    for (command, shown) in &steps {
        shell.run(command, shown);
    }
    // The page leaves no program running.
    shell.run("jobs -r", &[]);
}

#[test]
fn the_commands_of_the_operations_guide_print_what_it_shows() {
    let (directory, page) = (tempfile::tempdir().unwrap(), page("docs/operations.md"));
    let steps = steps(&page);
    assert!(steps.iter().any(|(command, _)| command.contains("--until")), "no command has `--until`");
    let mut shell = Shell::start(directory.path());
    for (command, shown) in &steps {
        shell.run(command, shown);
    }
}
