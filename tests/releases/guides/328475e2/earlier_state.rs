use strandline::{EventStore, OwnedDraft, Query, Timestamp};

type Error = Box<dyn std::error::Error>;

fn balance_before(store: &EventStore, account: &str, moment: Timestamp) -> Result<i64, Error> {
    let mut balance = 0;
    for event in store.select(Query::tagged(account)) {
        let event = event?;
        if event.timestamp() >= moment {
            break;
        }
        balance += serde_json::from_slice::<i64>(&event.content())?;
    }
    Ok(balance)
}

fn main() -> Result<(), Error> {
    let directory = tempfile::tempdir()?;
    let store = strandline::EventStore::open(directory.path())?;
    let deposit = OwnedDraft::new("deposited", "/bank", "100").tag("account:7");
    let new_year = Timestamp::from_millis(1_767_225_600_000);
    store.append(&[deposit.clone().at(Timestamp::from_millis(0))])?;
    store.append(&[deposit.at(new_year)])?;
    assert_eq!(balance_before(&store, "account:7", new_year)?, 100);
    Ok(store.close()?)
}
