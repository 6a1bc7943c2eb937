//! The bodies of the fuzz targets. Each one accepts any bytes, and panics if Strandline breaks a promise.
//!
//! The bodies are ordinary functions, so that a test on stable Rust can run them on the saved inputs in
//! `fuzz/corpus`. `fuzz/README.md` explains how to run them with a fuzzer.

mod access;
mod agreement;
mod answer_frames;
mod checkpoints;
mod content;
mod exchange_messages;
mod forms;
mod frames;
mod http;
mod http_answers;
mod import;
mod journal_bytes;
mod journal_pieces;
mod lines;
mod operations;
mod plain;
mod plain_encode;
mod plain_journal;
mod plain_time;
mod plain_unmarked;
mod records;
mod salvage;
mod side_files;
mod store;
mod subscription_records;
mod watched_disk;
mod words;
mod written_journal;

pub use agreement::{Agreement, CheckSettings, check_agreement};
pub use journal_pieces::Piece;
pub use plain::Owned;
pub use records::SEPARATOR;
pub use watched_disk::WatchedDisk;

/// A fuzz target.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// The name of the target, which is also the name of its source file and of its corpus folder.
    pub name: &'static str,
    /// The body of the target.
    pub run: fn(&[u8]),
}

/// All fuzz targets.
pub const TARGETS: [Target; 18] = [
    Target { name: "access", run: access::run },
    Target { name: "answer_frames", run: answer_frames::run },
    Target { name: "checkpoints", run: checkpoints::run },
    Target { name: "content", run: content::run },
    Target { name: "exchange_messages", run: exchange_messages::run },
    Target { name: "forms", run: forms::run },
    Target { name: "frames", run: frames::run },
    Target { name: "http", run: http::run },
    Target { name: "import", run: import::run },
    Target { name: "journal_bytes", run: journal_bytes::run },
    Target { name: "journal_pieces", run: journal_pieces::run },
    Target { name: "lines", run: lines::run },
    Target { name: "operations", run: operations::run },
    Target { name: "records", run: records::run },
    Target { name: "salvage", run: salvage::run },
    Target { name: "side_files", run: side_files::run },
    Target { name: "store", run: store::run },
    Target { name: "words", run: words::run },
];

/// Runs the target with this name.
///
/// # Panics
/// Panics if Strandline breaks a promise for these bytes, or if the target does not exist.
pub fn run(name: &str, bytes: &[u8]) {
    let target = TARGETS.iter().find(|target| target.name == name);
    (target.expect("unknown fuzz target").run)(bytes);
}
