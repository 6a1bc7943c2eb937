//! `followers`: lists the named followers of a store, moves one, or retires one.

mod listing;
mod steering;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use strandline::tools::{StoreCalls, address_in, check_no_node};
use strandline_core::store::named::{self, Name, Names, Store};
use strandline_core::{Seq, store};
use strandline_http::client::Client;
use strandline_http::connect_with;

use crate::input::offline_bus::OfflineBus;
use crate::input::offline_store::{InspectedStore, OpenStore};
use crate::input::running_server::{BusAccess, is_locked};
use crate::input::server_flags::{ServerFlags, runtime};
use crate::input::source::Source;
use crate::outcome::{Failure, Outcome, cannot_run};
use crate::output::terminal::shell_word;
use steering::Order;

/// The time after which the command gives up if no server answers.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
const HIDDEN_BY_LOSS: &str = "they may hide some names, so there is no list until `compact` has dropped them, but --move and --retire work";

/// List the named followers of a store with their lag, or move or retire one.
///
/// `through` is the event up to which a follower has handled all matches. `pending` counts its later matches, up to
/// 1000 events or about 2 MiB; a `+` shows that there may be more. `lag` is the age of the oldest one. `failing` is the event on which its handler fails. `holder` is the
/// instance that has worked last, and it may have crashed since. If a follower cannot continue without an operator, the
/// command prints the cause, and exits with 1.
///
/// The list of a directory takes no lock and writes nothing, so a program may have it open, and it may be a backup. On a
/// server, the list needs the role `read`.
///
/// --move and --retire append a checkpoint, which running instances obey. On a server, they need the role `write`. If
/// `serve` has the directory open, the command sends the checkpoint to this server. If another program has it open, or
/// it belongs to a stopped node of a cluster, the command fails.
#[derive(Args)]
pub(crate) struct Flags {
    /// Directory of a store, the address of its server, or the addresses of its nodes, separated by commas
    #[arg(value_name = "STORE")]
    store: OsString,
    /// Follower to move; its next instance may have another query
    #[arg(long = "move", value_name = "NAME", value_parser = parse_name)]
    moved: Option<Name>,
    /// Event after which the moved follower continues, instead of its stored position
    ///
    /// A later event skips matches, and an earlier one repeats them. This also starts a new name, and repairs one whose
    /// checkpoint is trimmed or malformed. The event must end its atomic batch, unless the name runs with
    /// `checkpoint_every`.
    #[arg(long, value_name = "NUMBER", requires = "moved", conflicts_with = "retire")]
    through: Option<u64>,
    /// Follower to end and to remove from the list; --move lets it run again
    #[arg(long, value_name = "NAME", value_parser = parse_name, conflicts_with = "moved")]
    retire: Option<Name>,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
    /// File whose first line is a token of the server
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// PEM file with the certificate authorities to trust for `https://`, instead of those of the system
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
}

fn parse_name(text: &str) -> Result<Name, String> {
    Name::new(text).map_err(|failure| failure.message)
}

/// Makes the commands in a message fit to be copied.
pub(crate) fn with_store(message: &str, store: &str) -> String {
    message.replace("strandline followers STORE", &format!("strandline followers {store}"))
}

/// The work of the command, wherever the store is.
struct Task {
    order: Option<Order>,
    is_json: bool,
    /// The store as a word of a shell, without credentials.
    store: String,
}

pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    let moved = flags.moved.clone().map(|name| Order::Move(name, flags.through.map(Seq::new)));
    let order = moved.or_else(|| flags.retire.clone().map(Order::Retire));
    let path = Path::new(&flags.store);
    let address = address_in(path);
    let store = address.as_ref().map_or_else(|| shell_word(path), shell_word);
    let task = Task { order, is_json: flags.json, store };

    if address.is_some() {
        let url = flags.store.to_string_lossy().into_owned();
        let server = ServerFlags::new(url, flags.token_file.clone(), flags.ca_file.clone());
        let client = server.client()?;
        let first = runtime()?.block_on(client.first_retained()).map_err(|error| server.failure(error))?;
        return task.on_server(client, first);
    }
    if flags.token_file.is_some() || flags.ca_file.is_some() {
        return Err(cannot_run!(
            "{} is not an address, so it needs neither --token-file nor --ca-file; leave them out, or name a server as http://HOST:PORT",
            path.display()
        ));
    }
    if task.order.is_some() {
        return task.change_directory(path);
    }
    let mut store = InspectedStore::read(path)?;
    let first = store.first();
    task.perform(&mut store, first)
}

impl Task {
    fn on_server(&self, client: Client, first: u64) -> Result<Outcome, Failure> {
        let store = connect_with(client, TIMEOUT).map_err(Failure::cannot_run)?;
        self.perform(&mut StoreCalls::new(&store), Seq::new(first))
    }

    fn change_directory(&self, path: &Path) -> Result<Outcome, Failure> {
        // Taking the lock would create a missing directory.
        Source::events(path)?;
        let access = BusAccess::open(path).map_err(|failure| match is_locked(path) {
            true => failure
                .followed_by("stop that program and repeat the command, or name the address of its server"),
            false => failure,
        });
        let directory = match access? {
            BusAccess::Files(directory) => directory,
            BusAccess::Server(server) => {
                let (client, first) = server.into_client()?;
                return self.on_server(client, first);
            }
        };

        let of_cluster = |why| cannot_run!("{}: {why}", path.display());
        check_no_node(&**directory.disk()).map_err(of_cluster)?;
        let bus = OfflineBus::read_to_maintain(path)?;
        let mut store = OpenStore::open(&directory, bus.has_subscriptions)?;
        let first = store.first();
        let performed = self.perform(&mut store, first);
        let closed = store.close();
        let outcome = performed?;
        closed.map(|()| outcome.and(bus.of_faults))
    }

    /// `first` is the oldest retained event.
    fn perform(&self, store: &mut impl Store, first: Seq) -> Result<Outcome, Failure> {
        let runtime = runtime()?;
        let listed =
            runtime.block_on(named::list(store, &mut Names::default(), first, strandline::timestamp()));
        let Some(order) = &self.order else {
            return match listed {
                Ok(listed) => listing::print(&listed, self),
                Err(failure) if failure.cause == store::Cause::MissingEvents => {
                    Err(self.failure(failure).followed_by(HIDDEN_BY_LOSS))
                }
                Err(failure) => Err(self.failure(failure)),
            };
        };
        // A name can be repaired even if lost events prevent the list.
        let change = runtime.block_on(order.perform(store, listed.ok().as_deref()));
        change.map_err(|failure| self.failure(failure))?.print(self.is_json)
    }

    fn failure(&self, mut failure: store::Failure) -> Failure {
        failure.message = with_store(&failure.message, &self.store);
        Failure::from(failure).context(self.store.clone())
    }
}
