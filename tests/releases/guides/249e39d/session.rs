use strandline::session::{Session, SessionSettings, replay_check};
use strandline::{Directory, Engine, Events, Seq};

struct Counter(u64);

impl Engine for Counter {
    const ID: &'static str = "counter/1"; // recorded: another engine's session is refused
    type Error = std::convert::Infallible;

    fn start(_setup: &[u8]) -> Result<Self, Self::Error> {
        Ok(Self(0))
    }

    fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
        self.0 += command.len() as u64; // no clock, no randomness: what it has to know comes in commands
        events.push(self.0.to_string().as_bytes());
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // A session that is there goes on, with the setup that it began with: what is recorded is compared, what a crash left out is appended.
    let directory = Directory::open("count")?;
    let (session, _) = Session::<Counter>::open_or_create_with(&directory, b"", SessionSettings::default())?;
    let ticket = session.submit(b"three")?; // from any thread; a ticket can be waited on or awaited
    for event in ticket.wait()?.events.iter() {
        println!("{}", String::from_utf8_lossy(event)); // command and events are durable
    }
    session.close()?;

    let checked = replay_check::<Counter>("count", |_, _| {})?;
    println!("{} events follow from {} commands", checked.events, checked.commands);
    Ok(())
}
