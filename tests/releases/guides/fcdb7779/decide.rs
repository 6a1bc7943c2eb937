use strandline::{EventJournal, OwnedDraft, Query};

type Error = Box<dyn std::error::Error + Send + Sync>;

fn join(journal: &EventJournal, course: &str, student: &str) -> Result<(), Error> {
    journal.decide(Query::tagged(course).or(Query::tagged(student)), |events| -> Result<_, Error> {
        let count = |tag| events.iter().filter(|event| event.tags().contains(tag)).count();
        if count(course) >= 30 || count(student) >= 3 {
            return Err("the course is full, or the student has three courses".into());
        }
        Ok(vec![OwnedDraft::new("joined", "/school", "{}").tag(course).tag(student)])
    })?;
    Ok(())
}

fn main() -> Result<(), Error> {
    let directory = tempfile::tempdir()?;
    let journal = EventJournal::open(directory.path())?;
    let joined = (1..=8).filter(|n| join(&journal, &format!("course:{n}"), "student:7").is_ok());
    assert_eq!(joined.count(), 3);
    Ok(journal.close()?)
}
