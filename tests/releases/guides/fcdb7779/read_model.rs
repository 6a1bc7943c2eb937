use strandline::{EventJournal, Position, ReadStep, ReadUpTo};

async fn follow(journal: EventJournal, saved: Position) -> Result<(), Box<dyn std::error::Error>> {
    let mut reader = journal.reader(journal.resume(saved)?.next(), ReadUpTo::Durable);
    loop {
        let batch = match reader.next_batch_async().await? {
            ReadStep::Records(batch) => batch,
            ReadStep::Closed => return Ok(()),
            other => return Err(format!("the read model needs every event: {other:?}").into()),
        };
        for (event, tags) in batch.tagged() {
            assert_ne!(event.event_type, strandline::core::LOST_TYPE, "a salvage has lost this event");
            println!("{} {tags:?}", event.event_type);
        }
        println!("now at {}", journal.position(batch.end().previous()));
    }
}
