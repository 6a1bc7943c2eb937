//! The write side: accounts whose only state is their events.

use serde::{Deserialize, Serialize};
use strandline::core::LOST_TYPE;
use strandline::{
    AppendError, Condition, Config, Directory, Event, EventDraft, EventJournal, Filter, OpenError, ReadError,
    Seq,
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
    Read(#[from] ReadError),
    #[error(transparent)]
    Append(#[from] AppendError),
}

impl Posting {
    /// Returns by how much an event changes the balance of its account.
    pub(crate) fn change(event: &Event<'_>) -> Result<i64, BankError> {
        if event.event_type == LOST_TYPE {
            return Err(BankError::Lost(event.seq));
        }
        Ok(
            match serde_json::from_slice(event.payload)
                .map_err(|error| BankError::Foreign(event.seq, error))?
            {
                Self::Opened { balance } => balance,
                Self::Debited { amount, .. } => -i64::from(amount),
                Self::Credited { amount, .. } => i64::from(amount),
            },
        )
    }

    fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a posting has only numbers and texts")
    }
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
        let is_new = Condition::unchanged(Filter::all().source(name), Seq::ZERO);
        let opened = Posting::Opened { balance }.encode();
        match self.journal.append_if_async(&is_new, &[EventDraft::new("account.opened", name, &opened)]).await
        {
            Ok(_) | Err(AppendError::Conflict { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the balance of an account, and the condition that it is still current.
    pub(crate) async fn load(&self, name: &str) -> Result<(i64, Condition), BankError> {
        let account = Filter::all().source(name);
        let history = self.journal.select(account.clone());
        let unchanged = Condition::unchanged(account, history.last_seen());
        let events = self.journal.collect_async(history).await?;
        if events.is_empty() {
            return Err(BankError::Unknown(name.into()));
        }
        let balance = events.iter().map(|event| Posting::change(&event.as_event())).sum::<Result<_, _>>()?;
        Ok((balance, unchanged))
    }

    /// Moves money, and never overdraws `from`. Returns the number of the credit, which is then durable.
    pub(crate) async fn transfer(
        &self,
        from: &str,
        to: &str,
        amount: u32,
        memo: &str,
    ) -> Result<Seq, BankError> {
        if self.journal.collect_async(self.journal.select(Filter::all().source(to)).take(1)).await?.is_empty()
        {
            return Err(BankError::Unknown(to.into()));
        }
        let debit = Posting::Debited { amount, memo: memo.into() }.encode();
        let credit = Posting::Credited { amount, memo: memo.into() }.encode();
        let both = [
            EventDraft::new("account.debited", from, &debit),
            EventDraft::new("account.credited", to, &credit),
        ];
        loop {
            // The decision depends only on the account that pays, so the condition covers only that one.
            let (balance, unchanged) = self.load(from).await?;
            if balance < i64::from(amount) {
                return Err(BankError::TooLittle(from.into()));
            }
            match self.journal.append_if_async(&unchanged, &both).await {
                Err(AppendError::Conflict { .. }) => {} // another task was faster: decide again
                appended => return Ok(appended?.end.previous()),
            }
        }
    }
}
