//! Finds the streams of a store in the reports of a NATS server's monitoring port.

use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Label, Membership};
use crate::base::content::json::{Value, for_each_member};
use crate::remote::StoreIdentity;

/// Returns the offset of the next page, if this answer to `/jsz` was not the last one.
#[must_use]
pub fn next_page(answer: &str, offset: u64) -> Option<u64> {
    let count = items(answer, "account_details").len();
    let next = offset.saturating_add(count as u64);
    (offset < next && next < number(answer, "total")?).then_some(next)
}

impl Membership {
    /// Returns the names of this store's streams in an answer to `/jsz?streams=true&config=true`. `None` if the text
    /// is not such an answer, or if the server has not opened its streams.
    #[must_use]
    pub fn streams_in(&self, answer: &str) -> Option<Vec<String>> {
        member(answer, "streams")?;
        if member(answer, "disabled").is_some_and(|disabled| disabled.json() == "true") {
            return None;
        }
        let own = streams(answer).map(Value::json).filter(|stream| self.owns(stream));
        Some(own.filter_map(|stream| Some(member(stream, "name")?.text()?.into())).collect())
    }

    fn owns(&self, stream: &str) -> bool {
        let stated =
            metadata(stream, Label::IDENTITY_KEY).and_then(|text| text.parse::<StoreIdentity>().ok());
        if let Some((own, stated)) = self.lineage.identity.zip(stated) {
            return own.store == stated.store;
        }
        // Sessions have no identity, and the metadata can be missing.
        let has_name =
            member(stream, "name").and_then(Value::text).is_some_and(|name| *name == *self.address.name);
        let label = Label::parse(0, metadata(stream, Label::KEY).as_deref());
        has_name && !self.is_foreign(&label.register)
    }
}

fn metadata<'a>(stream: &'a str, key: &str) -> Option<Cow<'a, str>> {
    let metadata = member(member(stream, "config")?.json(), "metadata")?;
    member(metadata.json(), key)?.text()
}

fn number(object: &str, name: &str) -> Option<u64> {
    member(object, name)?.json().parse().ok()
}

fn streams(answer: &str) -> impl Iterator<Item = Value<'_>> {
    let accounts = items(answer, "account_details");
    accounts.into_iter().flat_map(|account| items(account.json(), "stream_detail"))
}

fn items<'a>(object: &'a str, name: &str) -> Vec<Value<'a>> {
    member(object, name).and_then(Value::items).unwrap_or_default()
}

fn member<'a>(object: &'a str, wanted: &str) -> Option<Value<'a>> {
    let mut found = None;
    for_each_member(object, |name, value| {
        if name.text().is_some_and(|name| name == wanted) {
            found = Some(value);
        }
    })?;
    found
}
