//! Renewed secrets, TLS, and servers without a login.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{io, thread};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use nkeys::KeyPair;
use serde_json::{Value, json};
use strandline::EventDraft;
use strandline::bus::EventBus;
use strandline_testkit::{Servers, need, wait_until};
use tempfile::TempDir;

use crate::flags::{directory, expect};
use crate::{Process, strandline};

const RELAY: &str = "relay bus --stream orders --replicas 1";
const TLS_FILES: &str = "--tls-ca ca.pem --tls-cert own.pem --tls-key own.key";

pub(crate) fn start(root: &TempDir, line: &str) -> Process {
    let (mut command, log) = (strandline(&[]), File::create(root.path().join("log")).unwrap());
    command.args(line.split_whitespace()).current_dir(root).stdin(Stdio::piped());
    Process(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap())
}

/// Returns the output of the started command, once it has `part`.
pub(crate) fn wait_for_log(root: &TempDir, part: &str) -> String {
    let log = || fs::read_to_string(root.path().join("log")).unwrap();
    wait_until(&format!("the log has `{part}`"), || log().contains(part));
    log()
}

pub(crate) fn publish(root: &TempDir) {
    EventBus::open(root.path().join("bus")).unwrap().publish(EventDraft::new("t", "/s", b"1")).unwrap();
}

pub(crate) fn wait_for_copies(servers: &Servers, count: u64) {
    wait_until(&format!("{count} events are copied"), || {
        let mut monitor = TcpStream::connect(&servers.monitors()[0]).unwrap();
        monitor.write_all(b"GET /jsz HTTP/1.0\r\n\r\n").unwrap();
        io::read_to_string(monitor).unwrap().contains(&format!(r#""messages": {count},"#))
    });
}

fn jwt(issuer: &KeyPair, subject: &KeyPair, mut nats: Value) -> String {
    nats["version"] = 2.into();
    let claims = json!({ "iss": issuer.public_key(), "sub": subject.public_key(), "nats": nats });
    let parts = [json!({ "typ": "JWT", "alg": "ed25519-nkey" }), claims];
    let text = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{text}.{}", BASE64_URL_SAFE_NO_PAD.encode(issuer.sign(text.as_bytes()).unwrap()))
}

/// Returns the configuration for an account with a new signing key, and the credentials of its user.
fn operator(account: &KeyPair) -> (String, String) {
    let (operator, user) = (KeyPair::new_operator(), KeyPair::new_user());
    let (system, signer) = (KeyPair::new_account(), KeyPair::new_account());
    let preload = [(&system, 0), (account, -1)].map(|(key, storage)| {
        let limits = json!({ "subs": -1, "data": -1, "payload": -1, "conn": -1, "disk_storage": storage });
        let claims = json!({ "type": "account", "limits": limits, "signing_keys": [signer.public_key()] });
        format!("{}: {:?}\n", key.public_key(), jwt(&operator, key, claims))
    });
    let config = format!(
        "operator: {:?}\nsystem_account: {}\nresolver: MEMORY\nresolver_preload {{\n{}}}\n",
        jwt(&operator, &operator, json!({ "type": "operator" })),
        system.public_key(),
        preload.concat()
    );
    let mut claims = json!({ "type": "user", "subs": -1, "data": -1, "payload": -1 });
    claims["issuer_account"] = account.public_key().into();
    let creds = format!(
        "-----BEGIN NATS USER JWT-----\n{}\n------END NATS USER JWT------\n\n\
         -----BEGIN USER NKEY SEED-----\r\n{}\r\n------END USER NKEY SEED------\r\n",
        jwt(&signer, &user, claims),
        user.seed().unwrap()
    );
    (config, creds)
}

/// Writes a new authority, and a certificate for both sides. Returns the configuration of a server.
fn certify(openssl: &Path, root: &TempDir, is_first: bool) -> String {
    for arguments in [
        "-subj /CN=ca -keyout ca.key -out ca.pem",
        "-subj /CN=own -keyout own.key -out own.pem -CA ca.pem -CAkey ca.key \
         -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE",
    ] {
        let line = format!("req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 {arguments}");
        let ran = Command::new(openssl).current_dir(root).args(line.split_whitespace()).output().unwrap();
        assert!(ran.status.success(), "{ran:?}");
    }
    let [ca, cert, key] = ["ca.pem", "own.pem", "own.key"].map(|name| root.path().join(name));
    format!(
        "tls {{ ca_file: {ca:?}, cert_file: {cert:?}, key_file: {key:?}, verify: true, handshake_first: {is_first} }}\n"
    )
}

#[test]
fn a_running_command_keeps_a_removed_secret_and_uses_a_renewed_one() {
    let plain =
        |key| ["hush1", "hush2"].map(|it| (format!("authorization {{ {key}: {it} }}\n"), it.to_owned()));
    for (flag, [old, new]) in [
        ("--nats-token-file", plain("token")),
        ("--nats-user app --nats-password-file", plain("user: app, password")),
        ("--creds", [&KeyPair::new_account(); 2].map(operator)),
    ] {
        let (mut servers, root) = (Servers::start_with(need!(Nats), 1, &[("", &old.0)]), directory());
        let file = root.path().join("secret");
        fs::write(&file, old.1).unwrap();
        let _relay = start(&root, &format!("{RELAY} --to {} {flag} secret", servers.addresses()));
        wait_for_copies(&servers, 1);
        fs::remove_file(&file).unwrap();
        servers.restart(0);
        publish(&root);
        wait_for_log(&root, "the file cannot be read");
        wait_for_copies(&servers, 2);
        servers.edit(0, &old.0, &new.0);
        servers.restart(0);
        publish(&root);
        assert!(!wait_for_log(&root, "authorization violation").contains("hush"));
        fs::write(&file, new.1).unwrap();
        wait_for_copies(&servers, 3);
    }
}

#[cfg(unix)]
#[test]
fn a_secret_in_a_pipe_is_read_once() {
    let servers = Servers::start_with(need!(Nats), 1, &[("", "authorization { token: hush }\n")]);
    let (root, to) = (directory(), servers.addresses());
    let mut relay = start(&root, &format!("{RELAY} --to {to} --nats-token-file /dev/stdin"));
    relay.0.stdin.take().unwrap().write_all(b"hush").unwrap();
    assert!(!wait_for_log(&root, "copying").contains("--nats-token-file"));
}

#[test]
fn tls_works_in_both_orders_and_with_renewed_files() {
    for is_first in [false, true] {
        let (openssl, root) = (need!(Openssl), directory());
        let mut servers = Servers::start_with(need!(Nats), 1, &[("", &certify(&openssl, &root, is_first))]);
        let to = servers.addresses();
        expect(&root, &format!("cluster status bus --servers {to} {TLS_FILES}"), 2, "does not exist");
        expect(&root, &format!("cluster trim bus --servers {to} --tls-ca own.pem"), 2, "UnknownIssuer");
        let _relay = start(&root, &format!("{RELAY} --to {to} {TLS_FILES}"));
        wait_for_copies(&servers, 1);
        fs::remove_file(root.path().join("own.key")).unwrap();
        servers.kill(0);
        publish(&root);
        wait_for_log(&root, "--tls-key own.key: the file cannot be read");
        certify(&openssl, &root, is_first);
        servers.restart(0);
        wait_for_copies(&servers, 2);
    }
}

#[test]
fn an_unusable_file_is_named_with_its_flag() {
    let (root, port) = (directory(), strandline_testkit::ReservedPort::take());
    certify(&need!(Openssl), &root, false);
    for (flags, part) in [
        ("--tls-ca gone", "--tls-ca gone: the file cannot be read"),
        ("--tls-ca ca.key", "--tls-ca ca.key: the file has no certificate"),
        ("--tls-cert bus --tls-key own.key", "--tls-cert bus: the file cannot be read"),
        ("--tls-cert own.pem --tls-key own.pem", "--tls-key own.pem: the file has no unencrypted key"),
        ("--tls-cert own.pem --tls-key ca.key", "its own key"),
        ("--creds secret", "--creds secret: the file lacks a JWT"),
        ("--creds=-----BEGIN", "--creds: the file cannot be read"),
    ] {
        expect(&root, &format!("{RELAY} --to {port} {flags}"), 2, part);
    }
}

#[test]
fn a_relay_waits_for_a_server_whose_greeting_is_late() {
    let (servers, proxy) =
        (Servers::start_with(need!(Nats), 1, &[]), TcpListener::bind("127.0.0.1:0").unwrap());
    let (to, server) = (proxy.local_addr().unwrap(), servers.addresses().replace("nats://", ""));
    thread::spawn(move || {
        let (client, _) = proxy.accept().unwrap();
        thread::sleep(Duration::from_millis(1_200));
        let server = TcpStream::connect(server).unwrap();
        thread::scope(|scope| {
            for (mut from, mut to) in [(&client, &server), (&server, &client)] {
                scope.spawn(move || io::copy(&mut from, &mut to));
            }
        });
    });
    expect(&directory(), &format!("{RELAY} --once --to {to}"), 0, "copying");
}

#[test]
fn a_node_warns_unless_its_server_needs_a_secret_or_a_certificate() {
    for flags in ["", "--nats-token-file secret", TLS_FILES] {
        let root = directory();
        let config = match flags {
            "" => String::new(),
            TLS_FILES => certify(&need!(Openssl), &root, true),
            _ => "authorization { token: hush }\n".into(),
        };
        let servers = Servers::start_with(need!(Nats), 3, &[("", &config)]);
        let nats = format!("--servers {} --monitors {}", servers.addresses(), servers.monitors().join(","));
        let _node = start(&root, &format!("serve bus --listen 127.0.0.1:0 --node a {nats} {flags}"));
        wait_for_log(&root, "listening on");
        // The log keeps its order, so this line follows the warning.
        drop(servers);
        assert_eq!(wait_for_log(&root, "connect again").contains("needs no login"), flags.is_empty());
    }
}
