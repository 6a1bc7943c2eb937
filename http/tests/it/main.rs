//! Tests the bus over HTTP, from the perspective of its clients.
#![allow(clippy::unwrap_used, reason = "a test fails at the first error")]

mod atomic; // Atomic batches and conditions.
mod fetching; // Pages of past events.
mod fetching_last; // Pages of the newest events.
mod followers; // Named followers in the metrics and in a trim.
mod following; // Streams of events, and the client that reads them.
mod forms; // Rare forms of events, and encodings of bodies.
mod guarding; // Access control and connection limits.
mod loading; // Loading an entity, and its condition.
mod memory; // The memory that requests take.
mod observing; // Readiness, failures of the journal, and metrics.
mod operating; // Requests of operators.
mod origins; // Origins of pages, and the headers of proxies.
mod positions;
mod publishing; // Publishing events.
mod reconnecting;
mod restoring; // Subscribers of a bus that was restored from a backup.
mod revoking; // Tokens that change while the server runs.
mod server; // Helpers: a server for each test, and a plain client.
mod store; // The route of a store, and its client.
mod stream_thread; // The thread that writes to streams.
mod tags; // Tags and queries.
mod wrapping; // Backends of other programs.
