//! Keeps the identity of a store and the register of its cluster in the metadata of the stream, where no trim removes them.

use async_nats::jetstream::stream::Info;
use futures_util::future::BoxFuture;
use strandline_core::cluster::{Label, LogLabel, LogUnavailable};
use strandline_core::remote::StoreIdentity;

use super::NatsNetwork;
use super::api::ApiError;
use crate::network::Labels;

impl Labels for NatsNetwork {
    fn read(&self) -> BoxFuture<'_, Result<LogLabel, LogUnavailable>> {
        Box::pin(async {
            let info = self.api.info().await.map_err(|error| self.api.unavailable(&error))?;
            let identity = info.config.metadata.get(LogLabel::KEY).and_then(|text| text.parse().ok());
            Ok(LogLabel { identity, created: info.created.unix_timestamp_nanos() })
        })
    }

    fn write(&self, identity: StoreIdentity) -> BoxFuture<'_, Result<(), LogUnavailable>> {
        Box::pin(async move {
            let written = self.api.set_metadata(LogLabel::KEY, |_| Some(identity.to_string())).await;
            written.map_err(|error| self.api.unavailable(&error))
        })
    }

    fn read_register(&self) -> BoxFuture<'_, Result<Label, LogUnavailable>> {
        Box::pin(async {
            let info = self.api.info().await.map_err(|error| self.api.unavailable(&error))?;
            Ok(label_of(&info))
        })
    }

    fn write_register(&self, label: Label) -> BoxFuture<'_, Result<(), LogUnavailable>> {
        Box::pin(async move {
            let text = |info: &Info| label.written_over(&label_of(info)).map(|label| label.text());
            let written = self.api.set_metadata(Label::KEY, text).await;
            written.map_err(|error| self.api.unavailable(&error))
        })
    }

    fn is_deleted(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { matches!(self.api.info().await, Err(ApiError::Deleted)) })
    }
}

pub(super) fn label_of(info: &Info) -> Label {
    let created = u64::try_from(info.created.unix_timestamp_nanos() / 1_000).unwrap_or_default();
    Label::parse(created, info.config.metadata.get(Label::KEY).map(String::as_str))
}
