use std::time::Duration;
use strandline::{EventStore, Filter, OwnedDraft};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = tempfile::tempdir()?;
    let store = EventStore::open(directory.path())?;
    let mailer = store.named_follower("mailer", Filter::all().event_type("invoice.issued"));
    let instance = mailer.clone();
    let running = std::thread::spawn(move || {
        instance.run(|invoice| {
            println!("mail for {}", str::from_utf8(&invoice.content())?);
            Ok(vec![OwnedDraft::new("mail.sent", "/mailer", "").tagged(invoice.tags().iter())])
        })
    });

    store.append(&[OwnedDraft::new("invoice.issued", "/billing", r#"{"id":7}"#).tag("invoice:7")])?;
    assert!(mailer.wait_caught_up(Duration::from_secs(60))?);
    mailer.close();
    running.join().expect("the handler does not panic")?;
    Ok(store.close()?)
}
