//! The groups of commands in `--help`, and an example of each command for its help and its manual page.

use std::io::{self, Write as _};

use clap::{Command, CommandFactory as _};
use strandline::tools::controls_terminal;

use crate::Cli;
use crate::output::terminal::printable;

/// The commands for one task.
struct Group {
    heading: &'static str,
    /// The name of each command, and its example.
    commands: &'static [(&'static str, &'static str)],
}

const GROUPS: [Group; 7] = [
    Group {
        heading: "Store and read events",
        commands: &[
            ("record", "strandline record ./orders --type order < orders.jsonl"),
            ("import", "strandline import ./orders --type-field kind --time-field ts old-log.jsonl.gz"),
            ("export", "strandline export ./orders > orders.jsonl"),
            ("cat", "strandline cat ./orders --since 1h --type order"),
            ("tail", "strandline tail ./orders --follow"),
        ],
    },
    Group {
        heading: "Serve and deliver events",
        commands: &[
            ("serve", "strandline serve ./bus --listen 127.0.0.1:7878"),
            ("pub", "strandline pub http://127.0.0.1:7878 --type order < orders.jsonl"),
            ("sub", "strandline sub http://127.0.0.1:7878 --durable billing"),
            ("replay", "strandline replay ./bus --after 4782"),
            ("relay", "strandline relay ./bus --to nats://10.0.0.1:4222 --stream orders"),
        ],
    },
    Group {
        heading: "Manage a store or a bus",
        commands: &[
            ("stat", "strandline stat ./orders"),
            ("followers", "strandline followers ./store --move mailer --through 4810"),
            ("subscriptions", "strandline subscriptions ./bus"),
            ("ack", "strandline ack ./bus billing 4810"),
            ("compact", "strandline compact ./bus --max-size 20MiB --dry-run"),
            ("erase", "strandline erase ./store --tag guest:7 --type guest.registered --dry-run"),
            ("cluster", "strandline cluster status orders --servers nats://10.0.0.1:4222"),
        ],
    },
    Group {
        heading: "Back up, check and repair",
        commands: &[
            ("backup", "strandline backup ./orders --to /mnt/backup/orders"),
            ("restore", "strandline restore /mnt/backup/orders --to ./orders --until 2026-12-31T12:00:00Z"),
            ("verify", "strandline verify ./orders"),
            ("doctor", "strandline doctor ./orders"),
            ("salvage", "strandline salvage ./orders --to ./orders.new"),
            ("accept-loss", "strandline accept-loss ./orders"),
        ],
    },
    Group {
        heading: "Test",
        commands: &[
            ("demo", "strandline demo"),
            ("sim", "strandline sim --seed 7 --smoke"),
            ("compare", "strandline compare ./session --old ./v1 --new ./v2"),
        ],
    },
    Group {
        heading: "Set up a shell",
        commands: &[
            (
                "completions",
                "strandline completions bash > ~/.local/share/bash-completion/completions/strandline",
            ),
            ("man", "strandline man ~/.local/share/man/man1"),
        ],
    },
    Group {
        heading: "Run the sample exchange",
        commands: &[
            ("exchange", "strandline exchange run ./session --commands 1000"),
            ("replay-check", "strandline replay-check ./session"),
            ("decode", "strandline decode ./session --journal events"),
        ],
    },
];

/// Returns the definition of all commands with their examples.
pub(crate) fn command() -> Command {
    let mut cli = Cli::command();
    let commands = GROUPS.iter().flat_map(|group| group.commands);
    for (order, (name, example)) in commands.enumerate() {
        let example = format!("Example:\n  {example}");
        cli = cli.mut_subcommand(name, |command| command.display_order(order).after_help(example));
    }
    let template = grouped_template(&cli);
    cli.help_template(template)
}

/// Returns the layout of the main help. clap itself can list commands only under one heading.
fn grouped_template(cli: &Command) -> String {
    let header = cli.get_styles().get_header();
    let literal = cli.get_styles().get_literal();
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for group in &GROUPS {
        template += &format!("\n{header}{}:{header:#}\n", group.heading);
        for (name, _) in group.commands {
            let about = cli.find_subcommand(name).and_then(Command::get_about);
            let about = about.expect("each command has a description");
            template += &format!("  {literal}{name:<13}{literal:#}  {about}\n");
        }
    }
    template + &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}")
}

/// Prints an error of the arguments or the help, and ends the process. An error can quote an argument.
pub(crate) fn exit(error: &clap::Error) -> ! {
    let is_plain = |argument: std::ffi::OsString| !argument.to_string_lossy().contains(controls_terminal);
    if !error.use_stderr() || std::env::args_os().all(is_plain) {
        error.exit()
    }
    for line in error.to_string().lines() {
        let _ = writeln!(io::stderr(), "{}", printable(line));
    }
    std::process::exit(error.exit_code())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_an_example_that_can_be_parsed() {
        let command = command();
        for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
            let name = subcommand.get_name();
            let example = GROUPS.iter().flat_map(|group| group.commands).find(|(of, _)| *of == name);
            let Some((_, example)) = example else { panic!("`{name}` has no example") };
            let words = example.split(' ').take_while(|word| !matches!(*word, "<" | ">"));
            let parsed = command.clone().try_get_matches_from(words);
            assert_eq!(parsed.unwrap().subcommand_name(), Some(name));
        }
    }

    #[test]
    fn the_help_lists_each_command_once_under_its_task_and_the_samples_last() {
        let help = command().render_help().to_string();
        let entries = help.lines().filter_map(|line| line.strip_prefix("  "));
        let names = entries.map(|entry| entry.split(' ').next().unwrap());
        let mut listed: Vec<_> = names.filter(|name| !name.starts_with('-')).collect();
        assert!(listed.ends_with(&["exchange", "replay-check", "decode"]), "{help}");
        assert!(help.contains("\n\nBack up, check and repair:\n  backup "), "{help}");

        let command = command();
        let visible = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
        let mut defined: Vec<_> = visible.map(Command::get_name).collect();
        defined.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, defined);
    }
}
