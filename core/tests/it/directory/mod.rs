//! Tests of the decisions about a whole directory.

mod faults;
mod limits;
mod manifest_state;
mod notation;
mod opening;
mod parts;
mod reading;
mod survey;
