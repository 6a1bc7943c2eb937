//! The settings of a journal, including all its limits.

use core::hash::Hasher;

use siphasher::sip::SipHasher13;

use crate::{Seq, Timestamp};

/// The longest payload of a record or event: 16 MiB.
pub const PAYLOAD_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The longest type or source of an event that can be appended: 1,024 bytes.
pub const LABEL_BYTES_MAX: usize = 1024;

/// When an append is acknowledged, and which failures the record then survives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum SyncPolicy {
    /// Acknowledges records when they are durable. They survive a power loss.
    #[default]
    Always,
    /// Acknowledges records when the operating system has accepted them, and syncs every `ms` milliseconds.
    /// The records survive a process kill. A power loss can destroy the records of the last interval.
    Interval {
        /// Milliseconds between syncs.
        ms: u64,
    },
    /// Acknowledges records when the operating system has accepted them. Syncs only when a new segment
    /// starts, on request and at close. The records survive a process kill. A power loss can destroy all
    /// records since the last sync.
    Never,
}

/// How recovery treats invalid bytes at the end of a journal if they may be a torn write.
///
/// A torn write is a record or mark that a crash left incomplete. Recovery always refuses proven corruption.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecoveryPolicy {
    /// Truncates the invalid bytes, whether they are certainly a torn write
    /// ([`TornWrite`](crate::verdict::Diagnosis::TornWrite)) or may also be corruption
    /// ([`Unproven`](crate::verdict::Diagnosis::Unproven)).
    #[default]
    Standard,
    /// Truncates the invalid bytes only if they are certainly a torn write. Otherwise, refuses the journal.
    Strict,
}

/// Which records are verified when a journal is opened. A reader always verifies what it reads, and a writer that stays
/// open verifies all its records in the background.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verify {
    /// All records. Opening takes longer with each segment.
    All,
    /// All records of the newest segment. In each older segment, only the beginning and the last record. The
    /// number of this last record must directly precede the first number of the next segment. With this
    /// setting, a journal of 20 GiB opens in milliseconds.
    ///
    /// Unless the opening uses its side file, a segment is still read completely if its last record is longer than
    /// 256 KiB, or if its [index](Config::index_events) is needed.
    Tail,
    /// Only the events that no side file has indexed yet, and the last indexed event of each segment. After a clean
    /// close, that is at most 1 MiB, and a few kilobytes for each segment. Corruption among the other events fails
    /// the reads that reach it. If a segment or its index was replaced or copied, the opening compares the two.
    ///
    /// The journal keeps its index in side files, and searches them without loading them. A session and a journal of
    /// opaque records treat this value like [`Tail`](Self::Tail). For a bus, it chooses only what is verified.
    ///
    /// The searches of a [`View`](crate::View) cannot read files. Use selections instead, or `Tail` with `index_events`.
    #[default]
    Quick,
}

/// The settings of a journal. Start with the default and change individual settings. If you use this crate
/// without the crate `strandline`, start with [`Config::new`] and pass a random seed.
///
/// ```
/// use strandline_core::base::SyncPolicy;
/// use strandline_core::Config;
/// let config = Config { sync: SyncPolicy::Interval { ms: 50 }, ..Config::default() };
/// assert_eq!(config.segment_bytes, 64 * 1024 * 1024);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The format version of new segments: 1, 2 or 3. Version 2 adds [marks](crate::storage::Mark), which prove that
    /// records were durable. Version 3 adds atomic batches, and a journal of version 2 changes to it with
    /// its first batch. The first tag changes it to version 4. Default 2.
    pub version: u8,
    /// The first sequence number of a new journal. `None` for the default of the framing: 0 for records, 1
    /// for events. Set it each time you open the journal. Otherwise, selections take the earlier numbers for
    /// trimmed events, or overlook a trimmed event 0. Do not start events with 0: a condition cannot state that
    /// event 0 was read, so that event conflicts with it until a later one exists.
    pub first_seq: Option<Seq>,
    /// When an append is acknowledged. Default [`SyncPolicy::Always`].
    pub sync: SyncPolicy,
    /// How recovery treats invalid bytes at the end of the journal. Default [`RecoveryPolicy::Standard`].
    pub recovery: RecoveryPolicy,
    /// Which records are verified when the journal is opened. Default [`Verify::Quick`].
    pub verify: Verify,
    /// The maximum size of a segment in bytes. A larger record gets its own segment. Default 64 MiB.
    pub segment_bytes: u64,
    /// A new segment is filled with zeros up to this length in bytes, because overwriting zeros syncs faster
    /// than growing a file. Before records use up the zeros, the journal adds more, in steps of at most 4
    /// MiB. The zeros grow with use: at once, the journal adds at most twice its size, or 256 KiB if that is
    /// more. While commits average 128 KiB or more, only a new segment gets zeros, and at most 256 KiB. The same
    /// holds for the first eight commits of a reopened journal, if this length is above 256 KiB. Set the length
    /// to 0 if you rarely sync. Default 64 MiB, a whole segment.
    pub preallocate_bytes: u64,
    /// The maximum length in bytes of a payload, and of all records of an atomic batch with their headers.
    /// Default and upper limit 16 MiB.
    pub payload_bytes_max: usize,
    /// The maximum size in bytes of a commit: the records that the journal writes together. A larger record
    /// or atomic batch gets its own commit. Default 1 MiB.
    pub commit_bytes_max: usize,
    /// The maximum number of bytes that are accepted but not written yet. An append beyond this limit is
    /// refused. If no other record is pending, even a larger record is accepted, because it could never be
    /// appended otherwise. Default 32 MiB.
    pub pending_bytes_max: usize,
    /// The maximum size in bytes of the newest commits that stay in memory. They save readers at the end of
    /// the journal from reading the file. Default 1 MiB.
    pub tail_bytes_max: usize,
    /// An idle journal writes a mark after this many milliseconds, to prove that its last records are
    /// durable. Default 50.
    pub idle_mark_ms: u64,
    /// The delay before a failed removal of a segment is retried, in milliseconds. Default 1,000.
    pub removal_retry_ms: u64,
    /// Whether trimmed segments stay in the directory. Their files are renamed to `{segment}.old`, and never
    /// change again, so you can move or compress them. Default `false`: trimmed segments are deleted. The
    /// directory stores the setting, so once it is `true`, it applies to every later opening.
    pub keeps_old: bool,
    /// Whether to index the events when the journal opens, and to keep the index of each full segment in a side
    /// file. [`Verify::Quick`] always does that. With [`Verify::Tail`], the journal then opens without reading old
    /// events. Default `false`: with `Tail` or `All`, the first selection or condition builds the index.
    pub index_events: bool,
    /// The maximum size of all segment files in bytes, including preallocated zeros. At the limit, the
    /// journal refuses records as on a full disk until old segments are removed. If a mark does not fit, the
    /// journal continues without it. Default no limit.
    ///
    /// A trim frees only whole segments. So if the limit is below twice [`segment_bytes`](Self::segment_bytes), the library
    /// uses segments of a quarter of the limit. While a journal replaces its last, completely trimmed segment, it can
    /// exceed the limit by the header of the new one.
    pub segments_bytes_max: u64,
    /// Whether records that exceed `segments_bytes_max` wait until old records are trimmed. The journal
    /// refuses them only if the program calls [`Journal::refuse_waiting`](crate::Journal::refuse_waiting).
    /// Default `false`.
    pub waits_for_room: bool,
    /// Seed for the salts of marks and for the hashes of the event index. A salt is an unpredictable number
    /// in each mark, so that no payload is mistaken for a mark. Use a random number from the operating
    /// system, except in a simulation. With 0, the default, the `strandline` crate sets a random seed and
    /// `opened_at` when it opens a journal.
    pub salt_seed: u64,
    /// The current time, for marks that are written before the first append.
    pub opened_at: Timestamp,
    /// The size in bytes of the aligned blocks that a disk writes completely or not at all. Default 512. Only
    /// simulations change it.
    pub block_bytes: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self { verify: Verify::Quick, ..Self::new(0, Timestamp::from_millis(0)) }
    }
}

impl Config {
    /// Creates the default settings with a seed for salts and the current time, but with [`Verify::All`]. A program
    /// that drives this crate itself has neither side files nor a check in the background, unless it adds them.
    #[must_use]
    pub const fn new(salt_seed: u64, opened_at: Timestamp) -> Self {
        Self {
            version: 2,
            first_seq: None,
            sync: SyncPolicy::Always,
            recovery: RecoveryPolicy::Standard,
            verify: Verify::All,
            segment_bytes: 64 * 1024 * 1024,
            preallocate_bytes: 64 * 1024 * 1024,
            payload_bytes_max: PAYLOAD_BYTES_MAX,
            commit_bytes_max: 1024 * 1024,
            pending_bytes_max: 32 * 1024 * 1024,
            tail_bytes_max: 1024 * 1024,
            idle_mark_ms: 50,
            removal_retry_ms: 1_000,
            keeps_old: false,
            index_events: false,
            segments_bytes_max: u64::MAX,
            waits_for_room: false,
            salt_seed,
            opened_at,
            block_bytes: BLOCK_BYTES,
        }
    }

    pub(crate) fn assert_valid(&self) {
        assert!(matches!(self.version, 1..=3), "format versions are 1, 2 and 3");
        assert!(self.first_seq.is_none_or(|first| first <= Seq::LAST), "no record has this number");
    }

    /// The seed of the event index. `None` if events are not indexed.
    pub(crate) fn index_seed(&self) -> Option<u64> {
        self.index_events.then_some(self.salt_seed)
    }
}

/// The salts of new marks. Nobody can predict them without the seed.
#[derive(Clone, Debug)]
pub(crate) struct Salts {
    seed: u64,
    used: u64,
    tag: Option<u32>,
}

/// The bits that all salts of a journal share. They tell its segments from those of another journal.
const TAG_MASK: u64 = 0xff_ffff;

/// Returns the tag of the journal that has made this salt.
pub(crate) fn tag_of(salt: u64) -> u32 {
    u32::try_from(salt & TAG_MASK).unwrap_or_default()
}

impl Salts {
    pub(crate) const fn new(seed: u64) -> Self {
        Self { seed, used: 0, tag: None }
    }

    pub(crate) const fn with_tag(self, tag: u32) -> Self {
        Self { tag: Some(tag), ..self }
    }

    /// Returns a new salt.
    pub(crate) fn next(&mut self) -> u64 {
        self.used += 1;
        // The event index also hashes with this seed, but with 0 as the second key. So its hashes reveal no
        // salt.
        let mut hasher = SipHasher13::new_with_keys(self.seed, 1);
        hasher.write_u64(self.used);
        let salt = hasher.finish();
        self.tag.map_or(salt, |tag| salt & !TAG_MASK | u64::from(tag))
    }
}

/// Size of the aligned blocks that a disk writes completely or not at all.
pub(crate) const BLOCK_BYTES: u64 = 512;
