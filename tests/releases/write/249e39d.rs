//! Writes the directories that the command line of 249e39d cannot write. Compiles only with that release.

use std::error::Error;

use strandline::{Config, Directory, EventDraft, Pcpj, Pryj, Seq, config};

/// Writes journals of both framings and versions, in several segments. Those of version 2 are trimmed.
fn main() -> Result<(), Box<dyn Error>> {
    for version in [1, 2] {
        let directory = Directory::open(format!("version-{version}"))?;
        let small = || Config { version, segment_bytes: 2_048, reserve_bytes: 0, ..config() };
        let (events, _) = directory.journal::<Pcpj>("event-journal", small())?;
        let (records, _) = directory.journal::<Pryj>("records", small())?;
        for n in 0..40_u8 {
            let payload = vec![n.wrapping_mul(37); usize::from(n)];
            events.append(EventDraft {
                domain: n + 1,
                event_type: "tide.é",
                source: "/gauge",
                payload: &payload,
            })?;
            records.append(&payload)?;
        }
        if version == 2 {
            events.trim_to(Seq::new(4))?;
            records.trim_to(Seq::new(4))?;
        }
        events.backup(format!("version-{version}-backup"))?;
        events.close()?;
        records.close()?;
    }
    Ok(())
}
