//! `erase` refuses a directory while its cluster would keep the payloads.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use serde_json::{Value, json};
use strandline::Seq;
use strandline_core::cluster::{ClusterAddress, Label, Membership};
use strandline_core::remote::{StoreHost, StoreIdentity};
use strandline_testkit::{Servers, need};
use tempfile::TempDir;

use crate::flags::{directory, expect};
use crate::forced_takeover::force_takeover;
use crate::relaying::api;

const ERASE: &str = "erase bus --event 1 --yes";
const ERASE_COPY: &str = "erase copy --event 1 --yes";

fn identity(store: u64) -> StoreIdentity {
    let store = format!("{store:016x}").parse().unwrap();
    StoreIdentity { store, history: store, run: 1, host: StoreHost::Node(1) }
}

/// Returns a directory with the node `bus` of the store 7, which has taken over, and its copy.
fn node_and_copy(monitors: Vec<String>) -> TempDir {
    let root = directory();
    let mut membership = Membership::new(ClusterAddress::default());
    membership.address.name = "bus".into();
    membership.address.servers = vec!["nats://nats.invalid:4222".into()];
    membership.address.monitors = monitors;
    membership.lineage.identity = Some(identity(7));
    force_takeover(&root.path().join("bus"), membership, Seq::new(2));
    expect(&root, "restore bus --to copy", 0, "");
    root
}

async fn create(servers: &Servers, name: &str, store: Option<u64>) {
    let metadata = store.map(|store| json!({ Label::IDENTITY_KEY: identity(store).to_string() }));
    api(servers, &format!("CREATE.{name}"), json!({ "name": name, "metadata": metadata })).await;
}

#[tokio::test]
async fn each_stream_of_the_store_prevents_an_erasure() {
    let servers = Servers::start_with(need!(Nats), 1, &[]);
    let root = node_and_copy(servers.monitors());
    let client = async_nats::connect(servers.addresses()).await.unwrap();
    create(&servers, "unrelated", Some(8)).await;
    for (name, store) in [("bus", Some(7)), ("bus", None), ("earlier", Some(7))] {
        create(&servers, name, store).await;
        expect(&root, ERASE, 2, &format!("the stream `{name}` would keep the payloads"));
        expect(&root, ERASE_COPY, 2, "restore --separate");
        expect(&root, "erase bus --event 1 --dry-run", 0, "to erase: 1 event");
        client.request(format!("$JS.API.STREAM.DELETE.{name}"), "".into()).await.unwrap();
    }

    expect(&root, ERASE_COPY, 2, "is a copy");
    expect(&root, "restore copy --to separate --separate", 0, "");
    expect(&root, "erase separate --event 1 --yes", 0, "erased: 1 event");
    expect(&root, ERASE, 0, "start this node first");
}

#[tokio::test]
async fn a_silent_monitor_prevents_an_erasure_until_the_directory_leaves() {
    let servers = Servers::start_with(need!(Nats), 1, &[]);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut monitors = servers.monitors();
    monitors.push(silent.local_addr().unwrap().to_string());
    let root = node_and_copy(monitors);
    expect(&root, ERASE, 2, "start all NATS servers");

    create(&servers, "bus", Some(7)).await;
    expect(&root, ERASE, 2, "the stream `bus` would keep");
    expect(&root, "cluster leave bus", 0, "has left");
    expect(&root, ERASE, 0, "erased: 1 event");
}

/// Starts a monitor that shows one account on each page. Returns its address.
fn paging_monitor(accounts: Vec<Value>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut connection in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&connection).lines().map(Result::unwrap);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let offset = head[0].split(['&', ' ']).find_map(|part| part.strip_prefix("offset="));
            let offset: usize = offset.unwrap_or("0").parse().unwrap();
            let page =
                json!({ "streams": 3, "total": accounts.len(), "account_details": [accounts[offset]] });
            write!(connection, "HTTP/1.0 200 OK\r\n\r\n{page}").unwrap();
        }
    });
    address
}

#[test]
fn a_stream_on_the_last_page_of_a_monitor_prevents_an_erasure() {
    let account = |stream: &str| json!({ "id": stream, "stream_detail": [{ "name": stream }] });
    for (last, code, part) in [("bus", 2, "the stream `bus` would keep"), ("third", 0, "erased: 1 event")] {
        let monitor = paging_monitor(["first", "second", last].map(account).into());
        expect(&node_and_copy(vec![monitor]), ERASE, code, part);
    }
}
