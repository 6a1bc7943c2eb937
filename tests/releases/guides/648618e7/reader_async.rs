use strandline::{EventJournal, ReadError, ReadStep, ReadUpTo, Seq};

async fn follow(journal: EventJournal) -> Result<(), ReadError> {
    let mut reader = journal.reader(Seq::new(1), ReadUpTo::Durable);
    loop {
        match reader.next_batch_async().await? {
            ReadStep::Records(batch) => batch.records().for_each(|event| println!("{}", event.seq)),
            ReadStep::Closed => return Ok(()),
            other => panic!("the read model needs every event: {other:?}"),
        }
    }
}
