use strandline::{Directory, EventDraft, Pcpj, ReadStep, ReadUpTo, Seq, config};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = Directory::open("orders")?;
    let (journal, report) = directory.journal::<Pcpj>("event-journal", config())?;
    println!("{} events, {}", report.records(), report.verdict);

    let order = EventDraft { domain: 1, event_type: "order.placed", source: "/shop", payload: br#"{"id":7}"#, timestamp: None };
    let seq = journal.append(order)?; // returns when it is durable; threads share the sync

    let mut reader = journal.reader(Seq::new(0), ReadUpTo::Durable);
    while let ReadStep::Records(batch) = reader.next_batch(None)? {
        for event in batch.records() {
            println!("{} {} {}", event.seq, event.event_type, String::from_utf8_lossy(event.payload));
        }
        if batch.end() > seq {
            break;
        }
    }
    journal.close()?;
    Ok(())
}
