use strandline::{EventFraming, Follower, ReadStep, ReadUpTo, Seq};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let from = Seq::new(1);
    let mut follower = Follower::<EventFraming>::open("orders", "event-journal", from, ReadUpTo::Durable)?;
    loop {
        match follower.next_batch(None)? {
            ReadStep::Records(batch) => batch.records().for_each(|event| println!("{}", event.seq)),
            ReadStep::Trimmed { first } => eprintln!("the events before {first} were trimmed"),
            ReadStep::PastEnd { end } => return Err(format!("the journal ends before {end}").into()),
            ReadStep::TimedOut | ReadStep::Closed => {}
        }
    }
}
