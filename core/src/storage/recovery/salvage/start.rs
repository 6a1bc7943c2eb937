//! Finds the sequence number of the first record in a file whose name may be wrong.

use alloc::vec::Vec;

use super::stated_layout;
use crate::storage::framing::{Front, front, front_mark, possible_marks};
use crate::storage::{Bounds, Frame, Mark};
use crate::{Framing, Seq};

/// Returns the number of the first record of a file, according to its first frame. `head` is the beginning of
/// the file. `None` if the frame is invalid or longer than `head`.
#[must_use]
pub fn proven_first<F: Framing>(head: &[u8]) -> Option<Seq> {
    if !head.starts_with(&F::MAGIC) {
        return None;
    }
    let frames = head.get(F::HEADER_LEN..)?;
    match front::<F>(stated_layout::<F>(frames), frames) {
        Front::Whole { frame: Frame::Mark(mark), .. } if mark.offset == F::HEADER_LEN as u64 => {
            Some(mark.durable_end)
        }
        Front::Whole { frame: Frame::Record(record, _), .. } => Some(F::seq(record)),
        _ => None,
    }
}

/// Returns the version of a file that a later release has written. `head` is the beginning of the file. A salvage
/// must refuse it, because all its records would count as lost.
#[must_use]
pub fn newer_version<F: Framing>(head: &[u8]) -> Option<u16> {
    let is_proven = head.starts_with(&F::MAGIC) && F::proves_version(head);
    if !is_proven {
        return None;
    }
    F::stated_version(head).filter(|version| *version > F::VERSION_MAX.into())
}

/// The number of version 1 events that are asked for the first number of their file.
const WITNESSES_MAX: u64 = 64;

/// Returns the first number of a file that begins with a version 1 event, whose checksum does not cover its
/// number. `None` for any other file.
///
/// The name and each event imply a first number, and the earliest one that occurs twice counts. If all
/// differ, the name counts, unless only the first event fits the other files. `bytes` is the beginning of the
/// file, and `named` the number in its name, unless that is certainly wrong. `adjoins` returns whether
/// another file ends at the first given number, or begins at the second.
#[must_use]
pub fn first_of_version_1<F: Framing>(
    bytes: &[u8],
    named: Option<Seq>,
    adjoins: &mut dyn FnMut(Seq, Seq) -> bool,
) -> Option<Seq> {
    let stated = proven_first::<F>(bytes)?;
    if stated_layout::<F>(bytes).has_marks() {
        return None;
    }

    let mut implied: Vec<Seq> = named.into_iter().collect();
    let mut rest = bytes;
    let mut count = 0;
    while count < WITNESSES_MAX
        && let Bounds::Len(len) = F::bounds(rest)
        && let Some(seq) = F::stated_seq(rest)
    {
        if let Some(first) = seq.get().checked_sub(count) {
            implied.push(Seq::new(first));
        }
        rest = rest.get(len..).unwrap_or_default();
        count += 1;
    }

    let is_confirmed = |first: &Seq| implied.iter().filter(|other| *other == first).count() > 1;
    if let Some(confirmed) = implied.iter().copied().find(is_confirmed) {
        return Some(confirmed);
    }
    let fits = |first: &Seq| adjoins(*first, Seq::new(first.get().saturating_add(count)));
    Some(named.into_iter().chain([stated]).find(fits).or(named).unwrap_or(stated))
}

/// The maximum number of possible frames that are checked, because crafted payloads can contain many.
const CHECKED_MAX: usize = 1_000;

/// Returns the number of the first valid record of a file that has the wrong name. Use it if the first frame
/// is invalid. `None` if no mark in the file contradicts the name.
///
/// `bytes` is the beginning of the file. `named` is the number in its name. Use `None` if the name is
/// certainly wrong.
#[must_use]
pub fn first_despite_name<F: Framing>(bytes: &[u8], named: Option<Seq>) -> Option<Seq> {
    let mark = first_mark::<F>(bytes)?;
    // The durable end of a mark is never below the first number of its file. It is higher by at most as many
    // records as fit before the mark.
    let records_before = |offset: u64| offset / F::FRAME_LEN_MIN as u64;
    let lowest = Seq::new(mark.durable_end.get().saturating_sub(records_before(mark.offset)));
    if named.is_some_and(|named| (lowest..=mark.durable_end).contains(&named)) {
        return None;
    }

    let possible = (F::HEADER_LEN..bytes.len()).filter_map(|at| {
        let rest = bytes.get(at..).filter(|rest| matches!(F::bounds(rest), Bounds::Len(_)))?;
        let seq = F::stated_seq(rest).filter(|seq| *seq >= lowest)?;
        (mark.durable_end.until(seq) <= records_before(at as u64)).then_some(rest)
    });
    for rest in possible.take(CHECKED_MAX) {
        let found = front::<F>(stated_layout::<F>(rest), rest);
        if let Front::Whole { frame: Frame::Record(record, layout), .. } = found
            && layout.has_marks()
        {
            return Some(F::seq(record));
        }
    }
    Some(mark.durable_end)
}

/// Returns the first valid mark that states its own offset.
fn first_mark<F: Framing>(bytes: &[u8]) -> Option<Mark> {
    possible_marks::<F>(bytes)
        .filter(|(at, window)| F::parse_mark(window).is_some_and(|mark| mark.offset == *at as u64))
        .find_map(|(_, window)| front_mark::<F>(F::layout(2), window))
}
