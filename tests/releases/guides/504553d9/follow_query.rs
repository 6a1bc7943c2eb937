use strandline::{EventStore, Position, Query, StoreError};

async fn list_sales(store: EventStore, saved: Position) -> Result<(), StoreError> {
    let mut sales = store.follow(Query::tagged("concert:9").after(saved));
    while let Some(batch) = sales.next_batch_async().await? {
        for event in batch.iter() {
            println!("{} {}", event.seq(), event.event_type());
        }
        println!("now at {}", batch.position());
    }
    Ok(()) // the store is closed
}
