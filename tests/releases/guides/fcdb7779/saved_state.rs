use strandline::{AppendError, EventJournal, OwnedDraft, Position, Query};

fn sell(journal: &EventJournal, saved: &mut (Position, usize)) -> Result<bool, AppendError> {
    let (position, sold_before) = *saved;
    let stored = journal.decide(Query::tagged("concert:9").after(position), |later| {
        let sold = sold_before + later.len();
        *saved = (later.position(), sold); // the next call loads the new event
        let ticket = OwnedDraft::new("sold", "/tickets", "{}").tag("concert:9");
        Ok::<_, AppendError>(if sold < 2 { vec![ticket] } else { vec![] })
    })?;
    Ok(!stored.is_empty())
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = tempfile::tempdir()?;
    let (journal, mut saved) = (EventJournal::open(directory.path())?, (Position::START, 0));
    assert_eq!([(); 3].map(|()| sell(&journal, &mut saved)), [Ok(true), Ok(true), Ok(false)]);
    assert_eq!(saved.0.to_string().parse(), Ok(saved.0));
    Ok(journal.close()?)
}
