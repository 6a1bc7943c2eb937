//! Runs the program of a released guide that the first argument names, in the current directory.
//!
//! The programs from 25d379c on are unchanged. Each is only in the folder of the first release that had it.
//! `erased_fold.rs` is the expression of a `let` statement.
//! Those of 249e39d have only the steps of `docs/upgrading-from-249e39d.md`.
#![allow(
    deprecated,
    unused_qualifications,
    unused_variables,
    clippy::unwrap_used,
    reason = "released programs cannot be changed"
)]

use std::convert::Infallible;
use std::env;

use strandline::{Directory, Engine, Events, Seq};
use strandline_cluster::Cluster;

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// Compiles a file as a module, with further items, and evaluates `$start` in it.
macro_rules! guide {
    ($file:literal) => { guide!($file, main()) };
    ($file:literal, $start:expr $(, $item:item)*) => {{
        mod program {
            $($item)*
            include!($file);
            pub(super) fn start() -> crate::Outcome { $start }
        }
        program::start()
    }};
}

fn main() -> Outcome {
    match &*env::args().nth(1).unwrap_or_default() {
        "readme" => guide!("25d379c/readme.rs"),
        "journal" => guide!("25d379c/journal.rs"),
        "journal_settings" => guide!("25d379c/journal_settings.rs"),
        "bus" => guide!("25d379c/bus.rs"),
        "bus_retention" => guide!("25d379c/bus_retention.rs"),
        "session" => guide!("25d379c/session.rs"),
        "session_trim" => guide!("25d379c/session_trim.rs", {
            let session = open::<crate::Printer>(b"")?;
            trim(&session, Seq::new(1))
        }),
        "session_save" => guide!("25d379c/session_save.rs", {
            let mut restored = Counter { bytes: 0, commands: 0 };
            Counter { bytes: 5, commands: 1 }.save(&mut |piece| restored.restore(piece).unwrap());
            println!("{} {}", restored.bytes, restored.commands);
            Ok(())
        }),
        "simulator" => {
            include!("25d379c/simulator.rs");
            Ok(())
        }
        "cluster_repeat" => guide!("25d379c/cluster_repeat.rs", {
            let directory = crate::Directory::open("session")?;
            let session =
                crate::Cluster::alone()?.session::<crate::Printer>(&directory, b"", <_>::default())?;
            Ok(run(&session).and_then(|()| run(&session))?)
        }),
        "cluster" => guide!(
            "25d379c/cluster.rs",
            run::<crate::Printer>(),
            use crate::redirected as strandline_cluster;
        ),
        "client" => guide!("25d379c/client.rs", main(), use crate::redirected as strandline_http;),
        "select" => guide!("648618e7/select.rs"),
        "follower" => guide!("648618e7/follower.rs"),
        "in_memory" => guide!("648618e7/in_memory.rs"),
        "transfer" => guide!("648618e7/transfer.rs", main().map_err(|error| error as _)),
        "reader_async" => guide!("648618e7/reader_async.rs", {
            Ok(tokio::runtime::Runtime::new()?.block_on(follow(EventJournal::open("orders")?))?)
        }),
        "bus_async" => guide!("648618e7/bus_async.rs", {
            let bus = EventBus::open("bus")?;
            drop(bus.subscribe(SubscribeRequest::durable("billing"))?);
            bus.publish(strandline::EventDraft::new("order.placed", "/shop", b"7"))?;
            tokio::runtime::Runtime::new()?.block_on(bill(&bus)).map_err(|error| error as _)
        }),
        "old_journal" => guide!("249e39d/journal.rs"),
        "old_bus" => guide!("249e39d/bus.rs"),
        "old_session" => guide!("249e39d/session.rs"),
        other => since_tags(other),
    }
}

fn since_tags(name: &str) -> Outcome {
    match name {
        "decide" => guide!("fcdb7779/decide.rs", main().map_err(|error| error as _)),
        "decide_once" => guide!("fcdb7779/decide_once.rs", main().map_err(|error| error as _)),
        "saved_state" => guide!("fcdb7779/saved_state.rs"),
        "read_model" => guide!("fcdb7779/read_model.rs", {
            let saved = std::env::args().nth(2).unwrap_or_default().parse()?;
            tokio::runtime::Runtime::new()?.block_on(follow(EventJournal::open("python-shop")?, saved))
        }),
        "session_restore" => guide!("fcdb7779/session_restore.rs", {
            let mut restored = Counter { bytes: 0, commands: 0 };
            Counter { bytes: 5, commands: 1 }.save(&mut |piece| restored.restore(piece).unwrap());
            println!("{} {}", restored.bytes, restored.commands);
            Ok(())
        }),
        "cluster_tags" => guide!("fcdb7779/cluster_tags.rs", {
            let bus = crate::Cluster::alone()?.bus(strandline::bus::EventBus::open("bus")?)?;
            let runtime = tokio::runtime::Runtime::new()?;
            println!("{}", (0..32).filter(|_| runtime.block_on(join(&bus)).unwrap()).count());
            Ok(())
        }),
        "cluster_token" => guide!(
            "fcdb7779/cluster_token.rs",
            {
                std::fs::write("nats-token", "token")?;
                run::<crate::Printer>()
            },
            use crate::redirected as strandline_cluster;
        ),
        other => since_states(other),
    }
}

fn since_states(name: &str) -> Outcome {
    match name {
        "tickets" => guide!("994045b2/readme.rs", main().map_err(|error| error as _)),
        "claim" => guide!("994045b2/claim.rs"),
        "decide_on" => guide!("994045b2/decide_on.rs", main().map_err(|error| error as _)),
        "decide_on_once" => guide!("994045b2/decide_on_once.rs", main().map_err(|error| error as _)),
        "start_from" => guide!("994045b2/start_from.rs"),
        "follow_query" => guide!("994045b2/follow_query.rs", {
            let saved = std::env::args().nth(2).unwrap_or_default().parse()?;
            let journal = EventJournal::open("tickets")?;
            Ok(tokio::runtime::Runtime::new()?.block_on(list_sales(journal, saved))?)
        }),
        other => since_store(other),
    }
}

fn since_store(name: &str) -> Outcome {
    match name {
        "store_readme" => guide!("504553d9/readme.rs"),
        "store_tickets" => guide!("504553d9/tickets.rs", main().map_err(|error| error as _)),
        "store_bus" => guide!("504553d9/bus.rs"),
        "store_decide_on" => guide!("504553d9/decide_on.rs", main().map_err(|error| error as _)),
        "store_decide_on_once" => guide!("504553d9/decide_on_once.rs", main().map_err(|error| error as _)),
        "store_append_if" => guide!("504553d9/append_if.rs"),
        "store_follow_query" => guide!("504553d9/follow_query.rs", {
            let saved = std::env::args().nth(2).unwrap_or_default().parse()?;
            let store = EventStore::open("tickets")?;
            Ok(tokio::runtime::Runtime::new()?.block_on(list_sales(store, saved))?)
        }),
        "store_sell" => guide!("504553d9/sell.rs"),
        "store_in_memory" => guide!("504553d9/in_memory.rs"),
        "store_booking" => guide!("504553d9/booking.rs", main().map_err(|error| error as _)),
        "store_new_shape" => guide!("504553d9/new_shape.rs"),
        "store_bad_event" => guide!("504553d9/bad_event.rs"),
        "store_report" => guide!("504553d9/report.rs", main().map_err(|error| error as _)),
        "store_start_from" => guide!("504553d9/start_from.rs"),
        other => since_followers(other),
    }
}

fn since_followers(name: &str) -> Outcome {
    match name {
        "mailer" => guide!("328475e2/mailer.rs"),
        "earlier_state" => guide!("328475e2/earlier_state.rs"),
        "versioned_state" => guide!("328475e2/saved_state.rs"),
        "erased_fold" => {
            let profiles = include!("328475e2/erased_fold.rs");
            let store = strandline::EventStore::open("guests")?;
            let recorded = strandline::Query::of(strandline::Filter::all().source("stdin"));
            println!("{:?}", store.read_state(profiles.of(recorded))?.0);
            Ok(())
        }
        other => {
            Err(format!("there is no program {other:?}; tests/releases/guides/main.rs lists them").into())
        }
    }
}

#[allow(dead_code, reason = "compiles the programs with their own addresses, which no test may use")]
fn not_redirected() -> Outcome {
    #[cfg(feature = "nats")]
    guide!("25d379c/cluster.rs", run::<crate::Printer>())?;
    #[cfg(feature = "nats")]
    guide!("fcdb7779/cluster_token.rs", run::<crate::Printer>())?;
    guide!("328475e2/https_client.rs")?;
    guide!("25d379c/client.rs")
}

/// Replaces the two calls that have fixed addresses.
mod redirected {
    pub(crate) mod client {
        use strandline_http::client::{self, ClientError};
        pub(crate) use strandline_http::client::{Received, SubscribeRequest};

        pub(crate) struct Client;

        impl Client {
            /// Uses the address in the second argument of the process.
            #[allow(clippy::new_ret_no_self, reason = "returns the real client")]
            pub(crate) fn new(_: &str) -> Result<client::Client, ClientError> {
                client::Client::new(&std::env::args().nth(2).unwrap_or_default())
            }
        }
    }

    pub(crate) mod nats {
        use strandline_cluster::{Cluster, LocalLog, NoNetwork};

        pub(crate) type NatsSettings = Option<()>;

        pub(crate) struct ConnectOptions;

        impl ConnectOptions {
            pub(crate) fn token(self, _: String) -> Self {
                self
            }
        }

        pub(crate) const fn connect_options() -> ConnectOptions {
            ConnectOptions
        }

        /// Returns a cluster of one node.
        pub(crate) fn connect(
            _: &str,
            _: ConnectOptions,
            _: (&str, &str),
            _: NatsSettings,
        ) -> std::io::Result<Cluster<LocalLog, NoNetwork>> {
            Cluster::alone()
        }
    }
}

/// Prints each command that it gets.
struct Printer;

impl Engine for Printer {
    const ID: &'static str = "printer/1";
    type Error = Infallible;

    fn start(_: &[u8]) -> Result<Self, Infallible> {
        Ok(Self)
    }

    fn apply(&mut self, _: Seq, command: &[u8], _: &mut Events) {
        println!("{}", String::from_utf8_lossy(command));
    }
}
