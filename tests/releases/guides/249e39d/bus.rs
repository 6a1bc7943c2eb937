use strandline::bus::{BusSettings, EventBus, Received, Subscribe};
use strandline::{Directory, EventDraft, Seq};

fn refresh_everything() {}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = Directory::open("bus")?;
    let (bus, _) = EventBus::open_with(&directory, BusSettings::default())?;
    let draft = EventDraft { domain: 1, event_type: "window.opened", source: "compositor", payload: b"{}", timestamp: None };
    bus.publish(draft)?; // durable

    // `after` is the last event that this program has processed, which it keeps itself; without it, it goes on
    // where it has acknowledged.
    let mut context = bus.subscribe(Subscribe::durable("context").after(0))?;
    let mut processed = Seq::new(0);
    loop {
        match context.recv(None)? {
            Received::Events(batch) => {
                processed = batch.events().last().map_or(processed, |event| event.seq);
                context.acknowledge_soon(processed)?; // cumulative; what it has acknowledged pins nothing any more
            }
            Received::Gap(gap) => {
                refresh_everything(); // what it missed cannot be had: more than a replay delivers, or too old
                context.acknowledge(gap.resume_after)?;
            }
            Received::AwaitingAck { .. } => context.acknowledge(processed)?, // the end of what it missed: live from here
            _ => return Ok(()),
        }
    }
}
