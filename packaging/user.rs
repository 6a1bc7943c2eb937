//! A user of the library, which `.ci/release git_url` builds outside the checkout. Records the lines of
//! standard input, opens the journal again, and prints them.

use std::io::{self, Write as _};

use strandline::{EventDraft, EventJournal};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let journal = EventJournal::open("journal")?;
    for line in io::stdin().lines() {
        journal.append(EventDraft::new("webhook", "/github", line?.as_bytes()))?;
    }
    journal.close()?;

    let mut output = io::stdout().lock();
    for event in EventJournal::open("journal")?.events(..) {
        output.write_all(event?.payload())?;
        writeln!(output)?;
    }
    Ok(())
}
