use strandline::{EventStore, Filter, OwnedDraft, Query, State, States};

type Error = Box<dyn std::error::Error>;

const SAVED: &str = "saved.v2";

/// Call this once for each account, and pass clones of the result to your decisions.
fn balance_of(store: &EventStore, balances: &States<i64>, account: &str) -> Result<State<i64>, Error> {
    let state = balances.of(Query::tagged(account));
    let saved = Query::of(Filter::all().event_type(SAVED)).tag(&format!("saved:{account}"));
    let newest = store.select(saved).backwards().limit(1).load()?;
    let Some(event) = newest.first().filter(|event| !event.is_erased()) else { return Ok(state) };
    let (value, position): (i64, String) = serde_json::from_slice(&event.content())?;
    Ok(state.start_from(value, position.parse()?))
}

fn main() -> Result<(), Error> {
    let directory = tempfile::tempdir()?;
    let store = strandline::EventStore::open(directory.path())?;
    let balances = States::new(10_000, 0_i64, |balance, event| {
        *balance += serde_json::from_slice::<i64>(&event.content())?;
        Ok(())
    });
    let deposit = [OwnedDraft::new("deposited", "/bank", "100").tag("account:7")];
    store.append(&deposit)?;

    let (value, position) = store.read_state(balance_of(&store, &balances, "account:7")?)?;
    let payload = serde_json::to_vec(&(value, position.to_string()))?;
    store.append(&[OwnedDraft::new(SAVED, "/bank", payload).tag("saved:account:7")])?;

    store.append(&deposit)?;
    assert_eq!(store.read_state(balance_of(&store, &balances, "account:7")?)?.0, 200);
    Ok(store.close()?)
}
