//! Computes the digest of events on another thread, because SHA-256 takes as long as the rest of a check. The
//! files are still read by one thread, so that the order of the reads does not depend on scheduling.

use std::panic::resume_unwind;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{Builder, JoinHandle};

use strandline_core::Seq;
use strandline_core::session::{Digester, EventDigest, Origin};

/// The size in bytes of the blocks that the thread receives.
const BLOCK_BYTES: usize = 256 * 1024;
/// The number of blocks besides the one that is being filled. It limits the memory.
const BLOCKS: usize = 2;

/// Computes the digest of events in order. It starts a thread once the events fill a block.
#[derive(Default)]
pub(super) struct DigestThread {
    /// The digest of all events before `block`. While there is a worker, its thread has the current digest,
    /// and this one is outdated.
    digest: EventDigest,
    /// Encoded events that are not in the digest yet.
    block: Vec<u8>,
    worker: Option<Worker>,
}

/// The thread that computes the digest. Full blocks go to the thread, and empty ones come back.
struct Worker {
    full: SyncSender<Vec<u8>>,
    empty: Receiver<Vec<u8>>,
    thread: JoinHandle<EventDigest>,
}

impl Digester for DigestThread {
    fn take(&mut self, seq: Seq, event: &[u8]) {
        self.push(&EventDigest::head(seq, event));
        self.push(event);
    }

    fn so_far(&mut self) -> [u8; 32] {
        match self.worker.take().map(Worker::join) {
            Some(Ok(digest)) => self.digest = digest,
            Some(Err(panic)) => resume_unwind(panic),
            None => {}
        }
        self.digest.update_encoded(&self.block);
        self.block.clear();
        self.digest.so_far()
    }
}

impl Drop for DigestThread {
    /// Waits for the thread, so that it does not outlive the check.
    fn drop(&mut self) {
        drop(self.worker.take().map(Worker::join));
    }
}

impl DigestThread {
    /// Continues the digest of all events before `origin`.
    pub(super) fn after<E>(origin: &Origin<E>) -> Self {
        let mut digest = Self::default();
        if let Some((_, position)) = &origin.restored {
            digest.digest = position.digest.clone();
        }
        digest
    }

    fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(BLOCK_BYTES - self.block.len()));
            self.block.extend_from_slice(now);
            if self.block.len() == BLOCK_BYTES {
                self.hand_over();
            }
            bytes = later;
        }
    }

    fn hand_over(&mut self) {
        if self.worker.is_none() {
            self.worker = Worker::start(self.digest.clone());
        }
        if let Some(worker) = &self.worker {
            self.block = worker.exchange(std::mem::take(&mut self.block));
        } else {
            // The thread could not be started.
            self.digest.update_encoded(&self.block);
            self.block.clear();
        }
    }
}

impl Worker {
    fn start(mut digest: EventDigest) -> Option<Self> {
        let (full, blocks) = sync_channel::<Vec<u8>>(BLOCKS);
        let (done, empty) = sync_channel(BLOCKS);
        for _ in 0..BLOCKS {
            done.send(Vec::with_capacity(BLOCK_BYTES)).ok()?;
        }
        let digests = move || {
            for mut block in blocks {
                digest.update_encoded(&block);
                block.clear();
                // Ignore a failure: at the end of the check, nobody receives the empty blocks.
                let _ = done.send(block);
            }
            digest
        };
        let thread = Builder::new().name("strandline-digest".into()).spawn(digests).ok()?;
        Some(Self { full, empty, thread })
    }

    /// Exchanges a full block for an empty one. If the thread has panicked, [`join`](Self::join) reports
    /// that.
    fn exchange(&self, full: Vec<u8>) -> Vec<u8> {
        if self.full.send(full).is_err() {
            return Vec::new();
        }
        self.empty.recv().unwrap_or_default()
    }

    fn join(self) -> std::thread::Result<EventDigest> {
        let Self { full, empty, thread } = self;
        drop((full, empty));
        thread.join()
    }
}
