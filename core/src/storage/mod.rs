//! One journal.

pub(crate) mod condition;
pub(crate) mod cursor;
pub mod decide;
pub(crate) mod files;
pub(crate) mod filter;
pub(crate) mod framing;
pub(crate) mod history;
pub(crate) mod index;
pub(crate) mod journal;
pub mod manifest;
pub(crate) mod published;
pub(crate) mod query;
pub mod receipt;
pub(crate) mod recovery;
pub(crate) mod selection;
pub mod side;
