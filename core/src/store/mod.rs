//! The request of a store, and its answer.

mod cursor;
pub mod erase;
mod failure;
pub mod feed;
mod id;
mod look_up;
mod message;
pub mod named;
mod source;

pub use cursor::{KnownCursors, is_cursor};
pub use failure::{Cause, Failure, Sender};
pub use id::StoreId;
pub use look_up::{LookedUp, Place, look_up};
pub use message::{
    After, Append, EventPositions, InvalidRequest, Page, Read, Request, StoreAnswer, check_own_tags,
};
pub use source::{Source, Stop};
