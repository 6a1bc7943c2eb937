//! Keeps programs from storing events that only followers and erasures may write.
//!
//! | way in | a checkpoint or a list of names | a notice that names events |
//! |---|---|---|
//! | a new event of a handle, the result of a handler, `/v1/events` | refused | refused |
//! | a [copy](super::erase::Copies) that a handle appends | refused | emptied |
//! | `/v1/store`, on which followers depend | stored | refused |

use super::InvalidRequest;
use super::erase::{NOTICE_TYPE, is_empty_notice};
use crate::storage::EventDraft;
use crate::storage::bookkeeping::BOOKKEEPING_TYPES;

/// Checks a new event of a program.
///
/// # Errors
/// Fails if it has the type of a follower's bookkeeping, or if it is a notice that may name events.
pub fn check_unforged(event: EventDraft<'_>) -> Result<(), InvalidRequest> {
    if BOOKKEEPING_TYPES.contains(&event.event_type) {
        return Err(InvalidRequest::ForgedBookkeeping);
    }
    check_no_notice(event)
}

/// Read models recognise a notice by its type alone. One without numbers is harmless, and each copy has that form.
pub(super) fn check_no_notice(event: EventDraft<'_>) -> Result<(), InvalidRequest> {
    if event.event_type == NOTICE_TYPE && !is_empty_notice(event.payload) {
        return Err(InvalidRequest::ForgedNotice);
    }
    Ok(())
}
