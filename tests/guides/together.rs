//! Runs the modules of the guides together on one store. python/tests/test_shop_guides.py does the same in Python.
#![cfg(test)]

use std::path::Path;
use std::thread;
use std::time::Duration;

use shop::customers::{Customer, customers};
use shop::events::{Contact, Order, ShopEvent};
use shop::mailer;
use shop::report::Report;
use shop::sales::{SaleError, Sales};
use strandline::core::JournalName;
use strandline::core::directory::EVENT_JOURNAL;
use strandline::core::store::erase::Choice;
use strandline::tools::ErasePreview;
use strandline::{Config, Directory, EventStore, Filter, Query, StoreError, TypedEvent};

// The unit test that the guide shows.
include!(concat!(env!("OUT_DIR"), "/tests.rs"));

/// Only a failing test waits this long.
const LONG: Duration = Duration::from_secs(120);
const ANN: Order = Order { concert: 9, customer: 7, seats: 2 };
const BOB: Order = Order { concert: 9, customer: 8, seats: 97 };

fn register(store: &EventStore, customer: u32, email: &str) {
    let contact = Contact { customer, email: email.into() };
    store.append(&[ShopEvent::Registered(Some(contact)).encode().unwrap()]).unwrap();
}

/// Runs the mailer until it has caught up, and returns the tags of all its events.
fn mail(store: &EventStore) -> Vec<String> {
    let follower = mailer::follower(store);
    thread::scope(|scope| {
        let running = scope.spawn(|| follower.run(|event| mailer::send(store, event)));
        let is_caught_up = follower.wait_caught_up(LONG);
        follower.close();
        running.join().unwrap().unwrap();
        assert!(is_caught_up.unwrap());
    });
    let mails = store.select(Filter::all().event_type("mail.sent")).load().unwrap();
    mails.iter().flat_map(|mail| mail.tags().iter().map(String::from)).collect()
}

/// Builds the read model from the first event, and closes the store.
fn report_and_close(store: EventStore) -> u64 {
    let report = Report::default();
    thread::scope(|scope| {
        let following = scope.spawn(|| report.follow(&store));
        let sold = report.read(&store, LONG);
        store.close().unwrap();
        following.join().unwrap().unwrap();
        sold.unwrap()
    })
}

fn customer(store: &EventStore, tag: &str) -> Customer {
    store.read_state(customers().of(Query::tagged(tag))).unwrap().0
}

/// Calls the library behind `strandline erase`, because the command takes long to compile.
fn erase_registration(path: &Path, tag: &str) {
    let directory = Directory::open(path).unwrap();
    let query = Query::of(Filter::all().event_type("customer.registered")).tag(tag);
    let journal = JournalName::parse(EVENT_JOURNAL).unwrap();
    let preview = ErasePreview::search(directory.disk(), &journal, Choice::new(query, []).unwrap()).unwrap();
    preview.erase(directory.disk(), &Config::default(), |_| None).unwrap();
}

#[test]
fn sales_retries_mails_the_read_model_and_an_erasure_agree() {
    let directory = tempfile::tempdir().unwrap();
    let store = EventStore::open(directory.path()).unwrap();
    let sales = Sales::new(&store);
    register(&store, 7, "ann@example.org");
    register(&store, 8, "bob@example.org");

    let first = sales.sell(ANN, "web/a1", "clerk-3").unwrap();
    let mails = mail(&store);
    assert_eq!(store.read_state(sales.sold_seats(9)).unwrap().0, 2, "a mail takes no seat");
    assert_eq!(mails, [format!("cause:ticket-{first}")]);

    assert_eq!(sales.sell(ANN, "web/a1", "clerk-3").unwrap(), first);
    for other in [Order { concert: 10, ..ANN }, Order { customer: 8, ..ANN }, Order { seats: 1, ..ANN }] {
        let refused = sales.sell(other, "web/a1", "clerk-3");
        assert!(matches!(refused, Err(SaleError::Store(StoreError::ReusedRequestId { .. }))), "{refused:?}");
    }

    // The mailer gets to these two sales only after the erasure.
    sales.sell(Order { seats: 1, ..ANN }, "web/a2", "clerk-3").unwrap();
    let last = sales.sell(BOB, "desk/a1", "clerk-4").unwrap();
    assert_eq!(store.select(Query::tagged("by:clerk-3")).count(), 2);
    assert_eq!(customer(&store, "customer:7"), Customer { email: Some("ann@example.org".into()), seats: 3 });
    drop(sales);
    assert_eq!(report_and_close(store), 100);

    erase_registration(directory.path(), "customer:7");
    let store = EventStore::open(directory.path()).unwrap();
    let sales = Sales::new(&store);
    assert_eq!(mail(&store), [format!("cause:ticket-{first}"), format!("cause:ticket-{last}")]);
    assert_eq!(customer(&store, "customer:7"), Customer { email: None, seats: 3 });
    assert_eq!(customer(&store, "customer:8"), Customer { email: Some("bob@example.org".into()), seats: 97 });
    assert_eq!(sales.sell(ANN, "web/a1", "clerk-3").unwrap(), first);
    assert!(matches!(sales.sell(Order { seats: 1, ..BOB }, "desk/a2", "clerk-4"), Err(SaleError::SoldOut)));
    assert_eq!(report_and_close(store), 100);
}
