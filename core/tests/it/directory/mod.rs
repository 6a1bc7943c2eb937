//! Tests of the decisions about a whole directory.

mod faults;
mod keeper;
mod limits;
mod notation;
mod opening;
mod parts;
mod reading;
mod survey;
