//! The write side: accounts whose only state is their events.

use serde::{Deserialize, Serialize};
use strandline::core::LOST_TYPE;
use strandline::{
    AppendError, Config, Directory, Event, EventJournal, Filter, Loaded, OpenError, OwnedDraft, OwnedEvent,
    Query, Seq,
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
    #[error("event {0} is lost, so the balances are unknown; restore a backup")]
    Lost(Seq),
    #[error("event {0} is not a posting: {1}")]
    Foreign(Seq, serde_json::Error),
    #[error(transparent)]
    Append(#[from] AppendError),
}

impl Posting {
    /// Returns by how much an event changes the balance of its account.
    pub(crate) fn change(event: &Event<'_>) -> Result<i64, BankError> {
        if event.event_type == LOST_TYPE {
            return Err(BankError::Lost(event.seq));
        }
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

/// Returns the balance of an account after these events.
pub(crate) fn balance(events: &[OwnedEvent], account: &str) -> Result<i64, BankError> {
    let mut own = events.iter().filter(|event| event.source() == account).peekable();
    own.peek().ok_or_else(|| BankError::Unknown(account.into()))?;
    own.map(|event| Posting::change(&event.as_event())).sum()
}

/// Clones use the same journal.
#[derive(Clone)]
pub(crate) struct Bank {
    pub(crate) journal: EventJournal,
}

impl Bank {
    /// Opens the journal. This blocks, so call it before the runtime has other work.
    pub(crate) fn open(directory: &Directory, config: Config) -> Result<Self, OpenError> {
        let (journal, _) =
            EventJournal::open_with(directory, "event-journal", Config { index_events: true, ..config })?;
        Ok(Self { journal })
    }

    /// Opens an account, unless it exists.
    pub(crate) async fn open_account(&self, name: &str, balance: i64) -> Result<(), BankError> {
        let opened = || Posting::Opened { balance }.draft("account.opened", name);
        let rule = |events: &Loaded| Ok(if events.is_empty() { vec![opened()] } else { vec![] });
        self.journal.decide_async(Filter::all().source(name), rule).await.map(drop)
    }

    /// Moves money, and never overdraws `from`. Returns the number of the credit, which is then durable.
    pub(crate) async fn transfer(
        &self,
        from: &str,
        to: &str,
        amount: u32,
        memo: &str,
    ) -> Result<Seq, BankError> {
        // Of the account that receives, only the existence matters. So its other transfers cause no conflict.
        let exists = Filter::all().source(to).event_type("account.opened");
        let stored = self.journal.decide_async(Query::of(exists).or(Filter::all().source(from)), |events| {
            balance(events, to)?;
            if balance(events, from)? < i64::from(amount) {
                return Err(BankError::TooLittle(from.into()));
            }
            Ok(vec![
                Posting::Debited { amount, memo: memo.into() }.draft("account.debited", from),
                Posting::Credited { amount, memo: memo.into() }.draft("account.credited", to),
            ])
        });
        Ok(stored.await?.end.previous())
    }
}
