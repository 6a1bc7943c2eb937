use strandline::{EventStore, OwnedDraft, Query, States};

type Error = Box<dyn std::error::Error + Send + Sync>;

fn main() -> Result<(), Error> {
    let store = EventStore::open("tickets")?;

    // Counts the events of a concert, starting at 0, and caches 1,000 concerts.
    let sales = States::new(1_000, 0_u32, |sold, _event| {
        *sold += 1;
        Ok(())
    });

    store.decide_on(sales.of(Query::tagged("concert:9")), |sold| -> Result<_, Error> {
        if *sold >= 100 {
            return Err("sold out".into());
        }
        Ok(vec![OwnedDraft::new("ticket.sold", "/shop", "{}").tag("concert:9")])
    })?;
    Ok(())
}
