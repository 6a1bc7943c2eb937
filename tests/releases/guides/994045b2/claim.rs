use strandline::{AppendError, EventJournal, OwnedDraft, Query};

fn claim(journal: &EventJournal, name: &str) -> Result<bool, AppendError> {
    let stored = journal.decide(Query::tagged(name), |claims| {
        let claimed = OwnedDraft::new("name.claimed", "/users", "{}").tag(name);
        Ok::<_, AppendError>(if claims.is_empty() { vec![claimed] } else { vec![] })
    })?;
    Ok(!stored.is_empty())
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = tempfile::tempdir()?;
    let journal = EventJournal::open(directory.path())?;
    assert_eq!([claim(&journal, "name:ann")?, claim(&journal, "name:ann")?], [true, false]);
    Ok(journal.close()?)
}
