//! Uses arbitrary bytes as the files of a journal, and checks that all ways to read them agree.
//!
//! The first four bytes are settings ([`Control`]): how the files are read, and how much of each file's start
//! is made valid. The files follow.

use std::collections::BTreeMap;

use arbitrary::{Result, Unstructured};
use strandline::core::base::RecoveryPolicy;
use strandline::core::storage::FramingKind;

use super::agreement::{CheckSettings, check_agreement};
use super::plain_encode::{Fixup, fix_up};
use super::plain_journal::{Judged, judge};

const FILES_MAX: usize = 6;

/// The possible numbers of a journal's first record.
const FIRSTS: [u64; 8] = [0, 1, 1, 7, 1_000, 1 << 32, u64::MAX - 3, u64::MAX - 1];

/// The settings in the first four bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Control {
    pub(super) kind: FramingKind,
    pub(super) settings: CheckSettings,
    pub(super) fixup: Fixup,
    pub(super) first: u64,
}

pub(super) fn run(bytes: &[u8]) {
    let mut input = Unstructured::new(bytes);
    if let Ok(control) = Control::read(&mut input)
        && let Ok(files) = split_into_files(control, &mut input)
        && !files.is_empty()
    {
        let _ = check_agreement(control.kind, &files, control.settings);
    }
}

impl Control {
    /// Reads the settings. Every value of every byte is valid, so that a fuzzer wastes no inputs.
    pub(super) fn read(input: &mut Unstructured<'_>) -> Result<Self> {
        let [flags, more, frames, first]: [u8; 4] = input.arbitrary()?;
        let bit = |n: u8| flags & (1 << n) != 0;
        let settings = CheckSettings {
            policy: if bit(1) { RecoveryPolicy::Strict } else { RecoveryPolicy::Standard },
            version: if bit(2) { 1 } else { 2 + u8::from(bit(7) && bit(6)) },
            preallocate: bit(3),
            // True for one input in eight.
            bare: more & 7 == 7,
        };
        let has_tags = bit(0) && bit(7) && first >= 128;
        let version = if bit(4) { 1 } else { 2 + u8::from(bit(7)) + u8::from(has_tags) };
        // The start of a file is made valid in most inputs.
        let (head, wrong) = (!(bit(5) && bit(6)), more >> 3 & 7);
        let fixup = Fixup { version, head, wrong, frames: usize::from(frames) };
        let kind = if bit(0) { FramingKind::Event } else { FramingKind::Record };
        Ok(Self { kind, settings, fixup, first: FIRSTS[usize::from(first) % FIRSTS.len()] })
    }
}

/// Splits the input into files. Each file starts with its length and the number of records that are missing
/// before it. A negative number makes the file overlap the previous one. The last file contains the rest of
/// the input.
pub(super) fn split_into_files(
    control: Control,
    input: &mut Unstructured<'_>,
) -> Result<BTreeMap<u64, Vec<u8>>> {
    let mut files = BTreeMap::new();
    let mut next = control.first;
    while !input.is_empty() && files.len() < FILES_MAX {
        let len = usize::from(input.arbitrary::<u16>()?);
        let step = i64::from(input.arbitrary::<i8>()?);
        // Most files continue the previous one.
        let step = if step.abs() > 8 || files.is_empty() { 0 } else { step };
        let first = next.saturating_add_signed(step).min(u64::MAX - 1);
        let is_last = control.settings.bare || len >= input.len() || files.len() + 1 == FILES_MAX;
        let len = if is_last { input.len() } else { len };
        let mut bytes = input.bytes(len)?.to_vec();
        fix_up(control.kind, control.fixup, first, &mut bytes);
        let alone = BTreeMap::from([(if control.settings.bare { 0 } else { first }, bytes)]);
        next = judge(Judged {
            kind: control.kind,
            policy: RecoveryPolicy::Standard,
            bare: false,
            files: &alone,
        })
        .end;
        files.extend(alone);
    }
    Ok(files)
}
