use strandline::{Config, Directory, EventStore, OwnedDraft, Query};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let store = EventStore::open_with(&Directory::in_memory(), Config::default())?;
    store.append(&[OwnedDraft::new("order.placed", "/shop", "{}").tag("order:7")])?;
    assert_eq!(store.select(Query::tagged("order:7")).count(), 1);
    Ok(store.close()?)
}
