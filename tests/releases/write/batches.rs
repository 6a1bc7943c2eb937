//! Writes journals of both framings with atomic batches, which have format version 3.

use std::error::Error;

use strandline::{Config, Directory, EventDraft, EventJournal, RecordJournal, Timestamp};

fn main() -> Result<(), Box<dyn Error>> {
    for (name, version) in [("version-3", 3), ("version-2-to-3", 2), ("torn-batch", 2)] {
        let directory = Directory::open(name)?;
        let (segment_bytes, idle_mark_ms) = (1_024, 60_000);
        let small =
            || Config { version, segment_bytes, idle_mark_ms, preallocate_bytes: 0, ..Config::default() };
        let (events, _) = EventJournal::open_with(&directory, "event-journal", small())?;
        let (records, _) = RecordJournal::open_with(&directory, "records", small())?;
        for (n, len) in (1..).zip([1, 1, 2, 3, 1, 4, 2, 1, 2, 3]) {
            let payloads: Vec<_> = (1..=len).map(|place| format!("{place} of {len} in append {n}")).collect();
            let payloads: Vec<_> = payloads.iter().map(String::as_bytes).collect();
            let time = Timestamp::from_millis(1_767_225_600_000 + n * 60_000);
            let drafts: Vec<_> =
                payloads.iter().map(|it| EventDraft::new("moved", "/bank", it).at(time)).collect();
            events.append_atomic(&drafts)?;
            records.append_atomic(&payloads)?;
        }
        if name == "torn-batch" {
            // Ends without closing anything, like a killed process. `run.sh` then tears the last record.
            std::process::exit(0);
        }
        events.close()?;
        records.close()?;
    }
    Ok(())
}
