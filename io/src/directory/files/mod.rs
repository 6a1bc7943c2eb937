//! Lists, writes and removes each kind of file that a directory can have.

pub(crate) mod contents;
pub(crate) mod directory;
pub(crate) mod extra_files;
pub(crate) mod listing;
pub(crate) mod manifest;
pub(crate) mod membership;
#[cfg(test)]
mod name_tests;
pub(crate) mod perform;
#[cfg(test)]
mod perform_tests;
pub(crate) mod read_files;
pub(crate) mod side_files;
pub(crate) mod spare;
pub(crate) mod switch;
pub(crate) mod wrong_index;
