use strandline::{EventJournal, OwnedDraft, Query};

type Error = Box<dyn std::error::Error + Send + Sync>;

fn register(journal: &EventJournal, request: &str, name: &str) -> Result<(), Error> {
    journal.decide(Query::tagged(name).or(Query::tagged(request)), |events| -> Result<_, Error> {
        match events.iter().any(|event| event.tags().contains(request)) {
            true => Ok(vec![]), // an earlier attempt has succeeded
            false if !events.is_empty() => Err("the name is taken".into()),
            false => Ok(vec![OwnedDraft::new("registered", "/users", "{}").tag(name).tag(request)]),
        }
    })?;
    Ok(())
}

fn main() -> Result<(), Error> {
    let directory = tempfile::tempdir()?;
    let journal = EventJournal::open(directory.path())?;
    register(&journal, "request:1", "name:ann")?;
    register(&journal, "request:1", "name:ann")?;
    assert!(register(&journal, "request:2", "name:ann").is_err());
    assert_eq!(journal.events(..).count(), 1);
    Ok(journal.close()?)
}
