//! The manifest of a journal: the facts that its segments cannot show. `core/FORMAT.md` describes the bytes.

use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::ops::Range;

use bytes::BufMut as _;

use crate::base::sbe::{Fields, SbeError};
use crate::storage::files::names::FileName;
use crate::storage::{History, HistoryId};
use crate::{JournalName, ReadError, SegmentId, Seq, Timestamp};

const MAGIC: [u8; 4] = *b"SLMF";
/// The newest version. A manifest has the lowest version that can store it.
const VERSION: u16 = 5;
/// The stored value of a number that is absent.
const NULL: u64 = u64::MAX;

/// The facts about a journal that its segments cannot show.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Manifest {
    /// The random number that the journals of one bus or session share. 0 in the copy of a journal that had
    /// no manifest.
    pub directory: u64,
    /// The bits that the salts of all segments from `tagged_from` on share.
    pub tag: u32,
    /// The first segment that has the tag. `None` if new segments have no marks.
    pub tagged_from: Option<Seq>,
    /// No trim explains the absence of the records before this number. They never existed here, or were lost.
    pub origin: Seq,
    /// The records from `origin` to this number (exclusive) were trimmed.
    pub trimmed: Seq,
    /// The journal had no segment before this number. So such a file was put back.
    pub oldest: Seq,
    /// Marks that state this start or an earlier one do not count, because their trim was undone.
    pub undone: Seq,
    /// A segment that exists, unless it was trimmed. `None` before the first one is created.
    pub newest: Option<SegmentId>,
    /// All records before this number were durable.
    pub end: Seq,
    /// The latest time of an event that a later mark understates. `None` if the times of all marks are right.
    pub understated: Option<Timestamp>,
    /// The first number that was reused since the bus last adjusted its subscriptions.
    pub reused_from: Option<Seq>,
    /// For a copy that no writer has opened yet, the first number of its oldest segment.
    pub copied_from: Option<Seq>,
    /// Whether the journal had a manifest before its first record.
    pub is_original: bool,
    /// Whether a salvage has written the journal.
    pub is_salvaged: bool,
    /// Whether the journal has events instead of opaque records.
    pub has_events: bool,
    /// Whether a session has opened the journal.
    pub is_session: bool,
    /// Whether the journal has the events of a bus whose journal of subscriptions was durably created.
    pub has_subscriptions: bool,
    /// Whether the last program that opened the journal kept its trimmed segments.
    pub keeps_old: bool,
    /// The limits that the bus was given.
    pub limits: BusLimits,
    /// The current history, and where it branched.
    pub history: History,
    /// The opaque records that a salvage has replaced with empty ones.
    pub lost: Vec<Range<Seq>>,
    /// The losses despite which the journal has continued, until an operator accepts them. An empty range stands
    /// for the newest records from its start on, whose numbers may have been reused.
    pub unaccepted: Vec<Range<Seq>>,
    /// The events that a salvage has lost, as far as an operator has accepted that. The ranges ascend.
    pub accepted: Vec<Range<Seq>>,
    /// The tie to the other journals of a backup, until a writer opens this one.
    pub part: Option<Part>,
    /// The newest erasure.
    pub erasure: Option<Erasure>,
}

/// The statement that payloads of a journal were [erased](crate::store::erase).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Erasure {
    /// A random number that each erasure renews.
    pub id: u64,
    /// In a backup, the files that the original lacks may still have erased payloads if they begin before this number.
    pub unreached_end: Seq,
}

/// The limits that a bus was given. `None` stands for a limit that was never chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BusLimits {
    /// `compact_above` and `bytes_max` of the [`Retention`](crate::bus::Retention).
    pub size: Option<(u64, u64)>,
    /// `age_ms_max` of the retention.
    pub age_ms_max: Option<Option<u64>>,
    /// [`BusConfig::replay_events_max`](crate::bus::BusConfig::replay_events_max).
    pub replay_events_max: Option<u64>,
}

/// The statement of a journal that it is part of a backup with other journals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The digest of the names, ends and histories of all journals of the backup.
    pub backup: u64,
    /// The next journal.
    pub next: JournalName,
}

/// The reason why a manifest cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ManifestError {
    /// Neither of the two slots is valid.
    #[error("its manifest is corrupt")]
    Corrupt,
    /// A newer program has written the manifest.
    #[error("its manifest has version {0}, but this program reads up to version {VERSION}")]
    Version(u16),
    /// The segments show that they had a manifest, which alone knows where they end.
    #[error(
        "its manifest is missing, as after an interrupted transfer, so its newest segments may be missing too"
    )]
    Missing,
}

impl Manifest {
    /// The largest file of a manifest, in bytes.
    pub const FILE_BYTES_MAX: u64 = 4 << 20;
    /// The largest number of ranges in `lost`.
    pub(crate) const LOST_MAX: usize = 100_000;
    /// The value of `understated` until the marks are compared with the events.
    pub(crate) const UNCHECKED: Timestamp = Timestamp::from_millis(i64::MAX);

    /// Returns the name of a journal's manifest.
    #[must_use]
    pub fn file_name(journal: &JournalName) -> String {
        FileName::Manifest(journal.clone()).to_string()
    }

    /// Whether a search for the events since this time may rely on the times of marks.
    #[must_use]
    pub fn marks_find(&self, since: Timestamp) -> bool {
        self.understated.is_none_or(|latest| latest < since)
    }

    /// Returns the numbers from which the journal has lost its newest events, unless an operator has accepted that. A
    /// journal of opaque records opens despite such a loss only in a session, which decides itself what it needs.
    pub(crate) fn reused(&self) -> impl Iterator<Item = Seq> {
        self.unaccepted.iter().filter(|lost| self.has_events && lost.is_empty()).map(|lost| lost.start)
    }

    /// Checks the numbers that a reader of the files covers.
    ///
    /// # Errors
    /// Returns [`ReadError::Unaccepted`] if they include a place where the journal has lost its newest events.
    pub fn check_files(&self, range: &Range<Seq>) -> Result<(), ReadError> {
        crate::storage::index::missing::check_reused(self.reused(), range)
    }

    /// Whether an operator has accepted that a salvage has lost these events.
    #[must_use]
    pub fn is_accepted(&self, events: &Range<Seq>) -> bool {
        crate::storage::index::missing::covers(&self.accepted, events)
    }

    /// The id of the newest erasure.
    #[must_use]
    pub fn erasure_id(&self) -> Option<u64> {
        self.erasure.map(|erasure| erasure.id)
    }

    /// Returns the facts whose older values could make the journal drop records, or refuse its own files.
    pub(crate) fn choices(&self) -> impl Eq + use<> {
        (self.limits, self.keeps_old, self.tagged_from, self.origin, self.undone, self.unaccepted.clone())
    }

    /// Returns the bytes of a new file, which has the manifest in both slots.
    #[must_use]
    pub fn encode_file(&self) -> Vec<u8> {
        self.encode(0).repeat(2)
    }

    /// Returns the lowest version that can store the manifest.
    const fn version(&self) -> u16 {
        if self.erasure.is_some() {
            5
        } else if self.part.is_some() {
            4
        } else if !self.accepted.is_empty() {
            3
        } else if !self.unaccepted.is_empty() {
            2
        } else {
            1
        }
    }

    pub(crate) fn encode(&self, generation: u64) -> Vec<u8> {
        let BusLimits { size, age_ms_max, replay_events_max } = self.limits;
        let flags = [
            self.is_original,
            self.is_salvaged,
            self.keeps_old,
            size.is_some(),
            age_ms_max.is_some(),
            replay_events_max.is_some(),
            self.has_events,
            self.is_session,
            self.history.has_new_loss,
            self.has_subscriptions,
        ];
        let version = self.version();

        let mut out = Vec::with_capacity(512);
        out.extend(MAGIC);
        out.put_u16_le(version);
        out.put_u16_le(flags.iter().rev().fold(0, |bits, flag| bits << 1 | u16::from(*flag)));
        out.put_u64_le(generation);
        out.put_u64_le(self.directory);
        for seq in [self.origin, self.trimmed, self.end] {
            out.put_u64_le(seq.get());
        }
        for seq in [self.newest.map(|id| id.0), self.tagged_from, self.reused_from, self.copied_from] {
            out.put_u64_le(seq.map_or(NULL, Seq::get));
        }
        out.put_i64_le(self.understated.map_or(i64::MIN, Timestamp::as_millis));
        let (compact_above, bytes_max) = size.unwrap_or_default();
        out.put_u64_le(compact_above);
        out.put_u64_le(bytes_max);
        out.put_u64_le(age_ms_max.map_or(0, |age| age.unwrap_or(NULL)));
        out.put_u64_le(replay_events_max.unwrap_or_default());
        out.put_u64_le(self.oldest.get());
        out.put_u64_le(self.undone.get());
        out.put_u32_le(self.tag);

        put_pairs(self.history.branches.iter().map(|(id, at)| (id.0, at.get())), &mut out);
        for list in [&self.lost, &self.unaccepted, &self.accepted].into_iter().take(version.into()) {
            put_pairs(list.iter().map(|lost| (lost.start.get(), lost.end.get())), &mut out);
        }
        if let Some(erasure) = self.erasure {
            out.put_u64_le(erasure.id);
            out.put_u64_le(erasure.unreached_end.get());
        }
        if let Some(part) = &self.part {
            out.put_u64_le(part.backup);
            crate::base::sbe::put_data(part.next.as_str().as_bytes(), &mut out);
        }
        out.put_u32_le(crc32c::crc32c(&out));
        out
    }

    fn decode(slot: &[u8]) -> Result<(u64, Self), ManifestError> {
        let (covered, checksum) = slot.split_last_chunk().ok_or(ManifestError::Corrupt)?;
        if crc32c::crc32c(covered) != u32::from_le_bytes(*checksum) {
            return Err(ManifestError::Corrupt);
        }

        let rest = covered.strip_prefix(&MAGIC).ok_or(ManifestError::Corrupt)?;
        let mut fields = Fields { rest, is_older: false };
        match fields.u16("version") {
            Ok(version @ 1..=VERSION) => {
                let (generation, mut manifest) =
                    Self::decode_fields(&mut fields, version).map_err(|_| ManifestError::Corrupt)?;
                if version == 4 || (version > 4 && !fields.rest.is_empty()) {
                    manifest.part = Some(part(&mut fields).ok_or(ManifestError::Corrupt)?);
                }
                Ok((generation, manifest))
            }
            Ok(version) => Err(ManifestError::Version(version)),
            Err(_) => Err(ManifestError::Corrupt),
        }
    }

    fn decode_fields(fields: &mut Fields<'_>, version: u16) -> Result<(u64, Self), SbeError> {
        let flags = fields.u16("flags")?;
        let flag = |bit: u16| flags >> bit & 1 == 1;
        let [generation, directory] = numbers(fields)?;
        let [origin, trimmed, end] = numbers(fields)?.map(Seq::new);
        let [newest, tagged_from, reused_from, copied_from] =
            numbers(fields)?.map(|number| (number != NULL).then_some(Seq::new(number)));
        let understated = Some(fields.i64("time")?).filter(|time| *time > i64::MIN);
        let [compact_above, bytes_max, age, replay] = numbers(fields)?;
        let [oldest, undone] = numbers(fields)?.map(Seq::new);

        let range = |[start, end]: [u64; 2]| Seq::new(start)..Seq::new(end);
        let manifest = Self {
            directory,
            oldest,
            undone,
            tag: fields.u32("tag")?,
            tagged_from,
            origin,
            trimmed,
            newest: newest.map(SegmentId),
            end,
            understated: understated.map(Timestamp::from_millis),
            reused_from,
            copied_from,
            is_original: flag(0),
            is_salvaged: flag(1),
            keeps_old: flag(2),
            has_events: flag(6),
            is_session: flag(7),
            has_subscriptions: flag(9),
            limits: BusLimits {
                size: flag(3).then_some((compact_above, bytes_max)),
                age_ms_max: flag(4).then_some((age != NULL).then_some(age)),
                replay_events_max: flag(5).then_some(replay),
            },
            history: History {
                branches: pairs(fields, |[id, at]| (HistoryId(id), Seq::new(at)))?,
                has_new_loss: flag(8),
            },
            lost: pairs(fields, range)?,
            unaccepted: if version > 1 { pairs(fields, range)? } else { Vec::new() },
            accepted: if version > 2 { pairs(fields, range)? } else { Vec::new() },
            erasure: if version > 4 { Some(erasure(fields)?) } else { None },
            part: None,
        };
        Ok((generation, manifest))
    }
}

/// Returns the number before which records count as trimmed. The marks state a trim up to `stated`, the manifest
/// confirms one up to `stored`, and `starts` are the first numbers of the files.
///
/// Marks alone never trim a whole file that exists, because a segment that was put back looks like one whose
/// removal had not begun.
pub(crate) fn confirmed_trim(stated: Seq, stored: Seq, starts: &[Seq]) -> Seq {
    let certain = starts.iter().min().map_or(stored, |oldest| stored.max(*oldest));
    let trims_file = starts.iter().any(|start| certain < *start && *start <= stated);
    if trims_file { certain } else { stated.max(stored) }
}

fn erasure(fields: &mut Fields<'_>) -> Result<Erasure, SbeError> {
    let [id, unreached_end] = numbers(fields)?;
    Ok(Erasure { id, unreached_end: Seq::new(unreached_end) })
}

fn part(fields: &mut Fields<'_>) -> Option<Part> {
    Some(Part {
        backup: fields.u64("backup").ok()?,
        next: JournalName::parse(fields.text("next").ok()?).ok()?,
    })
}

fn put_pairs(pairs: impl ExactSizeIterator<Item = (u64, u64)>, out: &mut Vec<u8>) {
    out.put_u32_le(u32::try_from(pairs.len()).unwrap_or(u32::MAX));
    for (first, second) in pairs {
        out.put_u64_le(first);
        out.put_u64_le(second);
    }
}

fn pairs<T>(fields: &mut Fields<'_>, make: impl Fn([u64; 2]) -> T) -> Result<Vec<T>, SbeError> {
    let count = fields.u32("count")?;
    (0..count).map(|_| numbers(fields).map(&make)).collect()
}

fn numbers<const N: usize>(fields: &mut Fields<'_>) -> Result<[u64; N], SbeError> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = fields.u64("number")?;
    }
    Ok(numbers)
}

/// The file of a manifest. It has two slots, so that a change can overwrite the older one. That needs no free
/// space, and a torn write leaves the newer one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestFile {
    /// The contents of the newer valid slot.
    pub manifest: Manifest,
    pub(crate) generation: u64,
    /// The offset of that slot.
    pub(crate) offset: usize,
    pub(crate) slot_len: usize,
}

impl ManifestFile {
    /// Decodes a whole file.
    ///
    /// # Errors
    /// Returns a [`ManifestError`] if no slot is valid, or a slot has an unknown version.
    pub fn decode(bytes: &[u8]) -> Result<Self, ManifestError> {
        let slot_len = bytes.len() / 2;
        let (first, second) = bytes.split_at(slot_len);
        let slot = |bytes, offset| {
            Manifest::decode(bytes).map(|(generation, manifest)| Self {
                manifest,
                generation,
                offset,
                slot_len,
            })
        };
        match (slot(first, 0), slot(second, slot_len)) {
            (Err(newer @ ManifestError::Version(_)), _) | (_, Err(newer @ ManifestError::Version(_))) => {
                Err(newer)
            }
            (Ok(first), Ok(second)) if second.generation > first.generation => Ok(second),
            (first, second) => first.or(second),
        }
    }
}
