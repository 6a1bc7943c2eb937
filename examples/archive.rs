//! Accounts whose old events can be trimmed, although recent requests can still be retried.
//! "Archive old events" in `docs/recipes.md` explains the steps.
//!
//! ```sh
//! cargo run -p strandline-examples --bin archive -- ./bank deposit 7 500 a1b2
//! cargo run -p strandline-examples --bin archive -- ./bank archive --days 30
//! ```

use std::collections::{BTreeSet, HashMap};

use anyhow::{Result, bail, ensure};
use clap::{Parser, Subcommand};
use serde::de::DeserializeOwned;
use strandline::{EventStore, Filter, OwnedDraft, Position, Query, State, States, Timestamp};

/// The version of the fold. A new version ignores the earlier cuts and saved states.
const VERSION: u32 = 1;
const DAY_MS: i64 = 24 * 60 * 60 * 1_000;

#[derive(Parser)]
struct Arguments {
    /// Directory, or addresses of a server or a cluster
    store: String,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Deposit once for each request id, and print the balance
    Deposit { account: u64, cents: i64, request: String },
    /// Save all balances, and print the number for `strandline compact --through`
    Archive {
        /// Age of the oldest request that a client can retry
        #[arg(long)]
        days: u16,
    },
}

struct Bank {
    store: EventStore,
    /// No query of this handle covers the events up to here.
    cut: Position,
    balances: States<i64>,
    /// The account and the cents of each request. `None` until the request is stored.
    requests: States<Option<(String, i64)>>,
    /// The state of each account that was used, which starts from its saved value.
    accounts: HashMap<String, State<i64>>,
}

impl Bank {
    fn new(store: &EventStore) -> Result<Self> {
        let markers = Query::of(Filter::all().event_type(&versioned("archived")));
        let cut = match newest::<String>(store, markers, Position::START)? {
            Some(text) => text.parse()?,
            None => Position::START,
        };
        let balances = States::new(10_000, 0, |balance, event| {
            *balance += serde_json::from_slice::<i64>(&event.content())?;
            Ok(())
        });
        let requests = States::new(0, None, |earlier, event| {
            let account = event.tags().iter().find(|tag| tag.starts_with("account:"));
            let account = account.ok_or("the deposit has no account")?;
            let cents = serde_json::from_slice(&event.content())?;
            earlier.get_or_insert((account.to_owned(), cents));
            Ok(())
        });
        Ok(Self { store: store.clone(), cut, balances, requests, accounts: HashMap::new() })
    }

    fn balance_of(&mut self, account: &str) -> Result<State<i64>> {
        if let Some(state) = self.accounts.get(account) {
            return Ok(state.clone());
        }
        let saved = Query::of(Filter::all().event_type(&versioned("saved"))).tag(&format!("saved:{account}"));
        let (value, position) = match newest::<(i64, String)>(&self.store, saved, self.cut)? {
            Some((value, text)) => (value, text.parse()?),
            // Every account with an event up to the cut has a saved state.
            None => (0, self.cut),
        };
        let state = self.balances.of(deposits(account)).start_from(value, position);
        self.accounts.insert(account.to_owned(), state.clone());
        Ok(state)
    }

    /// Returns the balance.
    fn deposit(&mut self, account: &str, cents: i64, request: &str) -> Result<i64> {
        let balance = self.balance_of(account)?;
        let earlier = self.requests.of(deposits(request)).start_from(None, self.cut);
        let event = OwnedDraft::new("deposited", "/bank", cents.to_string()).tag(account).tag(request);
        self.store.decide_on((balance.clone(), earlier), |(_balance, earlier)| match earlier {
            None => Ok(vec![event.clone()]),
            Some(earlier) if *earlier == (account.to_owned(), cents) => Ok(vec![]),
            Some(_) => bail!("{request} was used for another deposit; choose a new id"),
        })?;
        let (balance, _position) = self.store.read_state(balance)?;
        Ok(balance)
    }
}

fn deposits(tag: &str) -> Query {
    Query::of(Filter::all().event_type("deposited")).tag(tag)
}

fn versioned(event_type: &str) -> String {
    format!("{event_type}.v{VERSION}")
}

/// Returns the content of the newest event that matches after a position.
fn newest<T: DeserializeOwned>(store: &EventStore, query: Query, after: Position) -> Result<Option<T>> {
    let found = store.select(query.after(after)).backwards().limit(1).load()?;
    let Some(event) = found.first() else { return Ok(None) };
    ensure!(!event.is_erased(), "event {} is erased; compute its state from the archive", event.seq());
    Ok(Some(serde_json::from_slice(&event.content())?))
}

/// Makes the events before `until` unnecessary, and returns the cut. Writers may continue meanwhile.
fn archive(store: &EventStore, until: Timestamp) -> Result<Position> {
    let mut bank = Bank::new(store)?;
    let mut last_old = None;
    let mut is_old = true;
    let mut accounts = BTreeSet::new();
    for event in store.select(Query::of(Filter::all()).after(bank.cut)) {
        let event = event?;
        let tags = event.tags().iter().map(|tag| tag.trim_start_matches("saved:"));
        accounts.extend(tags.filter(|tag| tag.starts_with("account:")).map(String::from));
        is_old &= event.timestamp() < until;
        if is_old && !event.continues_batch() {
            last_old = Some(event.seq());
        }
    }
    let Some(last_old) = last_old else { return Ok(bank.cut) };

    for account in accounts {
        let (value, position) = store.read_state(bank.balance_of(&account)?)?;
        let payload = serde_json::to_vec(&(value, position.to_string()))?;
        let saved = OwnedDraft::new(versioned("saved"), "/bank", payload);
        store.append(&[saved.tag(&format!("saved:{account}"))])?;
    }
    // The cut comes last, so that an interrupted run changes no result.
    let cut = store.position(last_old)?;
    let payload = serde_json::to_vec(&cut.to_string())?;
    store.append(&[OwnedDraft::new(versioned("archived"), "/bank", payload)])?;
    Ok(cut)
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let store = if arguments.store.contains("://") {
        strandline_http::connect(&arguments.store)?
    } else {
        EventStore::open(&arguments.store)?
    };
    match arguments.command {
        Command::Deposit { account, cents, request } => {
            let account = format!("account:{account}");
            let request = format!("request:{request}");
            println!("{}", Bank::new(&store)?.deposit(&account, cents, &request)?);
        }
        Command::Archive { days } => {
            let until = strandline::timestamp().as_millis() - i64::from(days) * DAY_MS;
            println!("{}", archive(&store, Timestamp::from_millis(until))?.seq());
        }
    }
    Ok(store.close()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn old_deposit(account: &str, request: &str, time: i64) -> OwnedDraft {
        OwnedDraft::new("deposited", "/bank", "100")
            .tag(account)
            .tag(request)
            .at(Timestamp::from_millis(time))
    }

    fn archive_and_trim(store: &EventStore, until: i64) -> Result<u64> {
        let cut = archive(store, Timestamp::from_millis(until))?;
        store.journal().expect("the store is local").trim_to(cut.seq().next())?;
        Ok(cut.seq().get())
    }

    #[test]
    fn balances_and_recent_requests_outlast_two_trims() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let store = EventStore::open(directory.path())?;
        store.append(&[old_deposit("account:idle", "request:a", 10)])?;
        store.append(&[old_deposit("account:7", "request:b", 10)])?;
        store.append(&[old_deposit("account:7", "request:c", 30)])?;

        assert_eq!(archive_and_trim(&store, 20)?, 2);
        let mut bank = Bank::new(&store)?;
        assert_eq!(bank.deposit("account:7", 100, "request:c")?, 200, "the retry stores nothing");
        assert_eq!(bank.deposit("account:7", 5, "request:d")?, 205);

        // This also trims the states that the first round has saved.
        assert_eq!(archive_and_trim(&store, i64::MAX)?, 7);
        assert!(bank.deposit("account:7", 5, "request:d").is_err(), "this handle has the earlier cut");
        let mut bank = Bank::new(&store)?;
        assert_eq!(bank.deposit("account:idle", 1, "request:e")?, 101);
        assert_eq!(bank.deposit("account:7", 1, "request:f")?, 206);
        assert_eq!(bank.deposit("account:new", 1, "request:g")?, 1);
        Ok(())
    }

    #[test]
    fn a_reused_id_is_refused_and_other_types_are_not_deposits() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let store = EventStore::open(directory.path())?;
        store.append(&[OwnedDraft::new("mail.sent", "/mailer", "1").tag("account:7").tag("request:a")])?;
        let mut bank = Bank::new(&store)?;
        assert_eq!(bank.deposit("account:7", 100, "request:a")?, 100);
        for (account, cents) in [("account:7", 5), ("account:8", 100)] {
            let refusal = bank.deposit(account, cents, "request:a").unwrap_err();
            assert_eq!(refusal.to_string(), "request:a was used for another deposit; choose a new id");
        }
        Ok(())
    }

    #[test]
    fn the_cut_is_before_the_first_batch_with_a_recent_event() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let store = EventStore::open(directory.path())?;
        store.append(&[old_deposit("account:7", "request:a", 10)])?;
        store.append(&[
            old_deposit("account:7", "request:b", 10),
            old_deposit("account:8", "request:b", 30),
        ])?;
        store.append(&[old_deposit("account:7", "request:c", 10)])?;

        assert_eq!(archive_and_trim(&store, 5)?, 0);
        assert_eq!(archive_and_trim(&store, 20)?, 1);
        assert_eq!(archive_and_trim(&store, 20)?, 1);
        assert_eq!(Bank::new(&store)?.deposit("account:7", 100, "request:b")?, 300);
        Ok(())
    }
}
