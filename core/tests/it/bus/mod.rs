//! Tests of the event bus.

mod dropped;
mod harness;
mod history;
mod model;
mod positions;
mod queries;
mod recorded;
mod replay;
mod requests;
mod retention;
mod salvaged;
mod subscriptions;
mod too_many;
mod unnamed;
