//! Named followers with parallel calls, a delay, or a function that sets events aside.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Barrier};
use std::time::Duration;
use std::{io, thread};

use strandline::{OwnedDraft, OwnedEvent, Query, Seq, StoreError, timestamp};
use strandline_testkit::PATIENCE;

use super::named::{CloseOnDrop, ENDLESS, catch_up, id_of, invoice, mail, mailer, mails, of_type};
use super::places::Place;

const LIMIT: u32 = 4;

pub(super) fn threads_handle_events_at_once_and_see_the_results_of_their_key(place: &Place) {
    let store = place.handle();
    store.append(&Vec::from_iter((0..3 * LIMIT).map(invoice))).unwrap();
    let follower = mailer(&store, ENDLESS);
    let all_keys = Barrier::new(LIMIT as usize);
    let is_stored = AtomicUsize::new(0);
    let handler = |event: &OwnedEvent| {
        let previous = id_of(event).checked_sub(LIMIT);
        if previous.is_some_and(|previous| mails(&store, Seq::ZERO).contains(&previous)) {
            is_stored.fetch_add(1, Ordering::SeqCst);
        }
        all_keys.wait();
        mail(event)
    };
    thread::scope(|scope| {
        let run = scope.spawn(|| follower.run_parallel(8, |event| Ok(id_of(event) % LIMIT), handler));
        let closer = CloseOnDrop(&follower);
        assert!(follower.wait_caught_up(PATIENCE).unwrap());
        drop(closer);
        run.join().unwrap().unwrap();
    });
    assert_eq!(is_stored.into_inner(), 2 * LIMIT as usize);
    assert_eq!(mails(&store, Seq::ZERO), Vec::from_iter(0..3 * LIMIT));
}

pub(super) fn tasks_handle_events_at_once_and_can_call_the_store(place: &Place) {
    let store = place.handle();
    store.append(&Vec::from_iter((0..3 * LIMIT).map(invoice))).unwrap();
    let follower = mailer(&store, ENDLESS);
    let all_calls = Arc::new(tokio::sync::Barrier::new(LIMIT as usize));
    let handler = move |event: OwnedEvent| {
        let store = store.clone();
        let all_calls = Arc::clone(&all_calls);
        async move {
            all_calls.wait().await;
            store.append_async(&[OwnedDraft::new("note", "/mailer", "")]).await?;
            mail(&event)
        }
    };
    let instance = follower.clone();
    let run =
        async move { instance.run_parallel_async(LIMIT as usize, |event| Ok(id_of(event)), handler).await };
    let task = place.runtime().spawn(run);
    assert!(follower.wait_caught_up(PATIENCE).unwrap());
    follower.close();
    place.runtime().block_on(task).unwrap().unwrap();
    assert_eq!(mails(&place.handle(), Seq::ZERO), Vec::from_iter(0..3 * LIMIT));
}

pub(super) fn the_panic_of_a_parallel_call_ends_the_run(place: &Place) {
    let store = place.handle();
    store.append(&[invoice(1)]).unwrap();
    let follower = mailer(&store, ENDLESS);
    let run = thread::spawn(move || follower.run_parallel(2, |_| Ok(()), |_| panic!("a bug")));
    assert_eq!(run.join().unwrap_err().downcast_ref(), Some(&"a bug"));
}

pub(super) fn an_event_is_set_aside_with_its_own_error(place: &Place) {
    let store = place.handle();
    store.append(&[invoice(1), invoice(2), invoice(3)]).unwrap();
    let follower = mailer(&store, ENDLESS).set_aside_after(3, |event, error| {
        let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
        Ok(vec![OwnedDraft::new("aside", "/mailer", format!("{} {kind:?}", id_of(event)))])
    });
    let mut calls = Vec::new();
    catch_up(&follower, |event| {
        calls.push(id_of(event));
        if id_of(event) == 2 { Err(io::Error::from(io::ErrorKind::TimedOut).into()) } else { mail(event) }
    });
    assert_eq!(calls, [1, 2, 2, 2, 3]);
    let stored = store.select(Query::or(of_type("mail"), of_type("aside"))).load().unwrap();
    let payloads = Vec::from_iter(stored.iter().map(|event| str::from_utf8(event.payload()).unwrap()));
    assert_eq!(payloads, ["1", "2 Some(TimedOut)", "3"]);
}

pub(super) fn a_delay_is_kept_and_refuses_an_instance_without_it(place: &Place) {
    let store = place.handle();
    store.append(&[invoice(1)]).unwrap();
    let mut waited_ms = 0;
    catch_up(&mailer(&store, ENDLESS).delay(Duration::from_millis(300)), |event| {
        waited_ms = timestamp().as_millis() - event.timestamp().as_millis();
        mail(event)
    });
    assert!(waited_ms >= 300, "{waited_ms}");
    let refusal = mailer(&store, ENDLESS).run(mail).unwrap_err();
    assert!(matches!(refusal, StoreError::Refused { .. }), "{refusal}");
}
