//! Keeps the identity of a store and the register of its cluster in the metadata of the stream, where no trim removes them.

use async_nats::jetstream::stream::Info;
use strandline_core::cluster::Label;

pub(super) fn label_of(info: &Info) -> Label {
    let created = u64::try_from(info.created.unix_timestamp_nanos() / 1_000).unwrap_or_default();
    Label::in_metadata(created, |key| info.config.metadata.get(key).map(String::as_str))
}

/// Returns the entries that give a stream this label. There are none if it needs no change.
pub(super) fn entries_for(label: &Label, info: &Info) -> Vec<(&'static str, String)> {
    let Some(label) = label.written_over(&label_of(info)) else { return Vec::new() };
    let mut entries = vec![(Label::KEY, label.text())];
    entries.extend(label.identity.map(|identity| (Label::IDENTITY_KEY, identity.to_string())));
    entries
}
