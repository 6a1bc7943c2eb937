//! Finds the sequence number of the first record in a file whose name may be wrong.

use alloc::vec::Vec;

use super::stated_layout;
use crate::framing::{Front, front};
use crate::{Bounds, Frame, Framing, Mark, Seq};

/// Returns the number of the first record of a file, according to its first frame. `head` is the beginning of
/// the file. `None` if the frame is invalid or longer than `head`.
#[must_use]
pub fn proven_first<F: Framing>(head: &[u8]) -> Option<Seq> {
    let frames = head.get(F::HEADER_LEN..).filter(|_| head.starts_with(&F::MAGIC))?;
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
#[doc(hidden)]
#[must_use]
pub fn newer_version<F: Framing>(head: &[u8]) -> Option<u16> {
    let is_proven = head.starts_with(&F::MAGIC) && F::proves_version(head);
    F::stated_version(head).filter(|version| is_proven && *version > F::VERSION_MAX.into())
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
    let stated = proven_first::<F>(bytes).filter(|_| !stated_layout::<F>(bytes).has_marks())?;
    let mut implied: Vec<Seq> = named.into_iter().collect();
    let (mut rest, mut count) = (bytes, 0);
    while count < WITNESSES_MAX
        && let (Bounds::Len(len), Some(seq)) = (F::bounds(rest), F::stated_seq(rest))
    {
        implied.extend(seq.get().checked_sub(count).map(Seq::new));
        (rest, count) = (rest.get(len..).unwrap_or_default(), count + 1);
    }
    let is_confirmed = |first: &Seq| implied.iter().filter(|other| *other == first).count() > 1;
    let fits = |first: &Seq| adjoins(*first, Seq::new(first.get().saturating_add(count)));
    let confirmed = implied.iter().copied().find(is_confirmed);
    confirmed.or_else(|| named.into_iter().chain([stated]).find(fits)).or(named).or(Some(stated))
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
    let mut records =
        possible.take(CHECKED_MAX).filter_map(|rest| match front::<F>(stated_layout::<F>(rest), rest) {
            Front::Whole { frame: Frame::Record(record, layout), .. } if layout.has_marks() => {
                Some(F::seq(record))
            }
            _ => None,
        });
    records.next().or(Some(mark.durable_end))
}

/// Returns the first valid mark that states its own offset.
fn first_mark<F: Framing>(bytes: &[u8]) -> Option<Mark> {
    let mut marks = bytes.windows(F::MARK_LEN).zip(0..).filter_map(|(window, at)| {
        let mark = F::parse_mark(window).filter(|mark| mark.offset == at)?;
        let frame = front::<F>(F::layout(2), window);
        matches!(frame, Front::Whole { frame: Frame::Mark(_), .. }).then_some(mark)
    });
    marks.next()
}
