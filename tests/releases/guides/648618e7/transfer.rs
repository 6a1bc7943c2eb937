use strandline::{AppendError, Condition, EventDraft, EventJournal, Filter};

type Error = Box<dyn std::error::Error + Send + Sync>;

fn transfer(journal: &EventJournal, from: &str, to: &str, amount: u32) -> Result<(), Error> {
    let (debit, credit) = (format!("-{amount}"), format!("{amount}"));
    let both = [
        EventDraft::new("debited", from, debit.as_bytes()),
        EventDraft::new("credited", to, credit.as_bytes()),
    ];
    loop {
        let account = Filter::all().source(from);
        let history = journal.select(account.clone());
        let unchanged = Condition::unchanged(account, history.last_seen());
        let mut balance = 0;
        for event in history {
            balance += std::str::from_utf8(event?.payload())?.parse::<i64>()?;
        }
        if balance < i64::from(amount) {
            return Err("too little money".into());
        }
        match journal.append_if(&unchanged, &both) {
            Err(AppendError::Conflict { .. }) => {} // another writer was faster: decide again
            appended => return Ok(appended.map(drop)?),
        }
    }
}

fn main() -> Result<(), Error> {
    let directory = tempfile::tempdir()?;
    let journal = EventJournal::open(directory.path())?;
    journal.append(EventDraft::new("credited", "/accounts/ann", b"100"))?;
    transfer(&journal, "/accounts/ann", "/accounts/bob", 70)?;
    assert!(transfer(&journal, "/accounts/ann", "/accounts/bob", 70).is_err());
    Ok(journal.close()?)
}
