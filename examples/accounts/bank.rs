//! The write side: accounts whose only state is their events.

use serde::{Deserialize, Serialize};
use strandline::{EventStore, Filter, OwnedDraft, OwnedEvent, Query, Seq, State, States, StoreError};

/// An event of an account. The source of the event is the name of the account.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Posting {
    Opened { balance: i64 },
    Debited { amount: u32, memo: String },
    Credited { amount: u32, memo: String },
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum BankError {
    #[error("there is no account {0}")]
    Unknown(String),
    #[error("{0} has too little money")]
    TooLittle(String),
    #[error("event {0} is not a posting: {1}")]
    Foreign(Seq, serde_json::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Posting {
    /// Returns by how much an event changes the balance of its account.
    pub(crate) fn change(event: &OwnedEvent) -> Result<i64, BankError> {
        let parsed = serde_json::from_slice(&event.content());
        let posting = parsed.map_err(|error| BankError::Foreign(event.seq(), error))?;
        Ok(match posting {
            Self::Opened { balance } => balance,
            Self::Debited { amount, .. } => -i64::from(amount),
            Self::Credited { amount, .. } => i64::from(amount),
        })
    }

    fn draft(&self, event_type: &str, account: &str) -> OwnedDraft {
        let payload = serde_json::to_vec(self).expect("a posting is valid JSON");
        OwnedDraft::new(event_type, account, payload)
    }
}

/// A request to move money.
pub(crate) struct Transfer<'a> {
    /// The id of the request. A retry has the same one.
    pub(crate) request: &'a str,
    pub(crate) from: &'a str,
    pub(crate) to: &'a str,
    pub(crate) amount: u32,
    pub(crate) memo: &'a str,
}

impl Transfer<'_> {
    /// Returns the events of the transfer, if these balances allow it.
    fn decide(&self, payer: Option<i64>, payee: Option<i64>) -> Result<Vec<OwnedDraft>, BankError> {
        let Some(balance) = payer else {
            return Err(BankError::Unknown(self.from.into()));
        };
        if payee.is_none() {
            return Err(BankError::Unknown(self.to.into()));
        }
        if balance < i64::from(self.amount) {
            return Err(BankError::TooLittle(self.from.into()));
        }
        let debit = Posting::Debited { amount: self.amount, memo: self.memo.into() };
        let credit = Posting::Credited { amount: self.amount, memo: self.memo.into() };
        Ok(vec![
            debit.draft("account.debited", self.from),
            credit.draft("account.credited", self.to).tag(self.request),
        ])
    }
}

/// Clones use the same store and the same caches.
#[derive(Clone)]
pub(crate) struct Bank {
    pub(crate) store: EventStore,
    /// The balance of each account. `None` until the account is opened.
    balances: States<Option<i64>>,
    /// The number of the credit of each request. `None` until the request is stored.
    credits: States<Option<Seq>>,
}

impl Bank {
    pub(crate) fn new(store: EventStore) -> Self {
        let balances = States::new(10_000, None, |balance, event| {
            *balance.get_or_insert(0) += Posting::change(event)?;
            Ok(())
        });
        // Few requests are retried, so they need no cache.
        let credits = States::new(0, None, |credit, event| {
            *credit = Some(event.seq());
            Ok(())
        });
        Self { store, balances, credits }
    }

    pub(crate) fn balance(&self, account: &str) -> State<Option<i64>> {
        self.balances.of(Filter::all().source(account))
    }

    /// Opens an account, unless it exists.
    pub(crate) async fn open_account(&self, name: &str, balance: i64) -> Result<(), BankError> {
        let decision = self.store.decide_on_async(self.balance(name), |existing| match existing {
            Some(_) => Ok(vec![]),
            None => Ok(vec![Posting::Opened { balance }.draft("account.opened", name)]),
        });
        decision.await.map(drop)
    }

    /// Moves money once for each request, and never overdraws an account. Returns the number of the credit, which is
    /// then durable.
    pub(crate) async fn transfer(&self, transfer: Transfer<'_>) -> Result<Seq, BankError> {
        let credit = self.credits.of(Query::tagged(transfer.request));
        let payer = self.balance(transfer.from);
        let payee = self.balance(transfer.to);
        // The last call of the rule is the one that counts.
        let mut earlier = None;
        let decision = self.store.decide_on_async((credit, payer, payee), |(credit, payer, payee)| {
            earlier = *credit;
            if credit.is_some() {
                return Ok(vec![]);
            }
            transfer.decide(*payer, *payee)
        });
        let stored = decision.await?;
        Ok(earlier.unwrap_or(stored.end.previous()))
    }
}
