use strandline::{EventStore, OwnedDraft, Query};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let store = EventStore::open("orders")?; // creates the directory if it is missing
    let placed = OwnedDraft::new("order.placed", "/shop", r#"{"cents":700}"#).tag("order:7");
    let stored = store.append(&[placed])?;
    println!("event {} is durable", stored.start); // it survives a power loss

    for event in store.select(Query::tagged("order:7")) {
        let event = event?;
        println!("{} {} {}", event.seq(), event.event_type(), String::from_utf8_lossy(event.payload()));
    }
    Ok(())
}
