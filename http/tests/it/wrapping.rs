//! A backend that was written before the trait had atomic batches.

use std::ops::ControlFlow;

use strandline::bus::{
    AckRequest, EventBus, EventBusError, EventQuery, Found, RetentionPlan, SubscribeRequest, SubscriptionId,
    SubscriptionStatus, TrimLimits,
};
use strandline::{AppendError, Event, EventDraft, ReadError, Seq};
use strandline_http::client::{Client, ClientError};
use strandline_http::{Backend, ConnectionLimits, JournalStatus, Server, ServerSettings};
use tokio::net::TcpListener;

use crate::server::with_stopped_clock;

#[derive(Clone)]
struct Wrapper(EventBus);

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
        fn subscribe(request: SubscribeRequest) -> impl Future<Output = Result<Self::Subscriber, EventBusError>>;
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

#[test]
fn a_backend_without_batches_refuses_them() {
    with_stopped_clock(async {
        let root = tempfile::tempdir().unwrap();
        let server = Server::on(Wrapper(EventBus::open(root.path()).unwrap()), ServerSettings::default())
            .await
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        tokio::spawn(async move {
            server.serve(listener, ConnectionLimits::default(), std::future::pending()).await
        });
        let event = |id| format!(r#"{{"specversion":"1.0","id":"{id}","source":"/a","type":"t"}}"#);
        let refused = client.publish_atomic(&[1, 2].map(event)).await.unwrap_err();
        assert!(matches!(&refused, ClientError::Refused { status, .. } if *status == 501), "{refused}");
        assert!(refused.to_string().contains("implement `Backend::publish_atomic`"), "{refused}");
        assert_eq!(client.publish(&event(2)).await.unwrap(), 1);
    });
}
