use serde::{Deserialize, Serialize};
use strandline::{EventStore, OwnedDraft, Query, States};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Serialize, Deserialize)]
enum Posting {
    Deposited { cents: u32 },
    Withdrawn { cents: u32 },
}

fn draft(account: &str, posting: &Posting) -> Result<OwnedDraft, Error> {
    Ok(OwnedDraft::new("posting", "/bank", serde_json::to_vec(posting)?).tag(account))
}

fn main() -> Result<(), Error> {
    let directory = tempfile::tempdir()?;
    let store = EventStore::open(directory.path())?;

    // Each balance starts at 0, and up to 10,000 balances stay in memory.
    let balances = States::new(10_000, 0_i64, |balance, event| {
        match serde_json::from_slice(&event.content())? {
            Posting::Deposited { cents } => *balance += i64::from(cents),
            Posting::Withdrawn { cents } => *balance -= i64::from(cents),
        }
        Ok(())
    });
    let withdraw = |account: &str, cents: u32| {
        store.decide_on(balances.of(Query::tagged(account)), |balance| -> Result<_, Error> {
            if *balance < i64::from(cents) {
                return Err(format!("{account} has only {balance} cents").into());
            }
            Ok(vec![draft(account, &Posting::Withdrawn { cents })?])
        })
    };

    store.append(&[draft("account:7", &Posting::Deposited { cents: 100 })?])?;
    withdraw("account:7", 70)?;
    assert_eq!(withdraw("account:7", 70).unwrap_err().to_string(), "account:7 has only 30 cents");

    let (balance, _position) = store.read_state(balances.of(Query::tagged("account:7")))?;
    assert_eq!(balance, 30);
    Ok(store.close()?)
}
