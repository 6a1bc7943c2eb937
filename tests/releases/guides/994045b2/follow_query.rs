use strandline::{EventJournal, Position, Query, ReadError};

async fn list_sales(journal: EventJournal, saved: Position) -> Result<(), ReadError> {
    let mut sales = journal.follow(Query::tagged("concert:9").after(saved));
    while let Some(batch) = sales.next_batch_async().await? {
        for event in batch.iter() {
            println!("{} {}", event.seq(), event.event_type());
        }
        println!("now at {}", batch.position());
    }
    Ok(()) // the journal is closed
}
