use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use strandline::{EventStore, OwnedDraft, Query, StoreError};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Default)]
struct Totals {
    sold: usize,
    applied: u64,
}

#[derive(Default)]
struct Report {
    totals: Mutex<Totals>,
    changed: Condvar,
}

impl Report {
    fn follow(&self, store: &EventStore) -> Result<(), StoreError> {
        let mut sales = store.follow(Query::tagged("concert:9"));
        while let Some(batch) = sales.next_batch(None)? {
            let Some(last) = batch.last() else { continue };
            let mut totals = self.totals.lock().unwrap();
            totals.sold += batch.len();
            totals.applied = last.seq().get();
            self.changed.notify_all();
        }
        Ok(())
    }

    fn read(&self, store: &EventStore, timeout: Duration) -> Result<usize, Error> {
        let newest = store.select(Query::tagged("concert:9")).backwards().limit(1).load()?;
        let needed = newest.first().map_or(0, |event| event.seq().get());
        let is_behind = |totals: &mut Totals| totals.applied < needed;
        let totals = self.totals.lock().unwrap();
        let (totals, wait) = self.changed.wait_timeout_while(totals, timeout, is_behind).unwrap();
        if wait.timed_out() {
            return Err("the report is behind".into());
        }
        Ok(totals.sold)
    }
}

fn main() -> Result<(), Error> {
    let directory = tempfile::tempdir()?;
    let store = strandline::EventStore::open(directory.path())?;
    let report = Arc::new(Report::default());
    let follower = std::thread::spawn({
        let (report, store) = (report.clone(), store.clone());
        move || report.follow(&store)
    });

    let sold = OwnedDraft::new("sold", "/shop", "{}").tag("concert:9");
    let paid = OwnedDraft::new("paid", "/shop", "{}").tag("customer:7");
    store.append(&[sold, paid])?;
    assert_eq!(report.read(&store, Duration::from_secs(60))?, 1);

    store.close()?;
    Ok(follower.join().unwrap()?)
}
