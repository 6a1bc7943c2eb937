//! `completions` and `man`: files that a shell and `man` read.

use std::io;
use std::path::PathBuf;

use clap::{Args, Command};
use clap_complete::Shell;

use crate::help::command;
use crate::outcome::{Failure, Outcome};

/// Print the completions of a shell.
#[derive(Args)]
pub(crate) struct CompletionsFlags {
    /// Name of the shell
    shell: Shell,
}

/// Write a manual page for each command.
#[derive(Args)]
pub(crate) struct ManFlags {
    /// Directory of the pages; created if it is missing
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

pub(crate) fn completions(flags: &CompletionsFlags) -> Result<Outcome, Failure> {
    // The generator would also offer the hidden commands, which only `demo` can use.
    let all = command();
    let mut text = Vec::new();
    let mut shown = Command::new("strandline")
        .version(env!("CARGO_PKG_VERSION"))
        .subcommands(all.get_subcommands().filter(|command| !command.is_hide_set()).cloned());
    clap_complete::generate(flags.shell, &mut shown, "strandline", &mut text);
    io::Write::write_all(&mut io::stdout(), &text)?;
    Ok(Outcome::Sound)
}

pub(crate) fn man(flags: &ManFlags) -> Result<Outcome, Failure> {
    let failed = |error| Failure::cannot_run(error).at(&flags.directory);
    std::fs::create_dir_all(&flags.directory).map_err(failed)?;
    clap_mangen::generate_to(command(), &flags.directory).map_err(failed)?;
    Ok(Outcome::Sound)
}
