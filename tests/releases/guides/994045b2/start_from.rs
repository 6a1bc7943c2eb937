use strandline::{EventJournal, OwnedDraft, Query, States};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = tempfile::tempdir()?;
    let journal = EventJournal::open(directory.path())?;
    let sales = States::new(1_000, 0_u32, |sold, _event| {
        *sold += 1;
        Ok(())
    });
    let ticket = [OwnedDraft::new("ticket.sold", "/shop", "{}").tag("concert:9")];

    journal.append_tagged(None, &ticket)?;
    let (sold, position) = journal.read_state(sales.of(Query::tagged("concert:9")))?;
    let saved = (sold, position.to_string()); // such as (1, "1@9f3b5c0d12e4a678")

    journal.append_tagged(None, &ticket)?;
    let concert = sales.of(Query::tagged("concert:9")).start_from(saved.0, saved.1.parse()?);
    assert_eq!(journal.read_state(concert)?.0, 2);
    Ok(journal.close()?)
}
