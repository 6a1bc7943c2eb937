//! The core's rules for the decisions that share an append. `strandline/_group.py` performs their steps.

use std::sync::Mutex;

use pyo3::IntoPyObjectExt as _;
use pyo3::prelude::*;
use pyo3::types::PyRange;
use strandline::Seq;
use strandline::core::remote::{Group, GroupEnd, MemberOutcome, Proposal, Share};

use crate::failure::Kind;
use crate::journals::locked;

#[pyclass(frozen)]
pub struct GroupRules(Mutex<Members>);

struct Members {
    group: Group,
    shares: Vec<Share>,
}

#[pymethods]
impl GroupRules {
    #[classattr]
    const MEMBERS_MAX: usize = Group::MEMBERS_MAX;

    #[new]
    const fn new(is_shared: bool) -> Self {
        Self(Mutex::new(Members { group: Group::new(is_shared), shares: Vec::new() }))
    }

    fn is_open(&self) -> bool {
        locked(&self.0).group.is_open()
    }

    fn has_room(&self, bytes: usize) -> bool {
        locked(&self.0).group.has_room(bytes)
    }

    fn is_final(&self, is_fresh: bool) -> bool {
        locked(&self.0).group.is_final(is_fresh)
    }

    fn close(&self) {
        locked(&self.0).group.close();
    }

    /// Returns the index of the new member, or the outcome of a call that does not become one.
    fn join(
        &self,
        py: Python<'_>,
        basis: usize,
        events: usize,
        bytes: usize,
        is_fresh: bool,
    ) -> PyResult<Py<PyAny>> {
        let mut members = locked(&self.0);
        let index = members.shares.len();
        let joined = members.group.join(Proposal { basis, events, bytes, is_fresh });
        members.shares.extend(joined.as_ref().ok());
        drop(members);
        match joined {
            Ok(_) => index.into_py_any(py),
            Err(outcome) => object_of(py, outcome),
        }
    }

    /// `end` is the number of the first stored event, `"current"`, or the name of an exception.
    fn outcome(&self, member: usize, end: &Bound<'_, PyAny>) -> PyResult<Py<PyAny>> {
        let py = end.py();
        let end = match end.extract::<u64>() {
            Ok(first) => GroupEnd::Stored(Seq::new(first)),
            Err(_) => match end.extract::<&str>()? {
                "current" => GroupEnd::Current,
                "Unconfirmed" => GroupEnd::of_failure(None),
                exception => GroupEnd::of_failure(Some(Kind::cause_of(exception))),
            },
        };
        let members = locked(&self.0);
        let outcome = members.group.outcome(members.shares[member], end);
        drop(members);
        object_of(py, outcome)
    }
}

/// Returns the numbers of a call whose answer counts, and otherwise a word.
fn object_of(py: Python<'_>, outcome: MemberOutcome) -> PyResult<Py<PyAny>> {
    match outcome {
        MemberOutcome::Stored(numbers) => {
            py.get_type::<PyRange>().call1((numbers.start.get(), numbers.end.get()))?.into_py_any(py)
        }
        MemberOutcome::Confirmed => PyRange::new(py, 0, 0)?.into_py_any(py),
        MemberOutcome::Again => "again".into_py_any(py),
        MemberOutcome::Alone => "alone".into_py_any(py),
        MemberOutcome::Failed => "failed".into_py_any(py),
    }
}
