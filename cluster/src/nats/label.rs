//! Keeps the identity of a store in the metadata of its stream, where no trim removes it.

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use serde_json::Value;
use strandline_core::HistoryId;
use strandline_core::cluster::{ClusterAddress, LogLabel, LogUnavailable};
use strandline_core::remote::StoreIdentity;

use super::{NatsNetwork, monitor};
use crate::network::Labels;

const KEY: &str = "strandline.store";

impl Labels for NatsNetwork {
    fn read(&self) -> BoxFuture<'_, Result<LogLabel, LogUnavailable>> {
        Box::pin(async {
            let info = self.api.info().await.map_err(|error| self.api.unavailable(&error))?;
            let identity = info.config.metadata.get(KEY).and_then(|text| text.parse().ok());
            Ok(LogLabel { identity, created: info.created.unix_timestamp_nanos() })
        })
    }

    fn write(&self, identity: StoreIdentity) -> BoxFuture<'_, Result<(), LogUnavailable>> {
        Box::pin(async move {
            let written = self.api.set_metadata(KEY, identity.to_string()).await;
            written.map_err(|error| self.api.unavailable(&error))
        })
    }

    fn others_with(&self, store: HistoryId) -> BoxFuture<'_, Vec<ClusterAddress>> {
        Box::pin(async move {
            let reports = monitor::get_all(&self.address.monitors, "/jsz?streams=true&config=true").await;
            let accounts = reports.iter().flat_map(|report| items(&report["account_details"]));
            let streams = accounts.flat_map(|account| items(&account["stream_detail"]));
            let of_store = streams.filter(|stream| store_of(stream) == Some(store));
            let mut names: BTreeSet<_> = of_store.filter_map(|stream| stream["name"].as_str()).collect();
            names.remove(self.address.name.as_str());

            let address_of = |name: &str| {
                let mut other = ClusterAddress::clone(&self.address);
                other.name = name.into();
                other
            };
            names.into_iter().map(address_of).collect()
        })
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn store_of(stream: &Value) -> Option<HistoryId> {
    let identity: StoreIdentity = stream["config"]["metadata"][KEY].as_str()?.parse().ok()?;
    Some(identity.store)
}
