use strandline::{OwnedDraft, Query, States, StoreError};

#[derive(serde::Deserialize)]
struct Deposited {
    cents: i64,
}

fn balances(skipped: &'static [u64]) -> States<i64> {
    States::new(10_000, 0, move |balance, event| {
        match serde_json::from_slice::<Deposited>(&event.content()) {
            Ok(deposited) => *balance += deposited.cents,
            Err(_) if skipped.contains(&event.seq().get()) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    })
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = tempfile::tempdir()?;
    let store = strandline::EventStore::open(directory.path())?;
    let deposit = |json: &'static str| [OwnedDraft::new("deposited", "/bank", json).tag("account:7")];
    store.append(&deposit(r#"{"cents":100}"#))?;
    store.append(&deposit(r#"{"cnets":50}"#))?;

    let failed = store.read_state(balances(&[]).of(Query::tagged("account:7")));
    assert!(matches!(failed, Err(StoreError::Fold { seq, .. }) if seq.get() == 2));

    let corrected = balances(&[2]);
    store.append(&deposit(r#"{"cents":50}"#))?; // replaces event 2
    assert_eq!(store.read_state(corrected.of(Query::tagged("account:7")))?.0, 150);
    Ok(store.close()?)
}
