use strandline::{OwnedDraft, Query, States};

#[derive(serde::Deserialize)]
struct DepositedV1 {
    euros: i64,
}

#[derive(serde::Deserialize)]
struct DepositedV2 {
    cents: i64,
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = tempfile::tempdir()?;
    let store = strandline::EventStore::open(directory.path())?;
    let balances = States::new(10_000, 0_i64, |balance, event| {
        *balance += match event.event_type() {
            "deposited" => 100 * serde_json::from_slice::<DepositedV1>(&event.content())?.euros,
            "deposited.v2" => serde_json::from_slice::<DepositedV2>(&event.content())?.cents,
            other => return Err(format!("unknown type {other}").into()),
        };
        Ok(())
    });

    store.append(&[OwnedDraft::new("deposited", "/bank", r#"{"euros":5}"#).tag("account:7")])?;
    store.append(&[OwnedDraft::new("deposited.v2", "/bank", r#"{"cents":25}"#).tag("account:7")])?;
    assert_eq!(store.read_state(balances.of(Query::tagged("account:7")))?.0, 525);
    Ok(store.close()?)
}
