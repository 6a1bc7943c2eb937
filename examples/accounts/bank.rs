//! The write side: accounts whose only state is their events.

use serde::{Deserialize, Serialize};
use strandline::{
    Config, DecideError, Directory, Event, EventJournal, Filter, OpenError, OwnedDraft, Query, Seq, State,
    States,
};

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
    Journal(#[from] DecideError),
}

impl Posting {
    /// Returns by how much an event changes the balance of its account.
    pub(crate) fn change(event: &Event<'_>) -> Result<i64, BankError> {
        let posting = serde_json::from_slice(event.payload);
        Ok(match posting.map_err(|error| BankError::Foreign(event.seq, error))? {
            Self::Opened { balance } => balance,
            Self::Debited { amount, .. } => -i64::from(amount),
            Self::Credited { amount, .. } => i64::from(amount),
        })
    }

    fn draft(&self, event_type: &str, account: &str) -> OwnedDraft {
        OwnedDraft::new(event_type, account, serde_json::to_vec(self).expect("a posting is valid JSON"))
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

/// Clones use the same journal and the same caches.
#[derive(Clone)]
pub(crate) struct Bank {
    pub(crate) journal: EventJournal,
    /// The balance of each account. `None` until the account is opened.
    balances: States<Option<i64>>,
    /// The number of the credit of each request. `None` until the request is stored.
    credits: States<Option<Seq>>,
}

impl Bank {
    /// Opens the journal. This blocks, so call it before the runtime has other work.
    pub(crate) fn open(directory: &Directory, config: Config) -> Result<Self, OpenError> {
        let (journal, _) = EventJournal::open_with(directory, "event-journal", config)?;
        let balances = States::new(10_000, None, |balance, event| {
            *balance.get_or_insert(0) += Posting::change(&event.as_event())?;
            Ok(())
        });
        // Few requests are retried, so they need no cache.
        let credits = States::new(0, None, |credit, event| {
            *credit = Some(event.seq());
            Ok(())
        });
        Ok(Self { journal, balances, credits })
    }

    pub(crate) fn balance(&self, account: &str) -> State<Option<i64>> {
        self.balances.of(Filter::all().source(account))
    }

    /// Opens an account, unless it exists.
    pub(crate) async fn open_account(&self, name: &str, balance: i64) -> Result<(), BankError> {
        let stored = self.journal.decide_on_async(self.balance(name), |existing| match existing {
            Some(_) => Ok(vec![]),
            None => Ok(vec![Posting::Opened { balance }.draft("account.opened", name)]),
        });
        stored.await.map(drop)
    }

    /// Moves money once for each request, and never overdraws an account. Returns the number of the credit, which is
    /// then durable.
    pub(crate) async fn transfer(&self, transfer: Transfer<'_>) -> Result<Seq, BankError> {
        let Transfer { request, from, to, amount, memo } = transfer;
        let states = (self.credits.of(Query::tagged(request)), self.balance(from), self.balance(to));
        // The last call of the rule is the one that counts.
        let mut earlier = None;
        let stored = self.journal.decide_on_async(states, |(credit, payer, payee)| {
            earlier = *credit;
            match (credit, payer, payee) {
                (Some(_), _, _) => Ok(vec![]),
                (_, None, _) => Err(BankError::Unknown(from.into())),
                (_, _, None) => Err(BankError::Unknown(to.into())),
                (_, Some(balance), _) if *balance < i64::from(amount) => {
                    Err(BankError::TooLittle(from.into()))
                }
                _ => Ok(vec![
                    Posting::Debited { amount, memo: memo.into() }.draft("account.debited", from),
                    Posting::Credited { amount, memo: memo.into() }
                        .draft("account.credited", to)
                        .tag(request),
                ]),
            }
        });
        let stored = stored.await?;
        Ok(earlier.unwrap_or(stored.end.previous()))
    }
}
