//! An open journal, and all that can happen to it during a search.

use std::sync::Arc;

use bytes::Bytes;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use strandline::tools::{
    Opened, Unshared, adopt_side_files, load_tier, open_journal, serve_index, store_index, store_last_index,
    store_summary,
};
use strandline_core::base::IoFailure;
use strandline_core::directory::Intent;
use strandline_core::storage::side::{EventCache, IndexNeed};
use strandline_core::storage::{EventDraft, Filter, OwnedDraft, Query};
use strandline_core::{Config, EventFraming, JournalName, ReadRequest, Seq, Timestamp, View};

use super::corruption::Corrupter;
use super::scan::FullScan;
use crate::decisions::machine::JOURNAL;
use crate::decisions::pick;
use crate::disk::SimDisk;

/// So few events fit that the cache often refuses some, and starts again.
const CACHE_BYTES: usize = 2_000;

pub(super) struct Writer {
    disk: SimDisk,
    config: Config,
    pub(super) opened: Opened<EventFraming>,
    pub(super) random: ChaCha8Rng,
    pub(super) corrupter: Corrupter,
    pub(super) cache: EventCache,
    /// `None` after an append.
    scan: Option<FullScan>,
    /// Whether anything happens during a search.
    pub(super) is_disturbed: bool,
    pub(super) reads: u64,
    pub(super) rebuilds: u64,
}

pub(in crate::decisions) fn open(disk: &SimDisk, config: &Config) -> Opened<EventFraming> {
    let name = JournalName::parse(JOURNAL).expect("the name is valid");
    open_journal(&(Arc::new(disk.clone()) as _), &name, config.clone(), Intent::of_session())
        .unwrap_or_else(|error| panic!("F3: {error}"))
}

impl Writer {
    pub(super) fn open(disk: &SimDisk, config: &Config, seed: u64, corrupter: Corrupter) -> Self {
        let scan = FullScan::of(disk, config);
        let opened = open(disk, config);
        let view = opened.core.view();
        assert!(view.first() == scan.view().first(), "F7: the journal has another start");
        assert!(view.durable_end() == scan.view().durable_end(), "F7: the journal has another end");
        for seq in (view.first().get()..view.durable_end().get()).map(Seq::new) {
            assert!(
                view.batch_start(seq) == scan.view().batch_start(seq),
                "F7: event {seq} has another batch"
            );
        }
        let mut cache = EventCache::default();
        cache.set_bytes_max(CACHE_BYTES);
        Self {
            disk: disk.clone(),
            config: config.clone(),
            opened,
            random: ChaCha8Rng::seed_from_u64(seed),
            corrupter,
            cache,
            scan: Some(scan),
            is_disturbed: true,
            reads: 0,
            rebuilds: 0,
        }
    }

    pub(super) const fn view(&self) -> &View<EventFraming> {
        self.opened.core.view()
    }

    pub(super) fn scan(&mut self) -> &FullScan {
        self.scan.get_or_insert_with(|| FullScan::of(&self.disk, &self.config))
    }

    pub(super) const fn unshared(&mut self) -> Unshared<'_> {
        Unshared::new(&self.opened.performer, &mut self.opened.core)
    }

    pub(super) fn adopt_side_files(&mut self) {
        adopt_side_files(&mut self.opened, 0);
    }

    pub(super) fn store_index(&mut self) {
        store_index(&self.unshared(), 0);
    }

    /// Writes the summaries that are due. With few parts, a short journal has all levels.
    pub(super) fn store_summaries(&mut self) {
        let parts = if self.config.tail_bytes_max == 0 { 2 } else { 3 };
        while store_summary(&self.unshared(), parts) {}
    }

    pub(super) fn store_last_index(&mut self) {
        store_last_index(&self.unshared(), 0);
    }

    pub(super) fn close(&mut self) {
        self.opened.close().expect("the disk works");
    }

    pub(super) fn append_some(&mut self) {
        let batches = pick(&mut self.random, &[0, 1, 3, 12]);
        let contents = self.random.random();
        self.append(batches, contents);
    }

    /// Appends atomic batches. The seed `contents` changes no length.
    pub(super) fn append(&mut self, batches: usize, contents: u64) {
        let mut contents = ChaCha8Rng::seed_from_u64(contents);
        let has_tags = self.random.random_ratio(5, 6);
        for _ in 0..batches {
            let time = Timestamp::from_millis(contents.random_range(0..1 << 40));
            let accepted = if self.random.random_ratio(1, 300) {
                self.opened.core.append(time, EventDraft::lost())
            } else {
                let len = pick(&mut self.random, &[1, 1, 1, 2, 5]);
                let drafts: Vec<_> = (0..len).map(|_| draft(&mut contents, has_tags)).collect();
                self.opened.core.append_atomic(time, drafts.iter().map(OwnedDraft::as_draft))
            };
            accepted.expect("the journal has room");
        }
        self.opened.drain().expect("the disk works");
        self.scan = None;
    }

    /// Does the work of another thread, or corrupts a file.
    pub(super) fn disturb(&mut self) {
        if !self.is_disturbed {
            return;
        }
        match self.random.random_range(0..20) {
            0 => {
                let first = self.random.random_range(0..=self.view().durable_end().get() / 2);
                self.opened.core.trim_to(Seq::new(first));
                self.opened.drain().expect("the disk works");
            }
            1..5 => {
                self.append_some();
                self.store_index();
            }
            9..11 => self.store_summaries(),
            5..9 => self.corrupter.corrupt(&self.disk, &mut self.random),
            _ => self.load_tiers(),
        }
    }

    fn load_tiers(&mut self) {
        let some = self.random.random_range(0..3_000);
        let bytes_max = pick(&mut self.random, &[0, some, some, usize::MAX]);
        for _ in 0..self.random.random_range(1..8) {
            let loaded = load_tier(&self.unshared(), bytes_max);
            if let Err(need) = loaded {
                self.serve(need);
            }
        }
    }

    /// Does what the search of an index file needs.
    pub(super) fn serve(&mut self, need: IndexNeed) -> Bytes {
        let mut used_summary = None;
        match need {
            IndexNeed::Read(_) | IndexNeed::ReadSummary(_) => self.reads += 1,
            IndexNeed::Rebuild(file) if self.opened.core.rebuilder(file).is_some() => {
                assert!(self.corrupter.is_active, "F8: a sound index file is rebuilt");
                self.rebuilds += 1;
            }
            IndexNeed::DiscardSummary(bad) => used_summary = self.view().summary_file(bad.id),
            IndexNeed::Rebuild(_) | IndexNeed::Time(_) => {}
        }
        let answer = serve_index(&self.unshared(), need).unwrap_or_else(|error| panic!("F6: {error}"));
        if used_summary.is_some_and(|used| self.view().summary_file(used.id).is_none()) {
            assert!(self.corrupter.is_active, "F8: a sound summary is discarded");
            self.rebuilds += 1;
        }
        answer
    }

    pub(super) fn read(&self, request: ReadRequest) -> Result<Bytes, IoFailure> {
        let mut bytes = vec![0; request.len];
        let len = self.opened.performer.read(request, &mut bytes)?;
        bytes.truncate(len);
        Ok(bytes.into())
    }
}

fn draft(random: &mut ChaCha8Rng, has_tags: bool) -> OwnedDraft {
    let draft = OwnedDraft::new(event_type(random), source(random), "");
    if has_tags { draft.tag("all").tag(common_tag(random)).tag(&rare_tag(random)) } else { draft }
}

pub(super) fn query(random: &mut ChaCha8Rng) -> Query {
    match random.random_range(0..9) {
        0 => Query::of(Filter::all()),
        1 => Query::tagged(pick(random, &["all", "absent"])),
        2 => Query::of(Filter::all().source(&source(random))),
        3 => Query::of(Filter::all().event_type(event_type(random))).tag(common_tag(random)),
        4 => Query::tagged(common_tag(random)),
        5 | 6 => Query::tagged(&rare_tag(random)),
        _ => query(random).or(query(random)),
    }
}

fn event_type(random: &mut ChaCha8Rng) -> &'static str {
    pick(random, &["t", "u"])
}

fn source(random: &mut ChaCha8Rng) -> String {
    format!("/{}", random.random_range(0..10))
}

fn common_tag(random: &mut ChaCha8Rng) -> &'static str {
    pick(random, &["a", "a", "b", "c"])
}

fn rare_tag(random: &mut ChaCha8Rng) -> String {
    format!("customer:{:02}", random.random_range(0..50))
}
