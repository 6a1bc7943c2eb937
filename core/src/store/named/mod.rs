//! Named followers: programs of which one instance handles the matches of a query, while the others stand by.
//!
//! **The newest checkpoint of a name says who works, and how far the work has come.** A checkpoint is an ordinary event.
//! It is appended only if the name has no other checkpoint since its writer's read. So a store needs no knowledge of
//! followers, and no takeover depends on the clocks of two machines.
//!
//! Each task is one async function over a [`Store`] or a [`Host`]. Rust, Python, the command line and the simulator
//! differ only in how they perform its reads, appends and waits.
//!
//! | task | function |
//! |---|---|
//! | claim a name, work, and release it | [`run`], [`run_parallel`] |
//! | wait until a name has caught up | [`wait_caught_up`] |
//! | show all names | [`list`] |
//! | change a name | [`move_name`], [`retire`] |
//! | keep names usable across a trim | [`TrimPlan`] |

mod checkpoint;
mod deadline;
mod delay;
mod instance;
mod lock;
mod look;
mod names;
mod parallel;
mod progress;
mod query_text;
mod results;
mod retry;
mod retrying_host;
mod settings;
mod status;
mod steer;
mod store;
#[cfg(test)]
mod tests;
mod trim;
mod watch;
mod window;
mod work;

pub(crate) use checkpoint::is_work;
pub use checkpoint::{Checkpoint, Landmark, Malformed, Name, State, is_bookkeeping};
pub use deadline::{CLOSING_MS, Deadline};
pub use delay::{Delay, Sighting};
pub use instance::{run, run_parallel};
pub use lock::LockId;
pub use names::{NameList, Names};
pub use settings::{PATIENCE_MS, Settings};
pub use status::{PENDING_MAX, Pending, Status, list};
pub use steer::{Steered, move_name, retire};
pub use store::{
    Handled, Handler, HandlerError, Host, Last, Matches, Notice, ParallelHandler, Program, Search, Store,
};
pub use trim::{Stranded, TrimPlan};
pub use watch::wait_caught_up;

pub use crate::storage::bookkeeping::{BOOKKEEPING_TYPES, CHECKPOINT_TYPE, NAMES_TYPE};
