//! An event of the input, on its way to the journal.

use strandline_core::storage::OwnedDraft;
use strandline_http::tools::time::Doubt;

use crate::input::values::place::InputPlace;

/// An event that waits to be appended.
#[derive(Debug)]
pub(crate) struct Imported {
    pub(crate) place: InputPlace,
    /// The sequence number of an exported event. `None` if the line is not from `export`.
    pub(crate) sequence: Option<u64>,
    /// The place of the event in its atomic batch, starting with 1, and the length of the batch.
    pub(crate) batch: (usize, usize),
    /// The number of the first event of the batch, which tells it from other batches.
    pub(crate) batch_start: u64,
    pub(crate) event: OwnedDraft,
    pub(crate) form: Form,
    /// The assumption about its time.
    pub(crate) doubt: Option<Doubt>,
    pub(crate) tag_form: TagForm,
}

/// The kind of a line. Any but a plain one may be a copy from another store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Exported,
    CloudEvent,
    /// A line whose payload is the member of `--data-field`.
    Row,
    Plain,
}

/// The way in which a line states its tags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TagForm {
    /// The line does not have the member.
    Absent,
    Certain,
    /// A string such as `{a}` was read as a list, but it could be a name with brackets.
    AssumedList,
}
