//! Keeps a handle on its store. The rules are those of the Rust client.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use pyo3::prelude::*;
use strandline::core::remote::{self, check_store, parse_store_id};
use strandline::core::{HistoryId, JournalName};
use strandline::open_to_read;
use strandline::tools::{read_membership, store_id_of};

use crate::failure::{Failure, Kind};
use crate::journals::locked;

/// What a handle knows about the store of its servers. Only a holder of the GIL takes the lock, so a fork finds it free.
#[pyclass(frozen)]
pub struct Binding(pub Arc<Mutex<remote::Binding>>);

#[pymethods]
impl Binding {
    #[new]
    fn new(addresses: usize, store_id: Option<&str>) -> Result<Self, Failure> {
        let mut binding = remote::Binding::new(addresses);
        if let Some(text) = store_id {
            binding.expect(parse(text)?).map_err(|refusal| Kind::Refused.with(refusal.message))?;
        }
        Ok(Self(Arc::new(Mutex::new(binding))))
    }

    /// A number that tells the current server or log from all others. `None` before the first answer.
    #[getter]
    fn run(&self) -> Option<u64> {
        locked(&self.0).current().map(|identity| identity.run)
    }
}

/// Checks that a directory has the expected store, without creating or changing it.
#[pyfunction]
pub fn check_store_id(path: PathBuf, name: &str, store_id: &str) -> Result<(), Failure> {
    let expected = parse(store_id)?;
    let name = JournalName::parse(name).map_err(|error| Kind::ValueError.with(format!("name: {error}")))?;
    let found = open_to_read(&path).ok().and_then(|disk| store_id_of(&*disk, &name));
    check_store(expected, found).map_err(|refusal| Kind::Refused.with(refusal.at(&path.display()).message))
}

/// Returns the warning for a directory that can be written without its cluster.
#[pyfunction]
pub fn lone_warning(path: PathBuf) -> Option<String> {
    let disk = strandline::StdDisk::open(path).ok()?;
    read_membership(&disk).ok()??.lone_warning()
}

fn parse(store_id: &str) -> Result<HistoryId, Failure> {
    parse_store_id(store_id).map_err(|error| Kind::ValueError.with(format!("store_id: {error}")))
}
