//! Checks that a directory has the expected store. The rules are those of Rust.

use std::path::PathBuf;

use pyo3::prelude::*;
use strandline::core::JournalName;
use strandline::core::remote::{check_store, parse_store_id};
use strandline::core::storage::HistoryId;
use strandline::tools::{open_to_read, store_id_of};

use crate::failure::{Failure, Kind};

/// Checks that a directory has the expected store, without creating or changing it.
#[pyfunction]
pub fn check_store_id(path: PathBuf, name: &str, store_id: &str) -> Result<(), Failure> {
    let expected = parse(store_id)?;
    let name = JournalName::parse(name).map_err(|error| Kind::ValueError.with(format!("name: {error}")))?;
    let found = open_to_read(&path).ok().and_then(|disk| store_id_of(&*disk, &name));
    check_store(expected, found).map_err(|refusal| Kind::Refused.with(refusal.at(&path.display()).message))
}

pub fn parse(store_id: &str) -> Result<HistoryId, Failure> {
    parse_store_id(store_id).map_err(|error| Kind::ValueError.with(format!("store_id: {error}")))
}
