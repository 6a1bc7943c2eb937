//! Finds or creates a stream when a program starts.

use std::time::Duration;

use async_nats::jetstream::ErrorCode;
use async_nats::jetstream::stream::{Config, Info};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::api::{ApiError, StreamApi};
use super::{MESSAGE_MAX, NatsError};

/// The time in which servers that have just started or failed elect their leaders.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// The time before the next attempt.
const RETRY: Duration = Duration::from_millis(250);
/// The first size to try if the servers do not report their storage.
const GUESSED_BYTES: i64 = 1 << 40;

/// Repeats a request while the servers start or elect a leader. Returns all other errors at once.
pub(super) async fn retry<T, F: Future<Output = Result<T, ApiError>>>(
    request: impl Fn() -> F,
) -> Result<T, ApiError> {
    let deadline = Instant::now() + ELECTION_TIMEOUT;
    let mut log_at = Some(Instant::now() + super::TIMEOUT * 2);
    loop {
        match request().await {
            Err(error) if is_transient(&error) && Instant::now() < deadline => {
                if log_at.take_if(|at| Instant::now() >= *at).is_some() {
                    tracing::warn!("waiting for the stream: {error}");
                }
                sleep(RETRY).await;
            }
            outcome => return outcome,
        }
    }
}

/// Returns the state of the stream, or `None` if it does not exist.
pub(super) async fn find(api: &StreamApi) -> Result<Option<Info>, NatsError> {
    match retry(|| api.info()).await {
        Ok(info) => Ok(Some(info)),
        Err(ApiError::Deleted) => Ok(None),
        Err(error) => Err(api.failed(&error)),
    }
}

/// Creates the stream, unless another program is faster.
pub(super) async fn create(api: &StreamApi, config: &Config) -> Result<Info, ApiError> {
    retry(|| async {
        let created = api.request(format!("STREAM.CREATE.{}", api.name), &json!(config)).await;
        match (created, api.info().await) {
            (Err(error), Err(ApiError::Deleted)) => Err(error),
            (Ok(_), Err(ApiError::Deleted)) => Err(ApiError::NoLeader),
            (_, info) => info,
        }
    })
    .await
}

/// Creates the stream of a cluster with a limit below the storage of the servers. A server that is full stops
/// the stream, which then cannot even be trimmed.
pub(super) async fn create_log(
    api: &StreamApi,
    mut config: Config,
    wanted_bytes: Option<i64>,
    free_bytes: Option<u64>,
) -> Result<Info, NatsError> {
    let free_bytes = free_bytes.and_then(|bytes| i64::try_from(bytes).ok());
    let smallest = i64::try_from(MESSAGE_MAX).unwrap_or(i64::MAX);
    let default_bytes = free_bytes.map_or(GUESSED_BYTES, |free| smallest.max(free / 2));
    config.max_bytes = wanted_bytes.unwrap_or(default_bytes);
    if free_bytes.is_some_and(|free| config.max_bytes > free - free / 10) {
        // Another node may just have reserved the storage for the same stream.
        return find(api).await?.ok_or_else(|| too_large(api, &config));
    }

    let mut is_guess = wanted_bytes.is_none() && free_bytes.is_none();
    loop {
        match create(api, &config).await {
            // A guess can be just as large as the storage of the servers or the account.
            Ok(info) if is_guess && info.config.max_bytes == config.max_bytes => {
                return update(api, &Config { max_bytes: config.max_bytes / 2, ..info.config }).await;
            }
            Err(error)
                if lacks_storage(&error) && wanted_bytes.is_none() && config.max_bytes >= 4 * smallest =>
            {
                config.max_bytes /= 2;
                is_guess = true;
            }
            outcome => return outcome.map_err(|error| explain(api, &config, &error)),
        }
    }
}

/// Lets a stream that another program has created accept several records at once.
pub(super) async fn allow_batches(api: &StreamApi, found: Config) -> Result<(), NatsError> {
    if found.allow_atomic_publish {
        return Ok(());
    }
    let updated = update(api, &Config { allow_atomic_publish: true, ..found }).await?;
    if updated.config.allow_atomic_publish {
        return Ok(());
    }
    Err(api.failed(&"the servers do not support atomic batches; update them"))
}

/// Adds the remedy to an error of [`create`].
pub(super) fn explain(api: &StreamApi, config: &Config, error: &ApiError) -> NatsError {
    let remedy = match code(error) {
        _ if lacks_storage(error) && config.max_bytes > 0 => return too_large(api, config),
        _ if lacks_storage(error) => "; raise `max_file_store` of the servers",
        Some(ErrorCode::STREAM_REPLICAS_NOT_SUPPORTED | ErrorCode::CLUSTER_NO_PEERS) => {
            "; start a NATS server for each replica, or use fewer (`relay --replicas 1`, or `NatsSettings::replicas` in a program)"
        }
        Some(_) => "; choose another name or other settings",
        None => "",
    };
    api.failed(&format!("it cannot be created with {} replicas: {error}{remedy}", config.num_replicas))
}

async fn update(api: &StreamApi, config: &Config) -> Result<Info, NatsError> {
    let updated = retry(|| async {
        api.request(format!("STREAM.UPDATE.{}", api.name), &json!(config)).await?;
        api.info().await
    });
    updated.await.map_err(|error| api.failed(&format!("it cannot be changed: {error}")))
}

fn too_large(api: &StreamApi, config: &Config) -> NatsError {
    api.failed(&format!(
        "it needs {} bytes and a reserve on each server, but they have less; choose a smaller size (`--stream-size`, or `NatsSettings::max_bytes` in a program), or raise `max_file_store` of the servers",
        config.max_bytes
    ))
}

fn code(error: &ApiError) -> Option<ErrorCode> {
    match error {
        ApiError::Server(error) => Some(error.error_code()),
        _ => None,
    }
}

fn lacks_storage(error: &ApiError) -> bool {
    match code(error) {
        Some(ErrorCode::STORAGE_RESOURCES_EXCEEDED | ErrorCode::STREAM_MAX_STREAM_BYTES_EXCEEDED) => true,
        Some(ErrorCode::CLUSTER_NO_PEERS) => error.to_string().contains("insufficient storage"),
        _ => false,
    }
}

fn is_transient(error: &ApiError) -> bool {
    match code(error) {
        // The last server may still be starting.
        Some(ErrorCode::CLUSTER_NO_PEERS) => !lacks_storage(error),
        // Another node is creating the stream.
        Some(ErrorCode::STREAM_NAME_EXIST) => true,
        _ => matches!(error, ApiError::NoLeader | ApiError::Disconnected),
    }
}
