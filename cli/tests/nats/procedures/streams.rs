//! The requests of the commands `nats stream rm`, `info`, `edit`, `backup` and `restore`.

use futures_util::StreamExt as _;
use serde_json::json;

use super::*;

/// The result of `nats stream backup`.
pub(super) struct StreamBackup {
    /// The configuration and the state.
    head: Value,
    chunks: Vec<Vec<u8>>,
    created: jiff::Timestamp,
}

impl Site {
    /// Runs `work` with a client of the last server.
    pub(super) fn with_client<T>(&self, work: impl AsyncFnOnce(async_nats::Client) -> T) -> T {
        let addresses = self.servers.addresses();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let client = async_nats::connect(addresses.rsplit(',').next().unwrap()).await.unwrap();
            tokio::time::timeout(PATIENCE, work(client)).await.unwrap()
        })
    }

    pub(super) fn delete_stream(&self, name: &str) {
        // The servers ignore the request while they elect a leader.
        wait_until("the stream is deleted", || {
            let deleted = self.with_client(async |client| jetstream::new(client).delete_stream(name).await);
            deleted.err().is_none_or(|error| error.to_string().contains("not found"))
        });
    }

    /// Repeats a request about the stream of the cluster until it succeeds.
    pub(super) fn ask_stream(&self, verb: &str, body: &Value) -> Value {
        let subject = format!("$JS.API.STREAM.{verb}.{}", self.cluster);
        let mut answer = Value::Null;
        wait_until(&format!("{subject} succeeds"), || {
            let request = async |client: async_nats::Client| {
                client.request(subject.clone(), body.to_string().into()).await
            };
            let Ok(message) = self.with_client(request) else { return false };
            answer = serde_json::from_slice(&message.payload).unwrap();
            answer["error"].is_null()
        });
        answer
    }

    pub(super) fn stream_info(&self) -> Value {
        let mut info = Value::Null;
        wait_until("the stream has a leader", || {
            info = self.ask_stream("INFO", &json!({}));
            info["cluster"]["leader"].is_string()
        });
        info
    }

    pub(super) fn metadata(&self) -> Value {
        self.stream_info()["config"]["metadata"].take()
    }

    /// Replaces all keys of the metadata.
    pub(super) fn set_metadata(&self, metadata: Value) {
        let mut config = self.stream_info()["config"].take();
        config["metadata"] = metadata;
        self.ask_stream("UPDATE", &config);
    }

    /// Replaces the stream by one that has only its first record.
    pub(super) fn keep_only_first_record(&self) {
        let config = self.stream_info()["config"].take();
        let first = self.with_client(async |client| {
            let stream = jetstream::new(client).get_stream(&self.cluster).await.unwrap();
            stream.get_raw_message(1).await.unwrap()
        });
        self.delete_stream(&self.cluster);
        self.ask_stream("CREATE", &config);
        self.stream_info();
        self.with_client(async |client| {
            jetstream::new(client).publish(first.subject, first.payload).await.unwrap().await.unwrap();
        });
    }

    pub(super) fn back_up_stream(&self) -> StreamBackup {
        let created = self.stream_info()["created"].as_str().unwrap().parse().unwrap();
        self.with_client(async |client| {
            let inbox = client.new_inbox();
            let mut delivered = client.subscribe(inbox.clone()).await.unwrap();
            let subject = format!("$JS.API.STREAM.SNAPSHOT.{}", self.cluster);
            let request = json!({ "deliver_subject": inbox, "no_consumers": true });
            let answer = client.request(subject, request.to_string().into()).await.unwrap();
            let answer: Value = serde_json::from_slice(&answer.payload).unwrap();
            assert!(answer["error"].is_null(), "{answer}");

            let mut chunks = Vec::new();
            while let Some(chunk) = delivered.next().await.filter(|chunk| !chunk.payload.is_empty()) {
                chunks.push(chunk.payload.to_vec());
                if let Some(reply) = chunk.reply {
                    client.publish(reply, "".into()).await.unwrap();
                }
            }
            let head = json!({ "config": answer["config"], "state": answer["state"] });
            StreamBackup { head, chunks, created }
        })
    }

    /// Replaces the stream by its backup.
    pub(super) fn restore_stream(&self, backup: &StreamBackup) {
        // Two streams count as the same one if they were created within two seconds.
        let later = backup.created + Duration::from_secs(4);
        wait_until("the backup has an age", || jiff::Timestamp::now() > later);
        self.delete_stream(&self.cluster);

        let accepted = self.ask_stream("RESTORE", &backup.head);
        let subject = accepted["deliver_subject"].as_str().unwrap();
        self.with_client(async |client| {
            let send = async |chunk: &[u8]| {
                let request = async_nats::Request::new().payload(chunk.to_vec().into()).timeout(None);
                client.send_request(subject.to_owned(), request).await.unwrap().payload
            };
            for chunk in &backup.chunks {
                send(chunk).await;
            }
            let answer: Value = serde_json::from_slice(&send(&[]).await).unwrap();
            assert!(answer["error"].is_null(), "{answer}");
        });
        self.stream_info();
    }
}
