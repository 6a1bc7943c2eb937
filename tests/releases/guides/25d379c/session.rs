use strandline::session::{Session, replay_check};
use strandline::{Engine, Events, Seq};

struct Counter(u64);

impl Engine for Counter {
    const ID: &'static str = "counter/1"; // recorded; another engine cannot open the session
    type Error = std::convert::Infallible;

    fn start(_setup: &[u8]) -> Result<Self, Self::Error> {
        Ok(Self(0))
    }

    fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
        self.0 += command.len() as u64; // uses no clock and no random numbers, only commands
        events.push(self.0.to_string().as_bytes());
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let session = Session::<Counter>::open_or_create("count", b"")?;
    let ticket = session.submit(b"three")?; // from any thread; wait for the ticket, or await it
    for event in ticket.wait()?.events.iter() {
        println!("{}", String::from_utf8_lossy(event)); // the command and its events are durable
    }
    session.close()?;

    let checked = replay_check::<Counter>("count", |_, _| {})?;
    println!("{} events follow from {} commands", checked.events, checked.commands);
    Ok(())
}
