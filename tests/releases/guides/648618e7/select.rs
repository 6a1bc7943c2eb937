use strandline::{EventJournal, Filter};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let journal = EventJournal::open("bank")?;
    for event in journal.select(Filter::all().source("/accounts/7")).rev().take(10) {
        println!("{}", event?.event_type()); // the last ten, newest first
    }
    Ok(())
}
