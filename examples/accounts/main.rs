//! An account service on tokio. Eight tasks move money between eight accounts until the transfers are done or
//! you press Ctrl-C. Kill it at any time: the sum of all balances stays 8,000. If you start it again with
//! the same `--job`, it retries all requests, and charges none twice.
//!
//! ```sh
//! cargo run --release -p strandline-examples --bin accounts -- ./accounts --transfers 1000
//! ```
//!
//! Instead of a directory, you can name a server or the nodes of a cluster. Several instances can then run at once.
//!
//! ```sh
//! strandline serve ./accounts &
//! cargo run --release -p strandline-examples --bin accounts -- http://127.0.0.1:7878
//! ```

mod balances;
mod bank;
#[cfg(test)]
mod crash_tests;

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::Parser;
use strandline::{EventStore, StoreError};
use tokio::sync::watch;
use tokio::task::JoinSet;

use balances::Balances;
use bank::{Bank, BankError, Transfer};

const ACCOUNTS: u32 = 8;
const OPENING_BALANCE: i64 = 1_000;

#[derive(Clone, Parser)]
struct Flags {
    /// Directory of the store, which is created if it is missing, or URLs of servers, separated by commas
    place: PathBuf,
    /// Number of transfers to try
    #[arg(long, default_value_t = 1_000)]
    transfers: u32,
    /// Length of the memo of each transfer
    #[arg(long, default_value_t = 0)]
    memo_bytes: usize,
    /// Use 64 tasks, and involve the first account in every transfer
    #[arg(long)]
    busy: bool,
    /// Name in the id of each request [default: a new name]
    #[arg(long, default_value_t = format!("{:x}", strandline::random_seed()), hide_default_value = true)]
    job: String,
}

impl Flags {
    const fn writers(&self) -> u32 {
        if self.busy { 64 } else { 8 }
    }
}

fn account(number: u32) -> String {
    format!("/accounts/{}", number % ACCOUNTS)
}

/// Opens the store. No other code depends on its place.
fn open(place: &Path) -> Result<EventStore, StoreError> {
    match place.to_str() {
        Some(addresses) if addresses.contains("://") => strandline_http::connect(addresses),
        _ => EventStore::open(place),
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let flags = Flags::parse();
    // The store logs its repairs, files that have lost events, and servers that do not answer.
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    // Opening a directory blocks, so do it before the runtime has other work.
    let bank = Bank::new(open(&flags.place)?);
    let (table, balances) = watch::channel(Balances::new());
    let read_model = tokio::spawn(balances::follow(bank.store.clone(), table));

    let served = serve(&bank, &flags).await;

    // The writers have stopped. The close lets the read model end after the last event.
    bank.store.close_async().await?;
    read_model.await??;
    served?;
    let balances = balances.borrow();
    let sum: i64 = balances.values().sum();
    let summary = serde_json::json!({ "sum": sum, "balances": *balances });
    Ok(writeln!(io::stdout(), "{summary}")?)
}

/// Runs the writers until they are done, one of them fails, or the user interrupts them.
async fn serve(bank: &Bank, flags: &Flags) -> anyhow::Result<()> {
    for number in 0..ACCOUNTS {
        bank.open_account(&account(number), OPENING_BALANCE).await?;
    }
    let mut writers = JoinSet::new();
    let all_done = async {
        for writer in 0..flags.writers() {
            writers.spawn(write(bank.clone(), flags.clone(), writer));
        }
        while let Some(done) = writers.join_next().await {
            done??;
        }
        Ok(())
    };
    let result = tokio::select! {
        biased; // listens for Ctrl-C before the first writer starts
        interrupted = tokio::signal::ctrl_c() => interrupted.map_err(Into::into),
        result = all_done => result,
    };
    // A cancelled transfer is stored whole or not at all.
    writers.shutdown().await;
    result
}

/// Makes this writer's share of the transfers, and prints the number of each durable one.
async fn write(bank: Bank, flags: Flags, writer: u32) -> anyhow::Result<()> {
    let memo = "m".repeat(flags.memo_bytes);
    for number in (writer..flags.transfers).step_by(flags.writers() as usize) {
        let mixed = number.wrapping_mul(0x9e37_79b9);
        let mut accounts = [mixed >> 29, mixed >> 20];
        if flags.busy {
            accounts[(mixed >> 12) as usize % 2] = 0;
        }
        let [from, to] = &accounts.map(account);
        let request = &format!("request:{}:{number}", flags.job);
        let amount = 1 + mixed % 400;
        match bank.transfer(Transfer { request, from, to, amount, memo: &memo }).await {
            Ok(credit) => {
                let line = serde_json::json!({ "stored": credit.get(), "request": request });
                writeln!(io::stdout(), "{line}")?;
            }
            Err(BankError::TooLittle(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
