//! Backends that wrap a bus: one from before the trait had atomic batches and tags, and one that serves a store.

use std::ops::{ControlFlow, Range};
use std::pin::Pin;

use strandline::bus::{
    AckRequest, BusSettings, EventBus, EventBusError, EventQuery, Found, RetentionPlan, SubscribeRequest,
    SubscriptionId, SubscriptionStatus, TrimLimits,
};
use strandline::{
    AppendError, Condition, Directory, Event, EventDraft, Filter, OwnedDraft, Query, ReadError, Seq,
};
use strandline_http::client::{Client, ClientError, Unchanged};
use strandline_http::{
    Backend, BatchError, ConnectionLimits, JournalStatus, Server, ServerSettings, StoreHandle,
};
use tokio::net::TcpListener;

use crate::server::with_stopped_clock;

/// Like a node that is cut off, it waits forever for event 999, and for the subscription `stalled`.
#[derive(Clone)]
pub(crate) struct Wrapper(pub(crate) EventBus);

macro_rules! forward {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($argument: $type),*) -> $result { Backend::$name(&self.0, $($argument),*) })*
    };
}

impl Backend for Wrapper {
    type Accepted = <EventBus as Backend>::Accepted;
    type Subscriber = <EventBus as Backend>::Subscriber;

    forward! {
        fn publish(event: EventDraft<'_>, previous: Option<&Self::Accepted>) -> Result<Self::Accepted, AppendError>;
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

    async fn catch_up(&self, sequence: Seq) {
        if sequence == Seq::new(999) {
            std::future::pending::<()>().await;
        }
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
        state: R,
        each: fn(&mut R, Found<'_>) -> ControlFlow<()>,
    ) -> Result<R, ReadError> {
        Backend::query(&self.0, query, state, each).await
    }
}

fn with_wrapper<T: Future<Output = ()>>(test: impl FnOnce(Client, EventBus) -> T) {
    with_stopped_clock(async {
        let root = tempfile::tempdir().unwrap();
        let (bus, _) =
            EventBus::open_with(&Directory::open(root.path()).unwrap(), BusSettings::keep_all()).unwrap();
        let server = Server::on(Wrapper(bus.clone()), ServerSettings::default()).await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        tokio::spawn(async move {
            server.serve(listener, ConnectionLimits::default(), std::future::pending()).await
        });
        test(client, bus).await;
    });
}

#[test]
fn a_backend_without_batches_refuses_them() {
    with_wrapper(|client, _| async move {
        let event = |id| format!(r#"{{"specversion":"1.0","id":"{id}","source":"/a","type":"t"}}"#);
        let refused = client.publish_atomic(&[1, 2].map(event)).await.unwrap_err();
        assert!(matches!(&refused, ClientError::Refused { status, .. } if *status == 501), "{refused}");
        assert!(refused.to_string().contains("implement `Backend::publish_atomic`"), "{refused}");
        assert_eq!(client.publish(&event(2)).await.unwrap(), 1);
    });
}

#[test]
fn a_backend_without_tags_refuses_them_and_their_queries() {
    with_wrapper(|client, _| async move {
        let plain = r#"{"specversion":"1.0","id":"1","source":"/a","type":"t"}"#;
        assert_eq!(client.publish(&plain.replace("/a", "/c")).await.unwrap(), 1);
        let tagged = plain.replace('}', r#","strandlinetags":"a"}"#);
        let mut refusals = vec![
            client.publish(&tagged).await.unwrap_err(),
            client.publish_atomic(&[&tagged]).await.unwrap_err(),
        ];
        for query in
            [Query::tagged("a"), Query::of(Filter::all().source("/a")).or(Filter::all().event_type("t"))]
        {
            let unchanged = Unchanged::matching(query, 0, None);
            refusals.push(client.publish_if(&unchanged, &[plain]).await.unwrap_err());
            refusals.push(client.load(&unchanged).await.unwrap_err());
        }
        for refused in refusals {
            assert!(matches!(&refused, ClientError::Refused { status, .. } if *status == 501), "{refused}");
            assert!(refused.to_string().contains("tags"), "{refused}");
        }
        assert_eq!(client.publish(plain).await.unwrap(), 2);
        for (source, count) in [("/a", 1), ("/b", 0)] {
            assert_eq!(client.load(&Unchanged::new(&[source], 0, None)).await.unwrap().0.len(), count);
        }
    });
}

#[test]
fn a_backend_without_tags_refuses_a_page_that_would_lose_the_attribute() {
    with_wrapper(|client, bus| async move {
        let tagged = r#"{"specversion":"1.0","id":"1","source":"/a","type":"t","strandlinetags":"a"}"#;
        let events = [
            OwnedDraft::new("t", "/a", tagged).tag("a"),
            OwnedDraft::new("t", "/a", "{}"),
            OwnedDraft::new("t", "/b", r#"{"strandlinetags":"a"}"#),
        ];
        bus.events().append_tagged(None, &events).unwrap();
        let refused = client.load(&Unchanged::new(&["/a"], 0, None)).await.unwrap_err();
        assert!(matches!(&refused, ClientError::Refused { status, .. } if *status == 501), "{refused}");
        assert!(refused.to_string().contains("implement `Backend::query_tagged`"), "{refused}");
        assert_eq!(client.load(&Unchanged::new(&["/b"], 0, None)).await.unwrap().0.len(), 1);
    });
}

/// Forwards the required methods, and the two that a store needs.
#[derive(Clone)]
pub(crate) struct StoreWrapper(pub(crate) EventBus);

type Published = Pin<Box<dyn Future<Output = Result<Range<Seq>, BatchError>> + Send>>;

impl Backend for StoreWrapper {
    type Accepted = <EventBus as Backend>::Accepted;
    type Subscriber = <EventBus as Backend>::Subscriber;

    forward! {
        fn store_reads() -> Option<StoreHandle>;
        fn publish_atomic_tagged(events: &[OwnedDraft], condition: Option<&Condition>) -> Published;
        fn subscribe(request: SubscribeRequest) -> impl Future<Output = Result<Self::Subscriber, EventBusError>>;
        fn publish(event: EventDraft<'_>, previous: Option<&Self::Accepted>) -> Result<Self::Accepted, AppendError>;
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
        state: R,
        each: fn(&mut R, Found<'_>) -> ControlFlow<()>,
    ) -> Result<R, ReadError> {
        Backend::query(&self.0, query, state, each).await
    }
}

#[tokio::test]
async fn a_backend_that_forwards_its_handle_serves_a_store() {
    let (bus, _) = EventBus::open_with(&Directory::in_memory(), BusSettings::keep_all()).unwrap();
    let server = Server::on(StoreWrapper(bus), ServerSettings::default()).await.unwrap();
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
