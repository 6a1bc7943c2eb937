use strandline::{Config, Directory, EventJournal, SyncPolicy};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let config = Config { sync: SyncPolicy::Interval { ms: 50 }, ..Config::default() };
    let (journal, report) = EventJournal::open_with(&Directory::open("orders")?, "event-journal", config)?;
    println!("{} events, {}", report.records(), report.verdict);
    journal.close()?;
    Ok(())
}
