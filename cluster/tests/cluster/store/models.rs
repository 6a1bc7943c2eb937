//! The runner of read models.

use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use strandline::{Loaded, Position, Query, StoreError};
use strandline_testkit::{PATIENCE, wait_until};

use super::places::Place;
use super::{BankError, numbers, posting};

/// A database with a position, and the numbers of the applied events.
#[derive(Clone)]
struct Model(Arc<Mutex<(Position, Vec<u64>)>>);

#[allow(clippy::unnecessary_wraps, reason = "the runner takes functions that can fail")]
impl Model {
    fn at(position: Position) -> Self {
        Self(Arc::new(Mutex::new((position, Vec::new()))))
    }

    fn saved(&self) -> Result<Position, BankError> {
        Ok(self.0.lock().unwrap().0)
    }

    fn apply(&self, batch: &Loaded, after: Position) -> Result<(), BankError> {
        assert!(batch.len().is_multiple_of(2), "an atomic batch is split");
        let mut database = self.0.lock().unwrap();
        if database.0 == after {
            database.0 = batch.position();
            database.1.extend(numbers(batch));
        }
        Ok(())
    }
}

fn query() -> Query {
    Query::tagged("a")
}

pub(super) fn a_thread_and_a_task_apply_each_atomic_batch_once(place: &Place) {
    let [writer, of_thread, of_task] = [(); 3].map(|()| place.handle());
    let model = Model::at(Position::START);
    let has_write = |timeout| writer.wait_for_read_model(query(), || model.saved(), timeout).unwrap();
    let transfer = [posting("a", 1), posting("a", -1), posting("b", 0)];
    writer.append(&transfer).unwrap();
    assert!(!has_write(Duration::from_millis(5)));

    let (store, own) = (of_thread.clone(), model.clone());
    let run = move || store.run_read_model(query(), || own.saved(), |batch, after| own.apply(&batch, after));
    let thread = thread::spawn(run);
    let (store, own) = (of_task.clone(), model.clone());
    let task = place.runtime().spawn(async move {
        let own = &own;
        let apply = |batch, after| async move { own.apply(&batch, after) };
        let saved = || async move { own.saved() };
        store.run_read_model_async(query(), saved, apply).await
    });
    for round in 2..=20 {
        writer.append(&transfer).unwrap();
        assert!(has_write(PATIENCE));
        assert_eq!(model.0.lock().unwrap().1.len(), 2 * round);
    }

    let other = writer.append(&[posting("b", 1)]).unwrap();
    assert!(has_write(Duration::ZERO));
    wait_until("the position passes the other event", || model.saved().unwrap().seq() == other.start);
    of_thread.close().unwrap();
    of_task.close().unwrap();
    thread.join().unwrap().unwrap();
    place.runtime().block_on(task).unwrap().unwrap();
    assert_eq!(model.0.lock().unwrap().1, Vec::from_iter((1..=60).filter(|seq| seq % 3 != 0)));
}

pub(super) fn a_run_ends_with_the_errors_of_its_position_and_its_functions(place: &Place) {
    let store = place.handle();
    store.append(&[posting("a", 1)]).unwrap();
    let stale = Model::at("9@0123456789abcdef".parse().unwrap());
    let run = store.run_read_model(query(), || stale.saved(), |_, _| Ok(()));
    let wait = store.wait_for_read_model(query(), || stale.saved(), PATIENCE);
    for error in [run.unwrap_err(), wait.unwrap_err()] {
        assert!(matches!(error, BankError::Store(StoreError::StalePosition { .. })), "{error:?}");
    }

    let new = Model::at(Position::START);
    let unsaved = store.run_read_model(query(), || new.saved(), |_, _| Ok(()));
    assert!(matches!(unsaved, Err(BankError::Store(StoreError::Invalid { .. }))), "{unsaved:?}");
    let of_apply = store.run_read_model(query(), || new.saved(), |_, _| Err(StoreError::Closed.into()));
    assert!(matches!(of_apply, Err(BankError::Store(StoreError::Closed))), "{of_apply:?}");
    let of_saved = store.run_read_model(query(), || Err(BankError::TooLittle(1)), |_, _| Ok(()));
    assert!(matches!(of_saved, Err(BankError::TooLittle(1))), "{of_saved:?}");
}
