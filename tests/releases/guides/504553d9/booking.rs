use strandline::{OwnedDraft, Query, States};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(serde::Serialize, serde::Deserialize)]
struct Booked {
    id: String,
}

fn main() -> Result<(), Error> {
    let directory = tempfile::tempdir()?;
    let store = strandline::EventStore::open(directory.path())?;
    let sales = States::new(1_000, 0_u32, |sold, _event| {
        *sold += 1;
        Ok(())
    });
    let bookings = States::new(0, None, |id, event| {
        *id = Some(serde_json::from_slice::<Booked>(&event.content())?.id);
        Ok(())
    });
    let book = |concert: &str, request: &str| -> Result<String, Error> {
        let booking = bookings.of(Query::tagged(request));
        let states = (sales.of(Query::tagged(concert)), booking.clone());
        store.decide_on(states, |(sold, id)| -> Result<_, Error> {
            if id.is_some() {
                return Ok(vec![]);
            }
            if *sold >= 2 {
                return Err("sold out".into());
            }
            let payload = serde_json::to_vec(&Booked { id: format!("{concert}/{}", sold + 1) })?;
            Ok(vec![OwnedDraft::new("booked", "/shop", payload).tag(concert).tag(request)])
        })?;
        let (id, _position) = store.read_state(booking)?;
        Ok(id.expect("this attempt or an earlier one has stored the booking"))
    };

    assert_eq!(book("concert:9", "request:a")?, "concert:9/1");
    assert_eq!(book("concert:9", "request:b")?, "concert:9/2");
    assert_eq!(book("concert:9", "request:a")?, "concert:9/1"); // although no seat is left
    Ok(store.close()?)
}
