//! Released names and paths that have others now. `docs/upgrading-from-249e39d.md` lists the names without an alias.
#![allow(deprecated, reason = "old names refer to each other")]
#![allow(non_upper_case_globals, reason = "the constants stand for variants")]

use alloc::boxed::Box;

use bytes::Bytes;

use crate::base::sbe::Fields;
use crate::bus::{
    Acknowledged, EventBus, GapReason, Restore, RestoreError, SubscribeRequest, SubscriptionId,
};
use crate::session::{Execution, ExecutionError, ExecutionStep, FromView, SessionJournal};
use crate::verdict::{Action, Diagnosis};
use crate::{
    Batch, CursorStep, DiskUsage, EventFraming, Framing, FramingKind, IoFailure, Journal, OpaqueRecord,
    RecordFraming, Refusal, Scan, ScanStep, Seq, Timestamp, TornTail, View,
};

// The releases up to 0.6.0 have these modules at the root.
pub use crate::directory::{copy, follow};
pub use crate::store::{erase, feed, named};

/// The items that the releases up to 0.6.0 have in `directory`.
pub(crate) mod in_directory {
    pub use crate::bus::SizeRules;
    pub use crate::storage::manifest::{BusLimits, Erasure, Manifest, ManifestError, ManifestFile, Part};
}

/// The items that the releases up to 0.6.0 have in `remote`.
pub(crate) mod in_remote {
    pub use crate::CallId;
    pub use crate::storage::decide::Served;
    pub use crate::store::{
        After, Append, Cause, EventPositions, Failure, InvalidRequest, KnownCursors, LookedUp, Page, Place,
        Read, Request, Sender, Source, Stop, StoreAnswer, StoreId, check_own_tags, is_cursor, look_up,
    };
}

#[doc(hidden)]
#[deprecated = "use `TornTail`"]
pub type Cut = TornTail;

#[doc(hidden)]
#[deprecated = "use `DiskUsage`"]
pub type Occupied = DiskUsage;

#[doc(hidden)]
#[deprecated = "use `EventFraming`"]
pub type Pcpj = EventFraming;

#[doc(hidden)]
#[deprecated = "use `RecordFraming`"]
pub type Pryj = RecordFraming;

#[doc(hidden)]
#[deprecated = "use `OpaqueRecord`"]
pub type PryjRecord<'a> = OpaqueRecord<'a>;

#[doc(hidden)]
#[deprecated = "use `CursorStep`"]
pub type Replay<F> = CursorStep<F>;

#[doc(hidden)]
#[deprecated = "use `Diagnosis`"]
pub type Row = Diagnosis;

#[doc(hidden)]
#[deprecated = "use `SubscribeRequest`"]
pub type Subscribe = SubscribeRequest;

#[doc(hidden)]
#[deprecated = "use `SessionJournal`"]
pub type Side = SessionJournal;

#[doc(hidden)]
#[deprecated = "use `ExecutionStep`"]
pub type Play = ExecutionStep;

#[doc(hidden)]
#[deprecated = "use `Execution`"]
pub type Playback<E, S = FromView> = Execution<E, S>;

#[doc(hidden)]
#[deprecated = "use `ExecutionError`"]
pub type PlaybackError<E> = ExecutionError<E>;

impl FramingKind {
    #[doc(hidden)]
    #[deprecated = "use `Event`"]
    pub const Pcpj: Self = Self::Event;

    #[doc(hidden)]
    #[deprecated = "use `Record`"]
    pub const Pryj: Self = Self::Record;
}

impl GapReason {
    #[doc(hidden)]
    #[deprecated = "use `PastEnd`"]
    pub const Beyond: Self = Self::PastEnd;
}

impl Acknowledged {
    #[doc(hidden)]
    #[deprecated = "use `Resumes`"]
    pub const GoesOn: Self = Self::Resumes;

    #[doc(hidden)]
    #[deprecated = "use `Stored`"]
    pub const Noted: Self = Self::Stored;
}

impl Action {
    #[doc(hidden)]
    #[deprecated = "use `Truncate`"]
    pub const Cut: Self = Self::Truncate;
}

impl Diagnosis {
    #[doc(hidden)]
    #[deprecated = "use `UnfinishedCreate`"]
    pub const D: Self = Self::UnfinishedCreate;

    #[doc(hidden)]
    #[deprecated = "use `CorruptHeader`"]
    pub const C: Self = Self::CorruptHeader;

    #[doc(hidden)]
    #[deprecated = "use `CleanEnd`"]
    pub const Z: Self = Self::CleanEnd;

    #[doc(hidden)]
    #[deprecated = "use `SealedSegment`"]
    pub const A: Self = Self::SealedSegment;

    #[doc(hidden)]
    #[deprecated = "use `ProvenDurable`"]
    pub const B: Self = Self::ProvenDurable;

    #[doc(hidden)]
    #[deprecated = "use `Misplaced`"]
    pub const V: Self = Self::Misplaced;

    #[doc(hidden)]
    #[deprecated = "use `TornWrite`"]
    pub const F: Self = Self::TornWrite;

    #[doc(hidden)]
    #[deprecated = "use `Unproven`"]
    pub const G: Self = Self::Unproven;
}

impl Refusal {
    #[doc(hidden)]
    #[deprecated = "use `diagnosis`"]
    pub const fn row(&self) -> Option<Diagnosis> {
        self.diagnosis()
    }
}

impl<F: Framing> Journal<F> {
    #[doc(hidden)]
    #[deprecated = "use `needs_trim`"]
    pub fn waits_for_room(&self) -> bool {
        self.needs_trim()
    }

    #[doc(hidden)]
    #[deprecated = "use `bytes_needed`"]
    pub fn room_wanted(&self) -> u64 {
        self.bytes_needed()
    }
}

impl<F: Framing> Scan<F> {
    #[doc(hidden)]
    #[deprecated = "use `resume_with_records`"]
    pub fn resume_handing_on(
        self: Box<Self>,
        answer: Result<Bytes, IoFailure>,
    ) -> (ScanStep<F>, Option<Batch<F>>) {
        self.resume_with_records(answer)
    }
}

impl Restore {
    #[doc(hidden)]
    #[deprecated = "use `add_record`"]
    pub fn take(&mut self, seq: Seq, payload: &[u8]) -> Result<(), RestoreError> {
        self.add_record(seq, payload)
    }
}

impl EventBus {
    #[doc(hidden)]
    #[deprecated = "use `snapshot_if_outdated`"]
    pub fn compact_records(&mut self, records: &View<RecordFraming>) {
        self.snapshot_if_outdated(records);
    }

    #[doc(hidden)]
    #[deprecated = "use `is_recorded`"]
    pub fn awaits_record(&self, subscription: SubscriptionId) -> bool {
        self.is_gap_due(subscription) && !self.is_recorded(subscription)
    }
}

impl<'a> Fields<'a> {
    #[doc(hidden)]
    #[deprecated = "use `Schema::open`"]
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, is_older: false }
    }
}

impl View<EventFraming> {
    #[doc(hidden)]
    #[deprecated = "use `first_since`"]
    pub fn ages(&self) -> impl Iterator<Item = (Timestamp, Seq)> {
        let all = self.indexes(self.first(), Seq::new(u64::MAX)).flat_map(|piece| piece.index.ages());
        let mut newest = None;
        all.filter(move |(at, _)| {
            let rises = Some(*at) > newest;
            newest = newest.max(Some(*at));
            rises
        })
    }
}
