use strandline::{EventStore, OwnedDraft, Query, StoreError};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = tempfile::tempdir()?;
    let store = EventStore::open(directory.path())?;
    let order = Query::tagged("order:7");
    store.append(&[OwnedDraft::new("placed", "/shop", "{}").tag("order:7")])?;

    let newest = store.select(&order).backwards().limit(1).load()?;
    assert_eq!(newest[0].event_type(), "placed");

    let unchanged = order.after(newest.position());
    let paid = [OwnedDraft::new("paid", "/shop", "{}").tag("order:7")];
    store.append_if(unchanged.clone(), &paid)?;
    assert!(matches!(store.append_if(unchanged, &paid), Err(StoreError::Conflict { .. })));
    Ok(store.close()?)
}
