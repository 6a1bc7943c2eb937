//! Credentials, and mistakes in the flags for NATS.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use strandline::EventDraft;
use strandline::bus::EventBus;
use strandline_http::client::Client;
use strandline_testkit::{Servers, need};
use tempfile::TempDir;

use crate::{Process, strandline};

/// A user with only the subjects that the guide names.
const USER: &str = r#"authorization { users: [{ user: app, password: hush, permissions: {
    publish: ["bus.log.*", "bus.nodes", "$JS.API.STREAM.INFO.bus", "$JS.API.STREAM.CREATE.bus",
        "$JS.API.STREAM.UPDATE.bus", "$JS.API.STREAM.PURGE.bus", "$JS.API.STREAM.MSG.GET.bus",
        "$JS.API.CONSUMER.CREATE.bus.*", "$JS.API.CONSUMER.DELETE.bus.*", "$JS.API.CONSUMER.MSG.NEXT.bus.*",
        "orders", "$JS.API.STREAM.INFO.orders", "$JS.API.STREAM.CREATE.orders",
        "$JS.API.STREAM.MSG.GET.orders"]
    subscribe: ["bus.nodes", "_INBOX.>"]
}}]}
"#;

/// Returns a directory with a bus and a secret.
pub(crate) fn directory() -> TempDir {
    let root = TempDir::new().unwrap();
    fs::write(root.path().join("secret"), "hush\n").unwrap();
    let bus = EventBus::open(root.path().join("bus")).unwrap();
    bus.publish(EventDraft::new("order", "/shop", b"1")).unwrap();
    bus.close().unwrap();
    root
}

/// Runs a command, which must print `part` and no secret.
#[track_caller]
pub(crate) fn expect(root: &TempDir, line: &str, code: i32, part: &str) {
    let output = strandline(&[]).args(line.split(' ')).current_dir(root).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(
        output.status.code() == Some(code) && text.contains(part) && !text.contains("hush"),
        "{line}: {text}"
    );
}

#[tokio::test]
async fn a_user_with_a_password_needs_only_the_subjects_of_the_guide() {
    let (servers, root) = (Servers::start_with(need!(Nats), 3, &[("", USER)]), directory());
    let login = format!("{} --nats-user app --nats-password-file secret", servers.addresses());
    let monitors = servers.monitors().join(",");
    let line = format!(
        "serve bus --listen 127.0.0.1:0 --node a --monitors {monitors} --stream-size 8MiB --servers {login}"
    );
    let mut node = Process(
        strandline(&[]).args(line.split(' ')).current_dir(&root).stdout(Stdio::piped()).spawn().unwrap(),
    );
    let line = BufReader::new(node.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let client = Client::new(line.strip_prefix("listening on ").unwrap()).unwrap();
    for id in 0..110 {
        let event = format!(r#"{{"specversion":"1.0","id":"{id}","source":"/shop","type":"placed"}}"#);
        client.publish(&event).await.unwrap();
    }
    expect(&root, &format!("cluster trim bus --keep 100 --servers {login}"), 0, "running nodes: a");
    for next in [1, 112] {
        let line = format!("relay bus --stream orders --once --to {login}");
        let output = strandline(&[]).args(line.split(' ')).current_dir(&root).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && said.contains(&format!("event {next} on")), "{said}");
        assert!(!said.contains("UPDATE") && !said.contains("hush"), "{said}");
    }
    expect(&root, &format!("cluster status other --servers {login}"), 1, "Permissions Violation");
    expect(&root, &format!("cluster status bus --json --servers {login}"), 0, r#""max_bytes":8388608"#);
}

#[test]
fn a_token_works_and_no_mistake_reveals_it() {
    let servers = Servers::start_with(need!(Nats), 1, &[("", "authorization { token: hush }\n")]);
    let (root, host) = (directory(), servers.addresses().replace("nats://", ""));
    for (to, code, part) in [
        ("hush@HOST", 0, "copying"),
        ("HOST --nats-token-file secret", 0, "copying"),
        ("HOST --nats-token-file hush", 2, "cannot be read"),
        ("hush@HOST --nats-token-file secret", 2, "also have credentials"),
        ("nats://hush2@HOST", 2, "authorization violation"),
        ("nats://app:hush@HOST", 2, "authorization violation"),
        ("nats://app:hush,hush@HOST", 2, "address 1"),
        ("nats://hush%@HOST", 2, "address 1"),
        ("hush://hush@HOST", 2, "address 1"),
        ("HOST,hush@HOST", 2, "address 2"),
        ("hush@HOST, nats://hush@HOST", 2, "unexpected argument"),
    ] {
        let line =
            format!("relay bus --stream orders --replicas 1 --once --to {}", to.replace("HOST", &host));
        expect(&root, &line, code, part);
    }
}

#[test]
fn final_errors_name_their_remedy() {
    let mut servers = Servers::start_with(need!(Nats), 1, &[("always", "always, max_file_store: 16MB")]);
    let (root, to, monitor) = (directory(), servers.addresses(), servers.monitors().join(","));
    expect(&root, &format!("relay bus --to {to} --stream orders"), 2, "--replicas 1");
    expect(&root, &format!("relay bus --to {to} --stream a.b"), 2, "without spaces, dots");
    expect(
        &root,
        &format!("serve bus --listen 127.0.0.1:0 --node a --servers {to} --monitors {monitor}"),
        2,
        "--stream-size",
    );
    drop(
        strandline::session::Session::<crate::Echo>::open_or_create(root.path().join("session"), b"")
            .unwrap(),
    );
    expect(
        &root,
        &format!("relay session --journal input --to {to} --stream plain --replicas 1"),
        1,
        "no event 0",
    );
    expect(&root, &format!("cluster status plain --servers {to}"), 2, "does not exist");
    servers.edit(0, "jetstream {", "# jetstream {");
    servers.restart(0);
    expect(&root, &format!("relay bus --to {to} --stream orders"), 2, "no JetStream");
}

#[test]
fn serve_refuses_the_flags_for_nats_without_servers() {
    let root = directory();
    for flags in [
        "--tls-cert a --tls-key b",
        "--tls-ca a",
        "--creds a",
        "--nats-token-file a",
        "--nats-user a --nats-password-file b",
    ] {
        expect(
            &root,
            &format!("serve bus --listen 127.0.0.1:0 {flags}"),
            2,
            "only for the connection to NATS",
        );
    }
}
