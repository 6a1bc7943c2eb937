//! Refuses the address of a server in the place of a directory.

use std::path::{Path, PathBuf};

use clap::ArgMatches;
use strandline::DirectoryError;
use strandline::tools::address_in;

use crate::outcome::Failure;

/// The ids of the arguments that can name a directory.
const DIRECTORIES: [&str; 5] = ["directory", "path", "backup", "to", "keep"];

/// Checks the arguments of a command before it runs. The library refuses an address too, but a command may first
/// report a missing file, or quote the path with its credentials. So would an error of the argument parser.
pub(crate) fn refuse_addresses(arguments: &ArgMatches) -> Result<(), Failure> {
    for id in DIRECTORIES {
        if let Ok(Some(path)) = arguments.try_get_one::<PathBuf>(id) {
            refuse_address(path)?;
        }
    }
    Ok(())
}

pub(crate) fn refuse_address(path: &Path) -> Result<(), Failure> {
    match address_in(path) {
        Some(address) => Err(DirectoryError::Address { address }.into()),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use clap::builder::ValueParser;

    use super::*;

    #[test]
    fn every_path_of_every_command_is_checked_unless_it_names_a_file() {
        for command in crate::help::command().get_subcommands() {
            for argument in command.get_arguments() {
                let id = argument.get_id().as_str();
                let is_path = argument.get_value_parser().type_id() == ValueParser::path_buf().type_id();
                let is_file =
                    id == "unix" || argument.get_value_names().is_some_and(|names| names == ["FILE"]);
                assert!(!is_path || is_file || DIRECTORIES.contains(&id), "{}: {id}", command.get_name());
            }
        }
    }
}
