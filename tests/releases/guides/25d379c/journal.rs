use strandline::{EventDraft, EventJournal};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let journal = EventJournal::open("orders")?; // creates the directory if it is missing
    journal.append(EventDraft::new("order.placed", "/shop", br#"{"id":7}"#))?;

    for event in journal.events(..) {
        let event = event?;
        println!("{} {} {}", event.seq(), event.event_type(), String::from_utf8_lossy(event.payload()));
    }
    Ok(())
}
