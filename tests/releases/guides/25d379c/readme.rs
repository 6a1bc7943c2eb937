use strandline::{EventDraft, EventJournal};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let journal = EventJournal::open("orders")?; // creates the directory if it is missing
    let seq = journal.append(EventDraft::new("order.placed", "/shop", br#"{"id":7}"#))?;
    println!("event {seq} is durable"); // it survives a power loss

    for event in journal.events(..) {
        let event = event?;
        println!("{} {} {}", event.seq(), event.event_type(), String::from_utf8_lossy(event.payload()));
    }
    Ok(())
}
