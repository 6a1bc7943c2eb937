// src/main.rs
use strandline::{OwnedDraft, Query, States, StoreError};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let concert = std::env::args().nth(1).ok_or("name a concert")?;
    let store = strandline::EventStore::open("tickets")?;

    let sales = States::new(1_000, 0_u32, |sold, _event| {
        *sold += 1;
        Ok(())
    });
    let stored = store.decide_on(sales.of(Query::tagged(&concert)), |sold| {
        let ticket = OwnedDraft::new("sold", "/shop", r#"{"price":40}"#).tag(&concert);
        Ok::<_, StoreError>(if *sold < 3 { vec![ticket] } else { vec![] })
    })?;
    if stored.is_empty() {
        println!("no seat is left");
    } else {
        println!("sold as event {}", stored.start);
    }
    Ok(store.close()?)
}
