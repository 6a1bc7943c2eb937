use strandline::{EventStore, OwnedDraft, Query, States};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = tempfile::tempdir()?;
    let store = EventStore::open(directory.path())?;
    let sales = States::new(1_000, 0_u32, |sold, _event| {
        *sold += 1;
        Ok(())
    });
    let ticket = [OwnedDraft::new("ticket.sold", "/shop", "{}").tag("concert:9")];

    store.append(&ticket)?;
    let (sold, position) = store.read_state(sales.of(Query::tagged("concert:9")))?;
    let saved = (sold, position.to_string()); // such as (1, "1@9f3b5c0d12e4a678")

    store.append(&ticket)?;
    let concert = sales.of(Query::tagged("concert:9")).start_from(saved.0, saved.1.parse()?);
    assert_eq!(store.read_state(concert.clone())?.0, 2);
    store.append(&ticket)?;
    assert_eq!(store.read_state(concert.clone())?.0, 3); // folds only the new event
    Ok(store.close()?)
}
