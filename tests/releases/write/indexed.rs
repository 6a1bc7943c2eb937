//! Writes a journal whose first segment is just large enough for side files. `run.sh` then serves it.

use std::error::Error;

use strandline::{Config, Directory, EventDraft, EventJournal, Timestamp};

/// Appends 330 CloudEvents in batches of three. They fill more than one block of each list of an index.
fn main() -> Result<(), Box<dyn Error>> {
    let config = Config { version: 3, segment_bytes: 66 << 10, preallocate_bytes: 0, ..Config::default() };
    let (journal, _) = EventJournal::open_with(&Directory::open("indexed-bus")?, "event-journal", config)?;
    for batch in 0..110_u8 {
        let time = Timestamp::from_millis(1_767_225_600_000 + i64::from(batch) * 7 % 110 * 60_000);
        let events = [1, 2, 3].map(|place| {
            let n = u32::from(batch) * 3 + place;
            let (kind, source, data) =
                (format!("t{}", n % 2), format!("/accounts/{}", n % 7), ".".repeat(80));
            let attributes = format!(r#""specversion":"1.0","id":"{n}","source":"{source}","type":"{kind}""#);
            (kind, source, format!(r#"{{{attributes},"data":"event {n}{data}"}}"#))
        });
        let drafts = events.each_ref().map(|(kind, source, payload)| EventDraft {
            domain: batch % 3 + 1,
            ..EventDraft::new(kind, source, payload.as_bytes()).at(time)
        });
        journal.append_atomic(&drafts)?;
    }
    Ok(journal.close()?)
}
