//! `strandline._native`, the private half of the Python package. `strandline/_native.pyi` has its types.

mod answer;
mod binding;
mod calls;
mod checks;
mod client_state;
mod envelope;
mod events;
mod exchange;
mod failure;
mod group;
mod journals;
mod matcher;
mod model;
mod named;
mod notices;
mod once;
mod pages;
mod progress;
mod reader;
mod receipts;
mod request;
mod response;
mod rows;
#[cfg(unix)]
mod server;
mod stored;

#[pyo3::pymodule]
mod _native {
    use std::path::PathBuf;
    use std::sync::Arc;

    use pyo3::prelude::*;
    use strandline::Directory;
    use strandline::core::remote;
    use strandline::core::store::named;
    use strandline::disk::StdDisk;

    use crate::answer::OwnerAnswer;
    use crate::calls::Calls;
    use crate::failure::{Failure, Kind};
    use crate::journals::{Settings, verify_of};

    #[pymodule_export]
    use crate::{
        answer::decode,
        binding::check_store_id,
        checks::{check_size, drafts_of, event_size, fill_event, text, texts},
        client_state::{ClientState, Outage, parse_addresses},
        envelope::{pack, unpack},
        events::{Copies, check_unforged, rounded_numbers},
        exchange::Exchange,
        group::GroupRules,
        matcher::{Interests, Matcher},
        model::ModelRun,
        named::{FollowerSettings, FollowerTask},
        once::RequestId,
        progress::{DecisionProgress, Seen},
        reader::{Ends, Reader},
        receipts::{clock_offset, is_stored},
        request::Request,
        response::usual_response,
        rows::Rows,
        stored::{Field, content, content_in},
    };

    #[pymodule_init]
    fn add_constants(module: &Bound<'_, PyModule>) -> PyResult<()> {
        module.add("BOOKKEEPING_TYPES", named::BOOKKEEPING_TYPES)?;
        module.add("BYTES_MAX", crate::checks::BYTES_MAX)?;
        module.add("CLOSING_MS", named::CLOSING_MS)?;
        module.add("FOLLOW_WAIT_MS", remote::FOLLOW_WAIT_MS)?;
        module.add("IDLE_MS", remote::IDLE_MS)?;
        module.add("PATIENCE_MS", named::PATIENCE_MS)?;
        module.add("PROBE_MS", remote::PROBE_MS)?;
        module.add("RACE_MS", remote::RACE_MS)?;
        module.add("USER_AGENT", remote::USER_AGENT)
    }

    /// Whether a retry can help after the exception with this name.
    #[pyfunction]
    fn is_transient(exception: &str) -> bool {
        Kind::cause_of(exception).is_transient()
    }

    /// Returns the address that a path is, without its credentials.
    #[pyfunction]
    fn address_in(path: PathBuf) -> Option<String> {
        strandline::tools::address_in(&path)
    }

    /// Returns the address of the `strandline serve` that has a directory open.
    #[pyfunction]
    fn served_at(path: PathBuf) -> Option<String> {
        strandline::tools::served_at(&path)
    }

    /// Creates a missing directory so that it survives a power loss.
    #[pyfunction]
    fn create(py: Python<'_>, path: PathBuf) -> PyResult<()> {
        py.detach(|| strandline::tools::check_new_directory(&path)).map_err(Failure::from)?;
        Ok(py.detach(|| StdDisk::create(&path).map(drop))?)
    }

    /// A directory whose lock this process holds.
    #[pyclass(frozen)]
    struct Owner {
        calls: Arc<Calls>,
        path: PathBuf,
        #[cfg(unix)]
        server: std::sync::Mutex<Option<crate::server::Server>>,
    }

    #[pymethods]
    impl Owner {
        #[new]
        fn new(
            py: Python<'_>,
            path: PathBuf,
            verify: &str,
            index_cache_bytes: Option<usize>,
        ) -> Result<Self, Failure> {
            let settings = Settings { verify: verify_of(verify), index_cache_bytes };
            let directory = py.detach(|| Directory::open(&path))?;
            Ok(Self {
                calls: Arc::new(Calls::new(directory, settings)),
                path,
                #[cfg(unix)]
                server: Default::default(),
            })
        }

        #[cfg(unix)]
        fn serve(&self, py: Python<'_>, socket: PathBuf, greeting: Vec<u8>) -> std::io::Result<()> {
            let calls = Arc::clone(&self.calls);
            let server = py.detach(|| crate::server::Server::start(calls, socket, greeting))?;
            *crate::journals::locked(&self.server) = Some(server);
            Ok(())
        }

        fn call(&self, py: Python<'_>, request: &Request) -> PyResult<OwnerAnswer> {
            self.log_corruption(py)?;
            Ok(py.detach(|| self.calls.call(request, |_| {}))?)
        }

        /// Answers the calls that have begun, and releases the lock.
        fn close(&self, py: Python<'_>) -> PyResult<()> {
            py.detach(|| {
                // The socket must be gone before the next owner can create its own.
                let _lock = self.calls.close();
                #[cfg(unix)]
                if let Some(server) = crate::journals::locked(&self.server).take() {
                    server.stop();
                }
            });
            self.log_corruption(py)
        }
    }

    impl Owner {
        /// Only a thread of Python can log, so a finding of the scrubber waits for the next call.
        fn log_corruption(&self, py: Python<'_>) -> PyResult<()> {
            for journal in self.calls.journals.take_corrupt() {
                let message = "%s: the journal %s is corrupt; run `strandline doctor` on this directory";
                let arguments = (message, self.path.display().to_string(), journal);
                let logger = py.import("logging")?.call_method1("getLogger", ("strandline",))?;
                logger.call_method1("error", arguments)?;
            }
            Ok(())
        }
    }
}
