//! A backend that reports the health of a node, so that the tests need no cluster.

use std::ops::{ControlFlow, Range};
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use strandline::bus::{
    AckRequest, EventBus, EventBusError, EventQuery, Found, RetentionPlan, SubscribeRequest, SubscriptionId,
    SubscriptionStatus, TrimLimits,
};
use strandline::{AppendError, Condition, Event, OwnedDraft, Query, ReadError, Seq};
use strandline_core::cluster::Health;
use strandline_core::storage::HistoryId;
use strandline_http::{Backend, BatchError, JournalStatus, StoreHandle};

pub(crate) type SharedHealth = Arc<Mutex<Health>>;

#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) bus: EventBus,
    pub(crate) health: SharedHealth,
}

type Published = Pin<Box<dyn Future<Output = Result<Range<Seq>, BatchError>> + Send>>;

macro_rules! forward {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($argument: $type),*) -> $result { Backend::$name(&self.bus, $($argument),*) })*
    };
}

impl Backend for Node {
    type Accepted = <EventBus as Backend>::Accepted;
    type Subscriber = <EventBus as Backend>::Subscriber;

    forward! {
        fn publish(event: &OwnedDraft, previous: Option<&Self::Accepted>) -> Result<Self::Accepted, AppendError>;
        fn publish_atomic(events: &[OwnedDraft], condition: Option<&Condition>) -> Published;
        fn confirm(sequence: Seq) -> impl Future<Output = Result<(), EventBusError>>;
        fn shares_history(history: HistoryId, last: Seq) -> bool;
        fn subscribe(request: SubscribeRequest) -> impl Future<Output = Result<Self::Subscriber, EventBusError>>;
        fn subscribe_in(history: HistoryId, request: SubscribeRequest) -> impl Future<Output = Result<Self::Subscriber, EventBusError>>;
        fn store_reads() -> Option<StoreHandle>;
        fn check_files(query: &EventQuery) -> Result<(), ReadError>;
        fn acknowledge(ack: AckRequest) -> impl Future<Output = Result<(), EventBusError>>;
        fn force_acknowledge(name: &str, sequence: Seq) -> impl Future<Output = Result<(), EventBusError>>;
        fn trim(limits: TrimLimits, is_dry_run: bool) -> impl Future<Output = Result<RetentionPlan, EventBusError>>;
        fn trim_as_planned(plan: RetentionPlan) -> impl Future<Output = Result<RetentionPlan, EventBusError>>;
        fn remove(name: &str) -> impl Future<Output = Result<(), EventBusError>>;
        fn find(name: &str) -> Option<SubscriptionId>;
        fn subscriptions() -> Vec<SubscriptionStatus>;
        fn first() -> Seq;
        fn last() -> Seq;
        fn journal() -> JournalStatus;
    }

    fn health(&self) -> Option<Health> {
        Some(self.health.lock().unwrap().clone())
    }

    fn history(&self) -> Option<HistoryId> {
        None
    }

    async fn read_back<R: Send + 'static>(
        &self,
        state: R,
        each: fn(&mut R, &Event<'_>),
    ) -> Result<R, ReadError> {
        self.bus.read_back(state, each).await
    }

    async fn query<R: Send + 'static>(
        &self,
        query: EventQuery,
        by: Query,
        state: R,
        each: fn(&mut R, Found<'_>) -> ControlFlow<()>,
    ) -> Result<R, ReadError> {
        Backend::query(&self.bus, query, by, state, each).await
    }
}
