//! Starts and ends the threads of the library.

pub(crate) mod fork;
pub(crate) mod shifts;
pub(crate) mod standby;
pub(crate) mod workers;
