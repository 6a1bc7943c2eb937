//! The same debits in PostgreSQL, with a row for each balance and a row for each event.

use std::fs::Permissions;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use postgres::{Client, NoTls, Statement};
use tempfile::TempDir;

use super::latency::relay_to;
use super::{Load, OPENING_BALANCE, Setup, new_accounts};
use crate::rounds::{Sample, in_threads};
use crate::stores::record;

/// Debian installs the programs of each version in a folder below this one.
const VERSIONS: &str = "/usr/lib/postgresql";
/// PostgreSQL refuses to run as root, and then runs as this user.
const NOBODY: u32 = 65_534;

const SCHEMA: &str = "
    CREATE TABLE balances (account bigint PRIMARY KEY, balance bigint NOT NULL);
    CREATE TABLE events (seq bigserial PRIMARY KEY, account bigint NOT NULL, payload bytea NOT NULL);
    CREATE INDEX ON events (account, seq)";
const LOCK: &str = "SELECT balance FROM balances WHERE account = $1 FOR UPDATE";
const UPDATE: &str = "UPDATE balances SET balance = $2 WHERE account = $1";
const INSERT: &str = "INSERT INTO events (account, payload) VALUES ($1, $2)";
const DEBIT: &str = "
    WITH debited AS (UPDATE balances SET balance = balance - $3 WHERE account = $1 AND balance >= $3 RETURNING account)
    INSERT INTO events (account, payload) SELECT account, $2 FROM debited";

/// How a client makes a decision.
#[derive(Clone, Copy)]
pub enum Way {
    /// The client locks the row, checks the rule, and writes both rows.
    Transaction,
    /// The rule is a part of one statement.
    Statement,
}

/// A running PostgreSQL with default settings, so each commit is synced. It ends when this is dropped.
pub struct Postgres {
    directory: TempDir,
    address: SocketAddr,
    standbys: Vec<Self>,
}

struct Connection {
    client: Client,
    lock: Statement,
    update: Statement,
    insert: Statement,
    debit: Statement,
}

impl Postgres {
    pub(super) fn start(setup: Setup) -> Result<Self> {
        let mut server = Self::without_data()?;
        server.run("initdb", &["--username=bench", "--auth=trust", "--no-sync"])?;
        server.listen()?;
        server.connect()?.batch_execute(SCHEMA)?;
        match setup {
            Setup::Server | Setup::Encrypted => {}
            Setup::Distant => server.address = relay_to(server.address)?,
            Setup::Cluster => server.add_standbys()?,
        }
        Ok(server)
    }

    fn without_data() -> Result<Self> {
        let directory =
            tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir_in(".")?;
        if directory.path().metadata()?.uid() == 0 {
            chown(directory.path(), Some(NOBODY), Some(NOBODY))?;
        }
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        Ok(Self { directory, address, standbys: Vec::new() })
    }

    fn listen(&self) -> Result<()> {
        let options = format!("-h 127.0.0.1 -p {} -k '' -c wal_keep_size=256MB", self.address.port());
        self.run("pg_ctl", &["start", "--wait", "--options", &options])
    }

    /// Starts two standbys. A commit then waits until one of them has synced it too.
    fn add_standbys(&mut self) -> Result<()> {
        let primary = format!("--dbname=host=127.0.0.1 port={} user=bench", self.address.port());
        for _ in 0..2 {
            let standby = Self::without_data()?;
            standby.run("pg_basebackup", &[&primary, "--write-recovery-conf", "--checkpoint=fast"])?;
            standby.listen()?;
            self.standbys.push(standby);
        }

        let mut client = self.connect()?;
        client.batch_execute("ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'")?;
        client.batch_execute("SELECT pg_reload_conf()")?;
        let in_quorum =
            "SELECT pid FROM pg_stat_replication WHERE sync_state = 'quorum' AND state = 'streaming'";
        for _ in 0..300 {
            if client.query(in_quorum, &[])?.len() == self.standbys.len() {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        bail!("the standbys do not join the quorum")
    }

    pub(super) fn measure(&self, load: Load, way: Way) -> Result<Sample> {
        let first = new_accounts();
        let calls = &AtomicI64::new(0);
        let sample = in_threads(load.clients, |client| {
            let mut connection = Connection::new(self.connect()?)?;
            let accounts = load.accounts(first, client);
            for account in &accounts {
                let open = "INSERT INTO balances VALUES ($1, $2) ON CONFLICT DO NOTHING";
                connection.client.execute(open, &[account, &OPENING_BALANCE])?;
            }
            let mut accounts = accounts.into_iter().cycle();
            let mut call = client;
            Ok(move || {
                let account = accounts.next().expect("a client has an account");
                call += 1;
                let amount = load.amount(call);
                let is_debited = connection.debit(account, amount, way)?;
                ensure!(is_debited == (amount == 1), "account {account} has a wrong balance");
                calls.fetch_add(i64::from(is_debited), Ordering::Relaxed);
                Ok(())
            })
        })?;
        let count = "SELECT count(*) FROM events WHERE account >= $1";
        let stored: i64 = self.connect()?.query_one(count, &[&first])?.get(0);
        let calls = calls.load(Ordering::Relaxed);
        ensure!(stored == calls, "{calls} calls have stored {stored} events");
        Ok(sample)
    }

    fn connect(&self) -> Result<Client> {
        let settings = format!("host=127.0.0.1 port={} user=bench dbname=postgres", self.address.port());
        Ok(Client::connect(&settings, NoTls)?)
    }

    /// Runs a program of PostgreSQL on the data directory.
    fn run(&self, program: &str, arguments: &[&str]) -> Result<()> {
        let data = self.directory.path().canonicalize()?;
        let mut command = Command::new(programs()?.join(program));
        command.arg("--pgdata").arg(&data).args(arguments).current_dir("/");
        if data.metadata()?.uid() == NOBODY {
            command.uid(NOBODY).gid(NOBODY);
        }
        let status = command.stdout(Stdio::null()).stderr(Stdio::null()).status()?;
        ensure!(status.success(), "{command:?} has failed; can its user reach the current directory?");
        Ok(())
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        _ = self.run("pg_ctl", &["stop", "--wait", "--mode=immediate"]);
    }
}

/// Returns the folder with the programs of the newest version.
fn programs() -> Result<PathBuf> {
    let versions = Path::new(VERSIONS).read_dir().context("install the package `postgresql`")?;
    let newest = versions.flatten().map(|version| version.path()).max();
    Ok(newest.context("install the package `postgresql`")?.join("bin"))
}

impl Connection {
    fn new(mut client: Client) -> Result<Self> {
        let lock = client.prepare(LOCK)?;
        let update = client.prepare(UPDATE)?;
        let insert = client.prepare(INSERT)?;
        let debit = client.prepare(DEBIT)?;
        Ok(Self { client, lock, update, insert, debit })
    }

    /// Returns whether the balance has sufficed.
    fn debit(&mut self, account: i64, amount: i64, way: Way) -> Result<bool> {
        let payload: &[u8] = record();
        match way {
            Way::Statement => Ok(self.client.execute(&self.debit, &[&account, &payload, &amount])? == 1),
            Way::Transaction => {
                let mut transaction = self.client.transaction()?;
                let balance: i64 = transaction.query_one(&self.lock, &[&account])?.get(0);
                if balance < amount {
                    return Ok(false);
                }
                transaction.execute(&self.update, &[&account, &(balance - amount)])?;
                transaction.execute(&self.insert, &[&account, &payload])?;
                transaction.commit()?;
                Ok(true)
            }
        }
    }
}
