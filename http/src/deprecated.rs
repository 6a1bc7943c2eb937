//! The names of 249e39d that have other names now. `docs/upgrading-from-249e39d.md` lists those without an alias.
#![allow(deprecated, reason = "old names refer to each other")]

use strandline_core::{Filter, Seq};

use crate::Gap;
use crate::client::{Client, ClientError, Received, SubscribeRequest, Subscriber};
use crate::cloud_event::CloudEvent;
use crate::publish::validate;
// The compiler gives no warning for the deprecated name of a trait.
pub use crate::{Backend as Shell, PublishTicket as Accepted};

#[doc(hidden)]
#[deprecated = "the server checks the events that it is sent"]
pub type BadAttribute = validate::BadAttribute;

impl CloudEvent<'_> {
    #[doc(hidden)]
    #[deprecated = "the server checks the events that it is sent"]
    pub fn check(&self) -> Result<(), BadAttribute> {
        validate::check(self)
    }
}

#[doc(hidden)]
#[deprecated = "use `SubscribeRequest`"]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Follow {
    pub subscription: Option<String>,
    pub last_sequence: Option<u64>,
    pub filter: Filter,
}

impl Follow {
    pub fn live() -> Self {
        Self::default()
    }

    pub fn durable(name: &str) -> Self {
        Self { subscription: Some(name.into()), ..Self::default() }
    }

    pub fn after(self, last_sequence: u64) -> Self {
        Self { last_sequence: Some(last_sequence), ..self }
    }
}

#[doc(hidden)]
#[deprecated = "use `Received`"]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Delivered {
    Event { sequence: u64, event_type: String, data: String },
    Gap(Gap),
    Awaiting { sequence: u64 },
}

impl Client {
    #[doc(hidden)]
    #[deprecated = "use `subscribe`"]
    pub fn follow(&self, follow: Follow) -> Subscriber {
        self.subscribe(SubscribeRequest {
            name: follow.subscription.map(Into::into),
            filter: follow.filter,
            last_sequence: follow.last_sequence.map(Seq::new),
            ..SubscribeRequest::default()
        })
    }
}

impl Subscriber {
    #[doc(hidden)]
    #[deprecated = "use `recv`"]
    pub async fn next(&mut self) -> Result<Delivered, ClientError> {
        Ok(match self.recv().await? {
            Received::Event { sequence, event_type, data } => Delivered::Event { sequence, event_type, data },
            Received::Gap(gap) => Delivered::Gap(gap),
            Received::AwaitingAck { sequence } => Delivered::Awaiting { sequence },
        })
    }
}
