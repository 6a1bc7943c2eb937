//! Judges receipts after kills, rollbacks and steps of the clock. Most appends have equal contents.

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use strandline_core::storage::OwnedDraft;
use strandline_core::storage::receipt::{Fate, Receipt};
use strandline_core::{Config, EventFraming, Seq, Timestamp};

use super::machine::JOURNAL;
use super::pick;
use crate::disk::{Call, Fault, SimDisk};
use crate::journal::driven::Driven;

struct Append {
    receipt: Receipt,
    payloads: Vec<Vec<u8>>,
    /// The wall clock minus the monotonic clock, before the append.
    offset_us: i64,
}

/// # Panics
/// Panics if F5 is broken.
pub(super) fn check_receipts(seed: u64, config: &Config) {
    let (mut random, mut disk) = (ChaCha8Rng::seed_from_u64(seed), SimDisk::like_ext4(64));
    let (mut appends, mut now_us, mut offset_us) = (Vec::<Append>::new(), 1_000_000, 0);
    for _ in 0..12 {
        let mut owner = Driven::<EventFraming>::open(&disk, JOURNAL, config.clone()).expect("F5: no owner");
        judge_all(&owner, &appends, offset_us);
        disk.crash_after(random.random_range(0..400));
        for _ in 0..random.random_range(1..12) {
            now_us += pick(&mut random, &[0, 0, 30, 700]);
            match random.random_range(0..12) {
                0 if seed.is_multiple_of(2) => offset_us -= pick(&mut random, &[400, 1_500, 2_000, 2_600]),
                1 => disk.plan_fault(Call::Write, 0, false, Fault::NoSpace),
                2..6 => (0..random.random_range(1..9)).for_each(|_| _ = owner.step()),
                _ => {
                    now_us +=
                        owner.journal.take_reuse_pause().map_or(0, |pause| i64::from(pause.subsec_micros()));
                    let payloads = vec![vec![pick(&mut random, b"aaab")]; pick(&mut random, &[1, 1, 2])];
                    let receipt = Receipt {
                        first: owner.journal.next_seq(),
                        time: Timestamp::from_millis((now_us + offset_us) / 1_000),
                    };
                    // Only the check looks at the source, which tells whose event it is.
                    let source = appends.len().to_string();
                    let drafts: Vec<_> =
                        payloads.iter().map(|it| OwnedDraft::new("t", &source, it.clone())).collect();
                    if owner
                        .journal
                        .append_atomic(receipt.time, drafts.iter().map(OwnedDraft::as_draft))
                        .is_ok()
                    {
                        appends.push(Append { receipt, payloads, offset_us });
                    }
                }
            }
        }
        disk = SimDisk::from_state(disk.state());
    }
}

/// A suspended guest can ask any later owner, so each owner judges all earlier receipts.
fn judge_all(owner: &Driven<EventFraming>, appends: &[Append], offset_us: i64) {
    let (mut events, last) = (Vec::new(), owner.journal.view().durable_end().previous());
    let read = owner.each(Seq::new(1), |event| {
        events.push((event.seq, event.source.to_owned(), (event.timestamp, contents(event.payload))));
        Ok(())
    });
    read.expect("F5: the events cannot be read");
    for (id, Append { receipt, payloads, offset_us: before }) in appends.iter().enumerate() {
        let from = events.iter().skip_while(|(seq, ..)| *seq < receipt.first);
        let mut found: Vec<_> = from.take(payloads.len()).map(|(.., event)| event.clone()).collect();
        let stored = events.iter().find(|(_, source, _)| source.parse() == Ok(id)).map(|(seq, ..)| *seq);
        let appended: Vec<_> = payloads.iter().map(|payload| contents(payload)).collect();
        let fate = receipt.judge(&appended, (&found, last), offset_us - before);
        let is_right = match fate {
            Fate::Stored => stored == Some(receipt.first),
            Fate::NotStored => stored.is_none(),
            Fate::Unknown => offset_us < *before,
        };
        assert!(is_right, "F5: {receipt:?} is judged {fate:?}, but its events are at {stored:?}");

        let Some((_, event)) = found.get_mut(id % appended.len()) else { continue };
        *event = event.clone().erased(None);
        let fate = receipt.judge(&appended, (&found, last), offset_us - before);
        let is_right = match fate {
            Fate::Stored => false,
            Fate::NotStored => stored.is_none(),
            Fate::Unknown => stored.is_some() || offset_us < *before,
        };
        assert!(
            is_right,
            "F5: {receipt:?} is judged {fate:?} after an erasure, but its events are at {stored:?}"
        );
    }
}

/// Returns an event without the source that identifies its append.
fn contents(payload: &[u8]) -> OwnedDraft {
    OwnedDraft::new("t", "", payload)
}
