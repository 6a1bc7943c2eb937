use strandline::{EventJournal, OwnedDraft, Query, States};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(serde::Serialize, serde::Deserialize)]
struct Sold {
    seats: u32,
}

fn main() -> Result<(), Error> {
    let journal = EventJournal::open("tickets")?; // creates the directory if it is missing

    // Computes the sold seats of a concert from its events, and caches 1,000 concerts.
    let sales = States::new(1_000, 0, |sold: &mut u32, event| {
        *sold += serde_json::from_slice::<Sold>(event.payload())?.seats;
        Ok(())
    });

    let stored = journal.decide_on(sales.of(Query::tagged("concert:9")), |sold| -> Result<_, Error> {
        if sold + 2 > 100 {
            return Err("sold out".into());
        }
        let payload = serde_json::to_vec(&Sold { seats: 2 })?;
        Ok(vec![OwnedDraft::new("sold", "/shop", payload).tag("concert:9")])
    })?;
    println!("event {} is durable", stored.start); // it survives a power loss
    Ok(())
}
