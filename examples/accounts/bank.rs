//! The write side: accounts whose only state is their events.

use serde::{Deserialize, Serialize};
use strandline::{EventStore, Filter, OwnedDraft, OwnedEvent, Query, Seq, State, States, StoreError};

/// An event of an account. The source of the event is the name of the account.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Posting {
    Opened {
        balance: i64,
    },
    Debited {
        amount: u32,
        memo: String,
    },
    Credited {
        amount: u32,
        memo: String,
        /// The payer. Empty in the events of earlier versions.
        #[serde(default)]
        from: String,
    },
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum BankError {
    #[error("there is no account {0}")]
    Unknown(String),
    #[error("{0} has too little money")]
    TooLittle(String),
    #[error("{0} was used for another transfer")]
    ReusedRequestId(String),
    #[error("event {0} is not a posting: {1}")]
    Foreign(Seq, String),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Posting {
    fn read(event: &OwnedEvent) -> Result<Self, BankError> {
        let foreign = |reason| BankError::Foreign(event.seq(), reason);
        match event.event_type() {
            "account.opened" | "account.debited" | "account.credited" => {
                serde_json::from_slice(&event.content()).map_err(|error| foreign(error.to_string()))
            }
            other => Err(foreign(format!("its type is {other}"))),
        }
    }

    /// Returns by how much an event changes the balance of its account.
    pub(crate) fn change(event: &OwnedEvent) -> Result<i64, BankError> {
        Ok(match Self::read(event)? {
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

/// The stored event that has the id of a request.
#[derive(Clone)]
struct Credit {
    seq: Seq,
    account: String,
    posting: Posting,
}

impl Transfer<'_> {
    fn credit(&self) -> Posting {
        Posting::Credited { amount: self.amount, memo: self.memo.into(), from: self.from.into() }
    }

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
        Ok(vec![
            debit.draft("account.debited", self.from),
            self.credit().draft("account.credited", self.to).tag(self.request),
        ])
    }
}

/// Clones use the same store and the same caches.
#[derive(Clone)]
pub(crate) struct Bank {
    pub(crate) store: EventStore,
    /// The balance of each account. `None` until the account is opened.
    balances: States<Option<i64>>,
    /// The credit of each request. `None` until the request is stored.
    credits: States<Option<Credit>>,
}

impl Bank {
    pub(crate) fn new(store: EventStore) -> Self {
        let balances = States::new(10_000, None, |balance, event| {
            *balance.get_or_insert(0) += Posting::change(event)?;
            Ok(())
        });
        // Few requests are retried, so they need no cache.
        let credits = States::new(0, None, |credit, event| {
            let posting = Posting::read(event)?;
            *credit = Some(Credit { seq: event.seq(), account: event.source().into(), posting });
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
        let states = (credit.clone(), payer, payee);
        let decision = self.store.decide_on_async(states, |(earlier, payer, payee)| match earlier {
            None => transfer.decide(*payer, *payee),
            Some(earlier) if earlier.account == transfer.to && earlier.posting == transfer.credit() => {
                Ok(vec![])
            }
            Some(_) => Err(BankError::ReusedRequestId(transfer.request.into())),
        });
        let stored = decision.await?;
        if !stored.is_empty() {
            return Ok(stored.end.previous());
        }
        let (earlier, _position) = self.store.read_state_async(credit).await?;
        Ok(earlier.expect("an earlier attempt has stored the credit").seq)
    }
}
