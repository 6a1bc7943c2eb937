//! `sim`, `exchange`, `replay-check` and `decode`: commands of other programs, which most users need not
//! compile.

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use clap::Args;

use crate::outcome::{Failure, Outcome, cannot_run};
use crate::platform::{is_executable, run_instead};

#[derive(Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Flags {
    /// Arguments of that program; --help lists them
    #[arg(value_name = "ARGUMENTS", trailing_var_arg = true, allow_hyphen_values = true)]
    _arguments: Vec<OsString>,
}

/// A program that is installed separately.
pub(crate) struct Companion {
    name: &'static str,
    /// The folder of its package in the repository.
    folder: &'static str,
}

pub(crate) const SIM: Companion = Companion { name: "strandline-sim", folder: "sim" };
pub(crate) const EXCHANGE: Companion = Companion { name: "strandline-exchange", folder: "examples/exchange" };

impl Companion {
    /// Runs the program in the place of this one. Returns only if it does not start.
    pub(crate) fn run(&self, command: Option<&str>) -> Result<Outcome, Failure> {
        let Self { name, folder } = self;
        let remedy =
            format!("install it with `cargo install --locked --path {folder}` in a clone of Strandline");
        let Some(program) = self.find() else {
            return Err(cannot_run!(
                "this command needs the program {name}, which is neither beside strandline nor on the PATH; {remedy}"
            ));
        };
        // The parsed arguments would lack a leading `--`.
        let error = run_instead(Command::new(&program).args(command).args(env::args_os().skip(2)));
        Err(cannot_run!("{} does not start: {error}; {remedy}", program.display()))
    }

    /// Prefers the program beside this one, because it is likely to have the same version.
    fn find(&self) -> Option<PathBuf> {
        let file = format!("{}{}", self.name, env::consts::EXE_SUFFIX);
        let beside = env::current_exe().ok().map(|own| own.with_file_name(&file));
        let path = env::var_os("PATH");
        let on_path = path.iter().flat_map(env::split_paths).map(|folder| folder.join(&file));
        beside.into_iter().chain(on_path).find(|program| is_executable(program))
    }
}
