//! A backend that wraps a bus.

use std::ops::{ControlFlow, Range};
use std::pin::Pin;

use strandline::bus::{
    AckRequest, BusSettings, EventBus, EventBusError, EventQuery, Found, RetentionPlan, SubscribeRequest,
    SubscriptionId, SubscriptionStatus, TrimLimits,
};
use strandline::{AppendError, Condition, Directory, Event, OwnedDraft, Query, ReadError, Seq};
use strandline_core::cluster::Health;
use strandline_core::storage::HistoryId;
use strandline_http::client::{Client, Unchanged};
use strandline_http::{
    Backend, BatchError, ConnectionLimits, JournalStatus, Server, ServerSettings, StoreHandle,
};
use tokio::net::TcpListener;

use crate::server::with_stopped_clock;

/// Like a node that is cut off, it waits forever for event 999, and for the subscription `stalled`. It drops all
/// events in place of the planned ones.
#[derive(Clone)]
pub(crate) struct Wrapper(pub(crate) EventBus);

type Published = Pin<Box<dyn Future<Output = Result<Range<Seq>, BatchError>> + Send>>;

macro_rules! forward {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($argument: $type),*) -> $result { Backend::$name(&self.0, $($argument),*) })*
    };
}

impl Backend for Wrapper {
    type Accepted = <EventBus as Backend>::Accepted;
    type Subscriber = <EventBus as Backend>::Subscriber;

    forward! {
        fn publish(event: &OwnedDraft, previous: Option<&Self::Accepted>) -> Result<Self::Accepted, AppendError>;
        fn publish_atomic(events: &[OwnedDraft], condition: Option<&Condition>) -> Published;
        fn health() -> Option<Health>;
        fn history() -> Option<HistoryId>;
        fn shares_history(history: HistoryId, last: Seq) -> bool;
        fn subscribe_in(history: HistoryId, request: SubscribeRequest) -> impl Future<Output = Result<Self::Subscriber, EventBusError>>;
        fn store_reads() -> Option<StoreHandle>;
        fn check_files(query: &EventQuery) -> Result<(), ReadError>;
        fn acknowledge(ack: AckRequest) -> impl Future<Output = Result<(), EventBusError>>;
        fn force_acknowledge(name: &str, sequence: Seq) -> impl Future<Output = Result<(), EventBusError>>;
        fn trim(limits: TrimLimits, is_dry_run: bool) -> impl Future<Output = Result<RetentionPlan, EventBusError>>;
        fn remove(name: &str) -> impl Future<Output = Result<(), EventBusError>>;
        fn find(name: &str) -> Option<SubscriptionId>;
        fn subscriptions() -> Vec<SubscriptionStatus>;
        fn first() -> Seq;
        fn last() -> Seq;
        fn journal() -> JournalStatus;
    }

    async fn confirm(&self, sequence: Seq) -> Result<(), EventBusError> {
        if sequence == Seq::new(999) {
            std::future::pending::<()>().await;
        }
        self.0.confirm(sequence).await
    }

    async fn trim_as_planned(&self, _: RetentionPlan) -> Result<RetentionPlan, EventBusError> {
        let is_dry_run = false;
        Backend::trim(&self.0, TrimLimits { bytes_max: None, age_ms_max: Some(0) }, is_dry_run).await
    }

    async fn subscribe(&self, request: SubscribeRequest) -> Result<Self::Subscriber, EventBusError> {
        if request.name.as_deref() == Some("stalled") {
            std::future::pending::<()>().await;
        }
        Backend::subscribe(&self.0, request).await
    }

    async fn read_back<R: Send + 'static>(
        &self,
        state: R,
        each: fn(&mut R, &Event<'_>),
    ) -> Result<R, ReadError> {
        self.0.read_back(state, each).await
    }

    async fn query<R: Send + 'static>(
        &self,
        query: EventQuery,
        by: Query,
        state: R,
        each: fn(&mut R, Found<'_>) -> ControlFlow<()>,
    ) -> Result<R, ReadError> {
        Backend::query(&self.0, query, by, state, each).await
    }
}

fn with_wrapper<T: Future<Output = ()>>(test: impl FnOnce(Client) -> T) {
    with_stopped_clock(async {
        let root = tempfile::tempdir().unwrap();
        let (bus, _) =
            EventBus::open_with(&Directory::open(root.path()).unwrap(), BusSettings::keep_all()).unwrap();
        let server = Server::on(Wrapper(bus), ServerSettings::default()).await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        tokio::spawn(async move {
            server.serve(listener, ConnectionLimits::default(), std::future::pending()).await
        });
        test(client).await;
    });
}

#[test]
fn a_wrapper_passes_on_tags_batches_and_conditions() {
    with_wrapper(|client| async move {
        let event = |id| {
            format!(r#"{{"specversion":"1.0","id":"{id}","source":"/a","type":"t","strandlinetags":"a"}}"#)
        };
        let unchanged = Unchanged::matching(Query::tagged("a"), 0, None);
        client.publish_if(&unchanged, &[1, 2].map(event)).await.unwrap();
        client.publish_if(&unchanged, &[event(3)]).await.unwrap_err();
        assert_eq!(client.publish(&event(3)).await.unwrap(), 3);
        assert_eq!(client.load(&unchanged).await.unwrap().0.len(), 3);
    });
}

#[tokio::test]
async fn a_backend_that_forwards_its_handle_serves_a_store() {
    let (bus, _) = EventBus::open_with(&Directory::in_memory(), BusSettings::keep_all()).unwrap();
    let server = Server::on(Wrapper(bus), ServerSettings::default()).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let store = strandline_http::connect(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
    tokio::spawn(
        async move { server.serve(listener, ConnectionLimits::default(), std::future::pending()).await },
    );

    let events = [OwnedDraft::new("opened", "/bank", b"{}".to_vec()).tagged(["account:1"])];
    let open_account = || store.append_if_async(Query::tagged("account:1"), &events);
    assert_eq!(open_account().await.unwrap(), Seq::new(1)..Seq::new(2));
    assert!(matches!(open_account().await, Err(strandline::StoreError::Conflict { .. })));
    let loaded = store.select(Query::tagged("account:1")).load_async().await.unwrap();
    assert_eq!(loaded.iter().map(|event| event.event_type()).collect::<Vec<_>>(), ["opened"]);
}
