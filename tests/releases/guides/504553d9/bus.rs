use std::time::Duration;
use strandline::OwnedDraft;
use strandline::bus::{EventBus, Received, SubscribeRequest};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let bus = EventBus::open("bus")?;
    // A new subscription starts with the next event. In later runs it continues after the last event
    // that it acknowledged.
    let mut billing = bus.subscribe(SubscribeRequest::durable("billing"))?;
    let placed = OwnedDraft::new("order.placed", "/shop", r#"{"id":7}"#).tag("order:7");
    bus.store().append(&[placed])?;

    loop {
        match billing.recv(Some(Duration::from_secs(1)))? {
            Received::Events(batch) => {
                for event in batch.events() {
                    println!("{} {} {}", event.seq, event.event_type, String::from_utf8_lossy(event.payload));
                    billing.acknowledge_nowait(event.seq)?; // cumulative
                }
            }
            // Missed events that will not be delivered: refresh your own state, then continue.
            Received::Gap(gap) => billing.acknowledge(gap.resume_after)?,
            // The end of a replay: the subscriber receives new events after this acknowledgement.
            Received::AwaitingAck { sequence } => billing.acknowledge(sequence)?,
            _ => return Ok(()), // nothing new, or the bus was closed
        }
    }
}
