//! Compares restored subscriptions with those of a simple second decoder, which follows
//! `core/schema/subscriptions.xml`.

use std::collections::BTreeMap;

use strandline::core::base::Monotonic;
use strandline::core::bus::{BusConfig, Restore};
use strandline::core::storage::{ScanOptions, ScanStep};
use strandline::core::{EventFraming, Listing, Scan, Seq, Timestamp};

use super::plain::number;

pub(super) fn check(records: &[&[u8]]) {
    // The numbers of the records are low, or as high as possible.
    let first = if records.len().is_multiple_of(3) { u64::MAX - records.len() as u64 } else { 0 };
    let (mut restore, mut plain) = (Restore::new(), Plain::default());
    for (record, seq) in records.iter().zip(first..=u64::MAX) {
        let added = restore.add_record(Seq::new(seq), record);
        assert_eq!(added.is_ok(), record.is_empty() || plain.add(record).is_some(), "{added:?}");
    }
    let wanted = plain.subscriptions.values().map(|it| (it.name, Seq::new(it.resume_from)));
    assert_eq!(restore.positions().collect::<Vec<_>>(), wanted.collect::<Vec<_>>());
    let ends = plain.subscriptions.values().map(|it| it.resume_from.max(it.gap_end));
    assert_eq!(restore.events_end().get(), ends.fold(plain.events_end, u64::max));

    let scan = Scan::<EventFraming>::start(Listing::Segments(Vec::new()), ScanOptions::default());
    let ScanStep::Done(events, _) = scan else { panic!("a journal without files needs no read") };
    let _ = restore.start(BusConfig::default(), Monotonic::default(), Timestamp::from_millis(1_000), &events);
}

#[derive(Default)]
struct Plain<'a> {
    subscriptions: BTreeMap<u64, Subscription<'a>>,
    events_end: u64,
}

struct Subscription<'a> {
    name: &'a str,
    resume_from: u64,
    /// The end of the gap, or 0 without a gap.
    gap_end: u64,
}

impl<'a> Plain<'a> {
    /// Applies a record. Returns `None` if it is invalid.
    fn add(&mut self, mut record: &'a [u8]) -> Option<()> {
        let rest = &mut record;
        let [block_len, template, schema, _] = [short(rest)?, short(rest)?, short(rest)?, short(rest)?];
        let block = rest.split_off(..block_len).filter(|_| schema == 7301)?;
        let field = |at| number::<8>(block, at);
        match (template, block_len) {
            (6, 1..) => _ = str::from_utf8(data(rest)?).ok()?,
            (_, ..8) => return None,
            (1 | 2, _) if field(0) >= 1 << 63 => return None,
            (1, _) => {}
            (2, 58..) if (1..=3).contains(&block[32]) && block[33] <= 4 => {
                let gap_end = if block[33] == 0 { 0 } else { field(42) };
                let subscription = Subscription { name: name(rest)?, resume_from: field(16), gap_end };
                self.subscriptions.insert(field(0), subscription);
            }
            (3, 24..) => {
                self.subscriptions
                    .entry(field(0))
                    .and_modify(|it| it.resume_from = it.resume_from.max(field(16)));
            }
            (4, _) => _ = self.subscriptions.remove(&field(0)),
            (5, _) => self.events_end = field(0),
            _ => return None,
        }
        Some(())
    }
}

/// Reads the sources, the types, the name and the domains of a subscription. Returns the name.
fn name<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    for _ in 0..2 {
        let fixed_len = short(rest)?;
        for _ in 0..short(rest)? {
            rest.split_off(..fixed_len)?;
            str::from_utf8(data(rest)?).ok()?;
        }
    }
    let name = str::from_utf8(data(rest)?).ok()?;
    data(rest).map(|_| name)
}

fn data<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = short(rest)?;
    rest.split_off(..len)
}

fn short(rest: &mut &[u8]) -> Option<usize> {
    rest.split_off(..2).map(|bytes| u16::from_le_bytes([bytes[0], bytes[1]]).into())
}
