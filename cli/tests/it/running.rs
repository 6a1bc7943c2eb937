//! Commands that change a bus while its server runs.

use std::fs;
use std::io::Write as _;
use std::process::Command;

use serde_json::{Value, json};
use strandline::Directory;

use crate::program::{Place, Running, feed, let_events_age, program, set_mode};

/// Starts a server with 10 events and the subscription `late`, which has acknowledged 2 of them.
fn serve_events(place: &Place, flags: &[&str], client: &[&str]) -> (Running, String) {
    let server = Running::start(program("serve").arg(&place.journal).args(flags));
    let line = server.line();
    let address = line.strip_prefix("listening on ").unwrap();
    let address = if address.starts_with('/') { format!("unix:{address}") } else { address.to_string() };
    let lines: String = (1..=10).map(|n| format!("{n}\n")).collect();
    let publish = ["--type", "t", "--source", "s"];
    feed(program("pub").arg(&address).args(client).args(publish), lines.as_bytes()).succeeds();
    let start = ["--durable", "late", "--after", "0", "--limit", "2"];
    feed(program("sub").arg(&address).args(client).args(start), b"").succeeds();
    (server, address)
}

fn subscriptions(place: &Place) -> Value {
    place.run("subscriptions", &["--json"]).succeeds().json().remove(0)["subscriptions"].take()
}

#[test]
fn commands_change_the_bus_of_a_running_server() {
    let place = Place::new();
    let (server, _) = serve_events(&place, &["--listen", "127.0.0.1:0"], &[]);
    let done = place.run("ack", &["late", "6", "--force"]);
    assert_eq!(done.succeeds().text(), "{\"name\":\"late\",\"acknowledged\":6,\"skipped\":4}\n");
    assert_eq!(subscriptions(&place)[0]["acknowledged"], 6);
    let_events_age();
    let done = place.run("compact", &["--max-age", "0ms", "--json"]).succeeds().json().remove(0);
    assert_eq!(done["losses"], json!([{"name": "late", "events": 4}]), "{done}");
    assert_eq!((&done["dropped"], &done["events"]), (&json!(10), &json!({"before": 10, "after": 0})));
    place.run("ack", &["late", "99", "--force"]).fails(2, &["does not exist yet"]);
    let removed = place.run("subscriptions", &["--remove", "late"]);
    assert!(removed.succeeds().text().starts_with("{\"removed\":\"late\""), "{removed:?}");
    place.run("stat", &[]).succeeds();
    // On Windows, a test cannot send Ctrl-C to one process.
    if cfg!(unix) {
        assert_eq!(server.terminate().0, 0);
        assert!(!place.path("server.json").exists(), "a server removes its address at the end");
        assert!(!place.path("server.secret").exists());
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "hides /proc of Linux with strace")]
fn a_command_finds_the_server_on_a_system_without_proc() {
    let (strace, place) = (strandline_testkit::need!(Strace), Place::new());
    let (_server, _) = serve_events(&place, &["--listen", "127.0.0.1:0"], &[]);
    let mut ack = Command::new(strace);
    ack.args(["-f", "-o", "/dev/null", "-P", "/proc/self", "-e", "inject=%file:error=ENOENT"]);
    ack.args([env!("CARGO_BIN_EXE_strandline"), "ack"]).arg(&place.journal).args(["late", "6", "--force"]);
    let done = feed(&mut ack, b"");
    assert!(done.code == 0 && done.text().contains("\"acknowledged\":6"), "{done:?}");
}

#[test]
#[cfg_attr(windows, ignore = "an open directory cannot be moved")]
fn commands_find_the_server_of_a_moved_directory() {
    let place = Place::new();
    let token = place.sibling("token");
    fs::write(&token, "0123456789abcdef\n").unwrap();
    set_mode(&token, 0o600);
    fs::create_dir(&place.journal).unwrap();
    let (socket, token) = (place.path("bus.sock"), token.to_str().unwrap());
    let flags = ["--unix", socket.to_str().unwrap(), "--token-file", token];
    let (server, _) = serve_events(&place, &flags, &["--token-file", token]);
    let moved = place.sibling("moved");
    fs::rename(&place.journal, &moved).unwrap();
    let done = feed(program("ack").arg(&moved).args(["late", "6", "--force"]), b"");
    assert!(done.succeeds().text().contains("\"acknowledged\":6"), "{done:?}");
    assert_eq!(server.terminate().0, 0);
    assert!(!moved.join("server.json").exists());
}

#[test]
fn a_command_does_not_change_another_bus_at_the_address_of_a_killed_server() {
    let place = Place::new();
    let port = strandline_testkit::ReservedPort::take();
    let listen = &port.to_string();
    let (server, _) = serve_events(&place, &["--listen", listen], &[]);
    server.kill();
    assert!(place.path("server.json").exists());
    // No process has the bus open, so the command opens the files.
    place.run("ack", &["late", "3", "--force"]).succeeds();

    // Another program has the directory open, and no server answers at the old address. A server of 0.7.0 has left it,
    // because commands would not send a secret there.
    fs::write(place.path("server.json"), json!({"address": format!("http://{listen}")}).to_string()).unwrap();
    let _locked = Directory::open(&place.journal).unwrap();
    place.run("ack", &["late", "4", "--force"]).fails(2, &["does not answer", "already open for writing"]);
    // Now the server of another bus has this address.
    let other = Place::new();
    let (_server, _) = serve_events(&other, &["--listen", listen], &[]);
    place.run("ack", &["late", "4", "--force"]).fails(2, &["another directory", "already open for writing"]);
    place.run("compact", &["--max-age", "0ms"]).fails(2, &["another directory"]);
    assert_eq!(subscriptions(&other)[0]["acknowledged"], 2);
}

#[test]
fn a_dry_run_predicts_what_a_running_server_drops() {
    let place = Place::new();
    let (server, address) = serve_events(&place, &["--listen", "127.0.0.1:0", "--max-size", "50MiB"], &[]);
    let lines = format!("\"{}\"\n", "x".repeat(100_000)).repeat(80);
    feed(program("pub").arg(&address), lines.as_bytes()).succeeds();
    let flags = ["--max-size", "4MiB", "--json"];
    let dry = place.run("compact", &[&flags[..], &["--dry-run"]].concat()).succeeds().json().remove(0);
    assert_eq!(place.run("cat", &["--limit", "1"]).json()[0]["sequence"], 1, "a dry run drops nothing");
    let done = place.run("compact", &flags).succeeds().json().remove(0);
    assert!(dry["dropped"].as_u64() > Some(10), "{dry}");
    for same in ["first", "dropped", "events", "losses"] {
        assert_eq!(done[same], dry[same], "{same}");
    }

    // A killed server leaves its address and its prepared files. The prediction does not depend on them.
    server.kill();
    let flags = ["--max-size", "3MiB", "--json"];
    let dry = place.run("compact", &[&flags[..], &["--dry-run"]].concat()).json().remove(0);
    let done = place.run("compact", &flags).json().remove(0);
    assert_eq!((&dry["first"], &dry["dropped"]), (&done["first"], &done["dropped"]));
}

#[test]
fn no_command_sends_the_token_to_the_address_of_a_killed_server() {
    let place = Place::new();
    let token = place.sibling("token");
    fs::write(&token, "0123456789abcdef\n").unwrap();
    set_mode(&token, 0o600);
    assert_nothing_is_sent_after_a_kill(&place, &["--token-file", token.to_str().unwrap()]);
}

#[test]
fn no_command_sends_the_secret_to_the_address_of_a_killed_server() {
    assert_nothing_is_sent_after_a_kill(&Place::new(), &[]);
}

fn assert_nothing_is_sent_after_a_kill(place: &Place, token_flags: &[&str]) {
    let port = strandline_testkit::ReservedPort::take();
    let listen = port.to_string();
    let (server, _) = serve_events(place, &[&["--listen", &listen], token_flags].concat(), token_flags);
    place.run("ack", &["late", "3", "--force"]).succeeds();
    server.kill();
    let other = std::net::TcpListener::bind(&listen).unwrap();
    other.set_nonblocking(true).unwrap();
    let dry_run = || place.run("compact", &["--max-size", "20MiB", "--dry-run"]).code;
    assert_eq!(dry_run(), 0);
    let _locked = Directory::open(&place.journal).unwrap();
    assert_eq!(dry_run(), 0);
    for (command, flags) in [
        ("ack", ["late", "4", "--force"].as_slice()),
        ("compact", &["--max-age", "0ms"]),
        ("subscriptions", &["--remove", "late"]),
    ] {
        place.run(command, flags).fails(2, &["has ended", "already open for writing"]);
    }
    assert_eq!(other.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

/// Returns the status with which a server answers a request to remove `late`.
fn status_of_removal(address: &str, secret: &str) -> String {
    let mut socket = std::net::TcpStream::connect(address.strip_prefix("http://").unwrap()).unwrap();
    let head = "DELETE /v1/subscriptions/late HTTP/1.0\r\nHost: localhost";
    write!(socket, "{head}\r\nAuthorization: Bearer {}\r\n\r\n", secret.trim()).unwrap();
    std::io::read_to_string(socket).unwrap().split(' ').nth(1).unwrap().into()
}

#[test]
fn the_secret_is_private_stays_out_of_backups_and_ends_with_its_server() {
    let place = Place::new();
    let (server, address) = serve_events(&place, &["--listen", "127.0.0.1:0"], &[]);
    let path = place.path("server.secret");
    let first = fs::read_to_string(&path).unwrap();
    #[cfg(unix)]
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&fs::metadata(&path).unwrap()) & 0o777, 0o600);
    assert_eq!(status_of_removal(&address, ""), "401");

    let backup = place.sibling("backup");
    place.run("backup", &["--to", backup.to_str().unwrap()]).succeeds();
    for entry in fs::read_dir(&backup).unwrap() {
        let copied = entry.unwrap().path();
        let text = String::from_utf8_lossy(&fs::read(&copied).unwrap()).into_owned();
        assert!(!text.contains(first.trim()), "{}", copied.display());
    }

    server.kill();
    let (_server, address) = crate::http::serve(&place, "127.0.0.1:0", &[]);
    assert_eq!(status_of_removal(&address, &first), "401");
    assert_eq!(status_of_removal(&address, &fs::read_to_string(&path).unwrap()), "204");
}

#[test]
#[cfg_attr(windows, ignore = "an open directory cannot be moved")]
fn commands_find_the_secret_of_a_moved_directory() {
    let place = Place::new();
    let (_server, _) = serve_events(&place, &["--listen", "127.0.0.1:0"], &[]);
    let moved = place.sibling("moved");
    fs::rename(&place.journal, &moved).unwrap();
    feed(program("subscriptions").arg(&moved).args(["--remove", "late"]), b"").succeeds();
}

#[test]
fn runs_with_a_limit_advance_through_the_fetched_events() {
    for has_expired in [false, true] {
        let place = Place::new();
        let (server, address) = serve_events(&place, &["--listen", "127.0.0.1:0"], &[]);
        if has_expired {
            let_events_age();
            place.run("compact", &["--max-age", "0ms"]).succeeds();
        }
        feed(program("pub").arg(&address), "0\n".repeat(12).as_bytes()).succeeds();
        server.stop();
        let (_server, address) = crate::http::serve(&place, "127.0.0.1:0", &["--replay-limit", "5"]);
        for first in (if has_expired { 11 } else { 3 }..22).step_by(4) {
            let flags = ["--durable", "late", "--fetch-missed", "--limit", "4"];
            let ran = feed(program("sub").arg(&address).args(flags), b"");
            let numbers: Vec<_> = ran.json().iter().filter_map(|line| line["sequence"].as_u64()).collect();
            assert_eq!(numbers, Vec::from_iter(first..first + 4), "{ran:?}");
            assert_eq!((ran.code, &*ran.err), (i32::from(has_expired && first == 11), ""));
        }
    }
}
