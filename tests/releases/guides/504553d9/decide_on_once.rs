use strandline::{EventStore, OwnedDraft, Query, States};

type Error = Box<dyn std::error::Error + Send + Sync>;

fn main() -> Result<(), Error> {
    let directory = tempfile::tempdir()?;
    let store = EventStore::open(directory.path())?;
    let sales = States::new(1_000, 0_u32, |sold, _event| {
        *sold += 1;
        Ok(())
    });
    // Most requests are looked up only once, so they need no cache.
    let requests = States::new(0, false, |is_done, _event| {
        *is_done = true;
        Ok(())
    });
    let sell = |concert: &str, request: &str| {
        let states = (sales.of(Query::tagged(concert)), requests.of(Query::tagged(request)));
        store.decide_on(states, |(sold, is_done)| -> Result<_, Error> {
            if *is_done {
                return Ok(vec![]); // an earlier attempt has succeeded
            }
            if *sold >= 2 {
                return Err("sold out".into());
            }
            Ok(vec![OwnedDraft::new("ticket.sold", "/shop", "{}").tag(concert).tag(request)])
        })
    };

    sell("concert:9", "request:1")?;
    assert!(sell("concert:9", "request:1")?.is_empty()); // the retry stores nothing
    sell("concert:9", "request:2")?;
    assert_eq!(sell("concert:9", "request:3").unwrap_err().to_string(), "sold out");
    Ok(store.close()?)
}
