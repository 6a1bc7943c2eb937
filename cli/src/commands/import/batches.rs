//! Gathers the lines of an atomic batch, so that all its events are imported or none.

use strandline_core::base::PAYLOAD_BYTES_MAX;

use super::imported::Imported;
use crate::input::values::place::InputPlace;

/// The lines of the current batch.
#[derive(Default)]
pub(super) struct OpenBatch {
    events: Vec<Imported>,
    /// The stored length of the events.
    bytes: usize,
    /// The text of the lines, if they are needed after a refusal.
    text: Vec<Vec<u8>>,
}

/// Lines that cannot be imported, because their batch is incomplete or too long.
pub(super) struct Refused {
    pub(super) place: InputPlace,
    pub(super) reason: String,
    pub(super) text: Vec<Vec<u8>>,
}

impl OpenBatch {
    /// The first line of the current batch.
    pub(super) fn first_place(&self) -> Option<InputPlace> {
        self.events.first().map(|first| first.place)
    }

    /// Ends the current batch unless `next` continues it. Returns its lines if it is incomplete.
    pub(super) fn end_before(&mut self, next: Option<&Imported>) -> Option<Refused> {
        let last = self.events.last()?;
        let (place, len) = last.batch;
        if next.is_some_and(|next| next.batch == (place + 1, len) && next.batch_start == last.batch_start) {
            return None;
        }
        Some(self.refuse(format!(
            "it begins an atomic batch of {len} events, but the line of its part {} is missing",
            place + 1
        )))
    }

    /// Adds an event after [`end_before`](Self::end_before). Returns the events if the batch is complete.
    pub(super) fn push(&mut self, event: Imported, text: Option<&[u8]>) -> Result<Vec<Imported>, Refused> {
        let (place, len) = event.batch;
        if len == 1 {
            return Ok(vec![event]);
        }
        self.bytes += event.event.check().unwrap_or_default();
        self.events.push(event);
        if let Some(text) = text {
            self.text.push(text.to_vec());
        }

        if self.events.len() != place {
            return Err(
                self.refuse(format!("it is part {place} of an atomic batch whose beginning is missing"))
            );
        }
        if self.bytes > PAYLOAD_BYTES_MAX {
            return Err(
                self.refuse(format!("it begins an atomic batch of more than {PAYLOAD_BYTES_MAX} bytes"))
            );
        }
        Ok(if place == len { std::mem::take(self).events } else { Vec::new() })
    }

    fn refuse(&mut self, reason: String) -> Refused {
        let place = self.first_place().unwrap_or(InputPlace::FIRST);
        let batch = std::mem::take(self);
        Refused { place, reason, text: batch.text }
    }
}
