use strandline::{Config, Directory, EventDraft, EventJournal};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = Directory::in_memory();
    let open = || EventJournal::open_with(&directory, "event-journal", Config::default());
    let (journal, _) = open()?;
    journal.append(EventDraft::new("order.placed", "/shop", b"7"))?;
    journal.close()?;
    assert_eq!(open()?.0.events(..).count(), 1);
    Ok(())
}
