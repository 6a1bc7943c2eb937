//! Keeps the identity of a store in the metadata of its stream, where no trim removes it.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use serde_json::Value;
use strandline_core::HistoryId;
use strandline_core::cluster::{ClusterAddress, LogLabel, LogUnavailable, OtherLog};
use strandline_core::remote::StoreIdentity;

use super::presence::ask_monitors;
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

    fn others_with(&self, store: HistoryId) -> BoxFuture<'_, Vec<OtherLog>> {
        Box::pin(async move {
            let reports = monitor::get_all(&self.address.monitors, "/jsz?streams=true&config=true").await;
            let accounts = reports.iter().flat_map(|report| items(&report["account_details"]));
            let streams = accounts.flat_map(|account| items(&account["stream_detail"]));
            let mut others = BTreeMap::new();
            for log in streams.filter_map(log_of).filter(|log| log.identity.store == store) {
                // Each server reports its own copy of a stream, which can be behind.
                let is_used = log.is_used;
                others.entry(log.name.clone()).or_insert(log).is_used |= is_used;
            }
            others.remove(&self.address.name);

            let mut address = ClusterAddress::clone(&self.address);
            for other in others.values_mut() {
                address.name.clone_from(&other.name);
                other.running = ask_monitors(&address).await.unwrap_or_default();
            }
            others.into_values().collect()
        })
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn log_of(stream: &Value) -> Option<OtherLog> {
    Some(OtherLog {
        name: stream["name"].as_str()?.into(),
        identity: stream["config"]["metadata"][KEY].as_str()?.parse().ok()?,
        is_used: stream["state"]["last_seq"].as_u64()? > 1,
        running: Vec::new(),
    })
}
