//! The lowest layer: the values that all others use.
//!
//! | module | contents |
//! |---|---|
//! | `effect`, `failure` | the disk operations that the core requests, and how they can fail |
//! | `seq`, `time` | the numbers of records, segments and commits, and times |
//! | `config` | the settings and limits of a journal |
//! | `sbe` | the encoding of the records that Strandline stores for itself |
//! | `content` | the data inside a CloudEvent, and the numbers in JSON that a float changes |

pub(crate) mod config;
pub mod content;
pub(crate) mod effect;
pub(crate) mod failure;
pub mod sbe;
pub(crate) mod seq;
pub(crate) mod time;

pub use config::{LABEL_BYTES_MAX, PAYLOAD_BYTES_MAX, RecoveryPolicy, SyncPolicy, Verify};
pub use effect::EffectId;
pub use failure::{IoCause, IoFailure, IoOperation, Shortage};
pub use seq::CommitId;
pub use time::Monotonic;
