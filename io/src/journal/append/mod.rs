//! All ways to append to a journal.
//!
//! Each append has two steps. First the core [accepts](accept) the records under the journal's lock, and assigns
//! them to a commit. Then the caller waits for that [commit](super::commit). The modules differ in how it waits:
//!
//! | module | the caller | if too many bytes are pending, it |
//! |---|---|---|
//! | [`blocking`] | blocks, and may write the commit itself | blocks |
//! | [`all`] | does the same, but only once for many records | blocks |
//! | [`nowait`] | gets a ticket | gets [`AppendError::Full`] |
//! | [`async_calls`] | awaits a ticket | awaits the oldest commit |

// The reference of `Journal` follows this order.
mod blocking;

pub(crate) mod all;
mod nowait;

mod accept;
mod async_calls;
#[cfg(all(test, not(strandline_shuttle)))]
mod tests;

use std::ops::Range;

use strandline_core::Seq;

/// Returns the numbers of a batch of `len` records.
pub(crate) const fn batch_range(last: Seq, len: usize) -> Range<Seq> {
    Seq::new(last.next().get() - len as u64)..last.next()
}
