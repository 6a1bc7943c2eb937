//! The core's rules for the runner of a read model.

use pyo3::prelude::*;
use strandline::Position;
use strandline::core::base::Monotonic;
use strandline::core::store;

use crate::failure::{Failure, Kind};

#[pyclass]
#[derive(Default)]
pub struct ModelRun(store::ModelRun);

#[pymethods]
impl ModelRun {
    #[classattr]
    const WAIT_MS: u64 = store::ModelRun::WAIT_MS;

    #[new]
    fn new() -> Self {
        Self::default()
    }

    #[staticmethod]
    fn reader_pause_ms(waited_ms: u64, timeout_ms: u64) -> Option<u64> {
        store::ModelRun::reader_pause_ms(waited_ms, timeout_ms)
    }

    fn note_saved(&mut self, found: &str) -> Result<bool, Failure> {
        Ok(self.0.note_saved(parse(found)?)?)
    }

    fn offers(&mut self, position: &str) -> Result<bool, Failure> {
        Ok(self.0.offers(parse(position)?))
    }

    fn outlasts(&mut self, exception: &str, now_ms: u64) -> bool {
        self.0.outlasts(Kind::cause_of(exception), Monotonic::from_millis(now_ms))
    }

    fn warning(&mut self, error: &str, now_ms: u64) -> Option<String> {
        self.0.warning(error, Monotonic::from_millis(now_ms))
    }
}

fn parse(position: &str) -> Result<Position, Failure> {
    if position.is_empty() {
        return Ok(Position::START);
    }
    position.parse().map_err(|error| Kind::ValueError.with(format!("the result of saved: {error}")))
}
