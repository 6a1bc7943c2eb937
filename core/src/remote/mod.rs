//! The decisions of a store on a server, and of its clients.

mod call;

pub use call::CallId;
