//! A ledger that records its postings (deposits and transfers) in a session. Every posting is durable before
//! the ledger answers it, and a check can repeat the whole history.
//!
//! ```sh
//! printf 'deposit ann 100\ntransfer ann bob 30\ntransfer bob ann 99\n' | cargo run --release -p strandline-examples --bin ledger -- post ./ledger
//! cargo run --release -p strandline-examples --bin ledger -- check ./ledger
//! cargo run --release -p strandline-examples --bin ledger -- check ./ledger --state 2  # the balances after a command
//! ```

use std::collections::BTreeMap;
use std::io::{self, BufRead as _};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use strandline::session::Session;
use strandline::{Engine, Events, Part, Seq};
use strandline_cli::replay_check;

/// Balances by name. The map is ordered, so that every replay gives the same result.
struct Ledger {
    balances: BTreeMap<String, u64>,
    /// The highest allowed balance of an account. It is part of the setup, so that every replay uses the same
    /// value.
    balance_max: u64,
}

#[derive(Debug, thiserror::Error)]
enum LedgerError {
    #[error("the setup must be the highest balance in digits, not {0:?}")]
    Setup(String),
    #[error("each piece of the saved state must be a name and a balance, not {0:?}")]
    Piece(String),
}

impl Engine for Ledger {
    const ID: &'static str = "ledger/1";
    type Error = LedgerError;

    fn start(setup: &[u8]) -> Result<Self, LedgerError> {
        let text = String::from_utf8_lossy(setup);
        let balance_max = text.parse().map_err(|_| LedgerError::Setup(text.into_owned()))?;
        Ok(Self { balances: BTreeMap::new(), balance_max })
    }

    fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
        let command = String::from_utf8_lossy(command);
        let event = match command.split_whitespace().collect::<Vec<_>>()[..] {
            ["deposit", name, amount] => self.post(None, name, amount),
            ["transfer", from, to, amount] => self.post(Some(from), to, amount),
            _ => Err("not understood"),
        };
        match event {
            Ok(event) => events.push(event.as_bytes()),
            Err(reason) => events.push(format!("refused: {reason}").as_bytes()),
        }
    }

    /// Saves the highest allowed balance, and then each account, such as `ann 79`.
    fn save(&self, emit: &mut dyn FnMut(&[u8])) {
        let Self { balances, balance_max } = self;
        emit(format!("highest balance {balance_max}").as_bytes());
        for (name, balance) in balances {
            emit(format!("{name} {balance}").as_bytes());
        }
    }

    fn restore(&mut self, piece: &[u8]) -> Result<(), LedgerError> {
        let text = String::from_utf8_lossy(piece);
        let invalid = || LedgerError::Piece(text.to_string());
        let (name, balance) = text.rsplit_once(' ').ok_or_else(invalid)?;
        let balance = balance.parse().map_err(|_| invalid())?;
        match name {
            "highest balance" => self.balance_max = balance,
            name => _ = self.balances.insert(name.to_string(), balance),
        }
        Ok(())
    }

    fn describe(_: Part, bytes: &[u8]) -> Option<String> {
        Some(String::from_utf8_lossy(bytes).into_owned())
    }
}

impl Ledger {
    fn post(&mut self, from: Option<&str>, to: &str, amount: &str) -> Result<String, &'static str> {
        let amount: u64 = amount.parse().map_err(|_| "no amount")?;
        let balance = |name: &str| self.balances.get(name).copied().unwrap_or(0);
        let left = from.map(|from| balance(from).checked_sub(amount).ok_or("not enough")).transpose()?;
        // A transfer to the same account subtracts the amount before it adds it.
        let has = if from == Some(to) { left.unwrap_or(0) } else { balance(to) };
        let has = has.checked_add(amount).filter(|sum| *sum <= self.balance_max).ok_or("too much")?;
        if let (Some(from), Some(left)) = (from, left) {
            self.balances.insert(from.to_string(), left);
        }
        self.balances.insert(to.to_string(), has);
        Ok(format!("{to} has {has}"))
    }
}

#[derive(Parser)]
enum Command {
    /// Post the lines of standard input to the ledger
    Post { directory: PathBuf },
    /// Check that the recorded events follow from the recorded postings
    Check(replay_check::Flags),
}

fn main() -> ExitCode {
    match Command::parse() {
        Command::Check(flags) => replay_check::run::<Ledger>(&flags),
        Command::Post { directory } => match post(directory) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("ledger: {error}");
                ExitCode::FAILURE
            }
        },
    }
}

fn post(directory: PathBuf) -> Result<(), Box<dyn std::error::Error>> {
    let session = Session::<Ledger>::open_or_create(directory, b"1000000")?;
    for line in io::stdin().lock().lines() {
        let answer = session.submit(line?.as_bytes())?.wait()?;
        for event in answer.events.iter() {
            println!("{}: {}", answer.command, String::from_utf8_lossy(event));
        }
    }
    Ok(session.close()?)
}
