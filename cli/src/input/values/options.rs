//! The settings of a reader.

use strandline_core::base::PAYLOAD_BYTES_MAX;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    /// The maximum length of the decoded text of a value.
    pub(crate) bytes_max: usize,
    pub(crate) splits_arrays: bool,
    /// Whether to search damaged text for records, and to return the rest.
    pub(crate) salvages: bool,
    /// Whether to search damaged indented JSON for records, and to report the rest as invalid.
    pub(crate) skips: bool,
}

impl Options {
    /// The settings for values that are payloads themselves.
    pub(crate) const OF_PAYLOADS: Self =
        Self { bytes_max: PAYLOAD_BYTES_MAX, splits_arrays: false, salvages: false, skips: false };
}
