//! Writes a journal with tags, which has format version 4. Its first segment is just large enough for an index.

use std::error::Error;

use strandline::{Config, Directory, EventJournal, OwnedDraft, Timestamp};

fn main() -> Result<(), Box<dyn Error>> {
    let config =
        Config { index_events: true, segment_bytes: 66 << 10, preallocate_bytes: 0, ..Config::default() };
    let (journal, _) = EventJournal::open_with(&Directory::open("version-4")?, "event-journal", config)?;
    for batch in 0..70 {
        let drafts = [1, 2, 3].map(|place| {
            let n = batch * 3 + place;
            let tags = [format!("course:{}", n % 7), format!("Müller {n}")];
            OwnedDraft::new("joined", "/school", format!("event {n:<260}"))
                .tagged(tags.iter().filter(|_| place < 3))
                .at(Timestamp::from_millis(1_767_225_600_000 + n * 60_000))
        });
        journal.append_tagged(None, &drafts)?;
    }
    // Another thread writes the index.
    std::thread::sleep(std::time::Duration::from_secs(1));
    Ok(journal.close()?)
}
