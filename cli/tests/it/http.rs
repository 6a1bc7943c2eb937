//! The commands `serve`, `pub` and `sub`, each in its own process.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Stdio;
use std::thread;

use serde_json::{Value, json};
use strandline_testkit::{PATIENCE, wait_until};

use crate::program::{Place, Running, feed, forward, program, set_mode};

/// Starts a server, and returns it with its address.
pub(crate) fn serve(place: &Place, listen: &str, flags: &[&str]) -> (Running, String) {
    let mut server = program("serve");
    server.arg(&place.journal).args(["--listen", listen]).args(flags);
    let server = Running::start(&mut server);
    let line = server.line();
    let address = line.strip_prefix("listening on ").unwrap_or_else(|| panic!("{line}")).to_string();
    (server, address)
}

/// Returns the address of a proxy that [waits](forward) for the server at `listen`.
pub(crate) fn patient_proxy(listen: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    forward(listener, listen);
    address
}

fn event(n: u64) -> String {
    format!(r#"{{"specversion":"1.0","id":"{n}","source":"/shop","type":"order.placed","data":{n}}}"#)
}

/// Runs `sub` until it exits, and returns its exit code and output.
fn follow(address: &str, flags: &[&str]) -> (i32, Vec<Value>) {
    let ran = feed(program("sub").arg(address).args(flags), b"");
    (ran.code, ran.json())
}

#[test]
fn published_events_reach_a_subscriber() {
    let place = Place::new();
    let (_server, address) = serve(&place, "127.0.0.1:0", &[]);
    let lines = format!("{}\n\n[1.50]\n", event(1));
    let published =
        feed(program("pub").arg(&address).args(["--type", "t", "--source", "s", "--ack"]), lines.as_bytes());
    assert_eq!(published.succeeds().text(), "1\n2\n{\"first\":1,\"last\":2,\"count\":2}\n");
    let again = feed(program("pub").arg(&address), event(1).as_bytes());
    again.fails(0, &["already had"]);
    assert_eq!(again.text(), "{\"first\":1,\"last\":1,\"count\":1,\"known\":1}\n");
    let (code, lines) = follow(&address, &["--after", "0", "--limit", "2"]);
    assert_eq!(code, 0);
    let first: Value = serde_json::from_str(&event(1)).unwrap();
    assert_eq!(lines[0], json!({"sequence": 1, "event": first}));
    let second = &lines[1]["event"];
    assert_eq!(
        (&second["data"], &second["type"], &second["source"]),
        (&json!([1.50]), &json!("t"), &json!("s"))
    );
    let (_, lines) = follow(&address, &["--after", "0", "--type", "t", "--limit", "1"]);
    assert_eq!(lines[0]["sequence"], 2);
    let bad = feed(program("pub").arg(&address), b"{\"specversion\":\"1.0\"}\n");
    assert_eq!(bad.code, 1, "{bad:?}");
    assert!(bad.err.contains("line 1") && bad.err.contains("\"id\""), "{bad:?}");
}

#[test]
fn the_tags_of_a_published_line_are_stored_and_printed() {
    let place = Place::new();
    let (_server, address) = serve(&place, "127.0.0.1:0", &[]);
    let tagged = event(2).replace('}', r#","strandlinetags":"b a~20c"}"#);
    feed(program("pub").arg(&address), format!("{}\n{tagged}\n", event(1)).as_bytes()).succeeds();
    // The server would remove the attribute if it had not stored the tags.
    let (_, lines) = follow(&address, &["--after", "1", "--limit", "1"]);
    assert_eq!(lines[0]["event"]["strandlinetags"], "b a~20c");
}

#[test]
fn a_durable_subscriber_continues_after_the_last_printed_event() {
    let place = Place::new();
    let (server, address) = serve(&place, "127.0.0.1:0", &[]);
    let lines: String = (1..=5).map(|n| event(n) + "\n").collect();
    feed(program("pub").arg(&address), lines.as_bytes()).succeeds();
    let sequences = |flags: &[&str]| -> Vec<u64> {
        let (code, lines) = follow(&address, flags);
        assert_eq!(code, 0);
        lines.iter().map(|line| line["sequence"].as_u64().unwrap()).collect()
    };
    assert_eq!(sequences(&["--durable", "d", "--after", "0", "--limit", "2"]), [1, 2]);
    assert_eq!(sequences(&["--durable", "d", "--limit", "3"]), [3, 4, 5]);
    drop(server);
    let listed = place.run("subscriptions", &["--json"]);
    let document: Value = serde_json::from_slice(&listed.out).unwrap();
    assert_eq!(document["subscriptions"][0]["acknowledged"], 5, "{listed:?}");
}

/// Starts a node that passes each request on to `server`, and answers 503 after the server has answered.
fn node_that_loses_answers(server: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let server = server.strip_prefix("http://").unwrap().to_string();
    thread::spawn(move || {
        for client in listener.incoming() {
            let (client, server) = (client.unwrap(), TcpStream::connect(&server).unwrap());
            thread::scope(|scope| {
                scope.spawn(|| io::copy(&mut &client, &mut &server));
                (&server).read_exact(&mut [0]).unwrap();
                (&client).write_all(b"HTTP/1.1 503 No\r\ncontent-length: 0\r\n\r\n").unwrap();
            });
        }
    });
    address
}

#[test]
fn pub_and_sub_move_to_the_next_node_and_print_no_password() {
    let place = Place::new();
    let (_server, address) = serve(&place, "127.0.0.1:0", &[]);
    let nodes = format!("{},{address}", node_that_loses_answers(&address)).replace("//", "//ann:hunter2@");
    let published = feed(program("pub").arg(&nodes), b"10\n20\n");
    assert!(published.err.contains("next node") && !published.err.contains("hunter2"), "{published:?}");
    assert_eq!(published.text(), "{\"first\":1,\"last\":2,\"count\":2}\n");
    let (code, lines) = follow(&nodes, &["--durable", "d", "--after", "0", "--limit", "2"]);
    assert_eq!((code, &lines[0]["event"]["data"], &lines[1]["event"]["data"]), (0, &json!(10), &json!(20)));
    let refused = feed(program("sub").arg(&nodes).args(["--durable", ".."]), b"");
    assert!(refused.code != 0 && !refused.err.contains("hunter2"), "{refused:?}");
}

#[test]
#[cfg_attr(windows, ignore = "needs a Unix socket")]
fn the_path_of_a_socket_can_contain_a_comma() {
    let place = Place::new();
    let socket = place.journal.with_file_name("a,unix:b");
    let server = Running::start(program("serve").arg(&place.journal).arg("--unix").arg(&socket));
    server.line();
    feed(program("pub").arg(format!("unix:{}", socket.display())), b"1\n").succeeds();
}

/// The server is killed repeatedly while clients publish and subscribe, and restarted at the same address.
#[test]
fn every_acknowledged_event_reaches_every_durable_subscriber_in_order() {
    let place = Place::new();
    let port = strandline_testkit::ReservedPort::take();
    let listen = port.to_string();
    let (mut server, address) = serve(&place, &listen, &[]);
    let subscribers: Vec<_> = ["a", "b"]
        .map(|name| Running::start(program("sub").arg(&address).args(["--durable", name, "--after", "0"])))
        .into();
    let proxy = patient_proxy(&listen);
    let mut answered = Vec::new();
    let mut published = 0;
    // Kills the server three times, or `STRANDLINE_KILLS` times.
    let kills = std::env::var("STRANDLINE_KILLS").map_or(3, |kills| kills.parse().unwrap());
    for kill in 0..kills {
        let mut publisher = Running::start(program("pub").arg(&proxy).arg("--ack"));
        let lines: String = (published..published + 40).map(|n| event(n) + "\n").collect();
        publisher.write(&lines);
        published += 40;
        for _ in 0..10 + kill % 25 {
            answered.push(publisher.line().parse::<u64>().unwrap());
        }
        server.kill();
        (server, _) = serve(&place, &listen, &[]);
        // `pub` sends its events again, and the server publishes each one only once.
        let (code, rest, err) = publisher.finish();
        assert_eq!(code, 0, "{err}");
        answered.extend(rest.iter().filter_map(|line| line.parse::<u64>().ok()));
    }
    assert_eq!(answered, (1..=published).collect::<Vec<_>>(), "each event has one number");
    for subscriber in subscribers {
        // A subscriber that missed more than a thousand events gets a gap.
        let mut next = 1;
        while next <= published {
            let line: Value = serde_json::from_str(&subscriber.line()).unwrap();
            if let Some(gap) = line.get("gap") {
                let [from, to] = ["from", "to"].map(|end| gap[end].as_u64().unwrap());
                // The gap starts after the last event that was acknowledged before the kill.
                assert!(from <= next && next <= to && to - from >= 1_000, "expected event {next}: {line}");
                next = to + 1;
            } else {
                assert_eq!(line["sequence"], next, "events are in order and not repeated");
                assert_eq!(line["event"]["data"], next - 1);
                next += 1;
            }
        }
    }
}

#[test]
fn a_subscriber_can_fetch_more_missed_events_than_the_replay_limit() {
    let place = Place::new();
    let (_server, address) = serve(&place, "127.0.0.1:0", &["--replay-limit", "3"]);
    let lines: String = (1..=5).map(|n| event(n) + "\n").collect();
    feed(program("pub").arg(&address), lines.as_bytes()).succeeds();
    let start = ["--durable", "d", "--after", "0", "--limit", "5"];
    let (code, lines) = follow(&address, &[&start[..], &["--fetch-missed"]].concat());
    let sequences: Vec<_> = lines.iter().map(|line| line["sequence"].as_u64()).collect();
    assert_eq!((code, sequences), (0, (1..=5).map(Some).collect()));
    let other = Running::start(program("sub").arg(&address).args(["--after", "1"]));
    let gap: Value = serde_json::from_str(&other.line()).unwrap();
    assert_eq!(gap["gap"]["events"], "/v1/events?after=1&before=6");
    other.kill();
}

#[test]
#[cfg_attr(windows, ignore = "a test cannot send Ctrl-C to one process")]
fn a_terminated_server_closes_its_journals() {
    let place = Place::new();
    let (server, address) = serve(&place, "127.0.0.1:0", &[]);
    feed(program("pub").arg(&address), event(1).as_bytes()).succeeds();
    let subscriber = Running::start(program("sub").arg(&address).args(["--after", "0"]));
    assert!(subscriber.line().contains("\"sequence\":1"));
    let (code, _, err) = server.terminate();
    assert_eq!((code, &*err), (0, ""));
    let verdict = place.run("verify", &["--journal", "event-journal", "--json"]);
    assert_eq!(verdict.code, 0, "{verdict:?}");
    let stat = place.run("stat", &["--journal", "event-journal", "--json"]);
    let document: Value = serde_json::from_slice(&stat.out).unwrap();
    assert_eq!(document["journals"][0]["unproven"], 0, "{stat:?}");
}

/// The exit code tells a supervisor to restart the server.
#[test]
#[cfg_attr(windows, ignore = "an open directory cannot be deleted")]
fn a_server_whose_journal_stopped_reports_why_and_exits_with_an_error() {
    let place = Place::new();
    let (server, address) = serve(&place, "127.0.0.1:0", &[]);
    // A new bus soon writes a mark for its subscriptions. That write must not be the one that fails.
    wait_until("the server has written all marks", || {
        place.run("verify", &["--json"]).json().iter().filter(|journal| journal["unproven"] == 0).count() == 2
    });
    // Without its files, the journal stops when it writes the next event.
    fs::remove_dir_all(&place.journal).unwrap();
    let mut publisher = TcpStream::connect(address.strip_prefix("http://").unwrap()).unwrap();
    let head = "POST /v1/events?type=t&source=s HTTP/1.1\r\nHost: localhost\r\nConnection: close";
    write!(publisher, "{head}\r\nContent-Type: application/json\r\nContent-Length: 1\r\n\r\n1").unwrap();
    let mut answer = String::new();
    publisher.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 503 "), "{answer}");
    let (code, _, err) = server.finish();
    assert_eq!((code, err.lines().count()), (1, 1), "{err}");
    assert!(err.contains("event-journal: the journal stopped"), "{err}");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full of Linux")]
fn a_server_runs_while_its_output_is_on_a_full_disk() {
    let place = Place::new();
    let socket = place.sibling("bus.sock");
    let full = || fs::File::options().write(true).open("/dev/full").unwrap();
    let mut server = program("serve");
    server.arg(&place.journal).arg("--unix").arg(&socket).stdout(full());
    let server = Running::start_with_stderr(&mut server, full());
    wait_until("the server listens", || place.path("server.json").exists());
    let published = feed(program("pub").arg(format!("unix:{}", socket.display())), event(1).as_bytes());
    assert_eq!(published.code, 0, "{published:?}");
    assert_eq!(server.terminate().0, 0);
}

#[test]
fn a_server_publishes_while_its_log_is_a_full_pipe() {
    let place = Place::new();
    let (_unread, stderr) = io::pipe().unwrap();
    let mut filler = stderr.try_clone().unwrap();
    // The pipe is always full, whatever its capacity.
    thread::spawn(move || while filler.write_all(&[b'.'; 4096]).is_ok() {});
    let mut server = program("serve");
    server.arg(&place.journal).args(["--listen", "127.0.0.1:0", "--max-size", "1MiB"]);
    let server = Running::start_with_stderr(server.stdout(Stdio::piped()), stderr);
    let line = server.line();
    let address = line.strip_prefix("listening on http://").unwrap();
    // The server logs each removal of old events. Together, these lines are many times longer than the pipe's
    // buffer.
    let body = "1".repeat(50_000);
    for n in 0..200 {
        let mut publisher = TcpStream::connect(address).unwrap();
        publisher.set_read_timeout(Some(PATIENCE)).unwrap();
        let head = "POST /v1/events?type=t&source=s HTTP/1.1\r\nHost: localhost\r\nConnection: close";
        write!(publisher, "{head}\r\nContent-Type: application/json\r\nContent-Length: 50000\r\n\r\n{body}")
            .unwrap();
        let mut answer = String::new();
        let read = publisher.read_to_string(&mut answer);
        assert!(read.is_ok() && answer.starts_with("HTTP/1.1 201 "), "event {n}: {answer} {read:?}");
    }
    // On Windows, a test cannot send Ctrl-C to one process.
    if cfg!(unix) {
        assert_eq!(server.terminate().0, 0, "unread log lines do not delay the exit");
    }
}

#[test]
fn a_server_with_invalid_settings_exits_with_an_error() {
    let place = Place::new();
    let refused = |flags: &[&str], words: &[&str]| {
        feed(program("serve").arg(&place.journal).args(flags), b"").fails(2, words);
        assert!(!place.journal.exists(), "the directory was created");
    };
    refused(&["--listen", "0.0.0.0:0"], &["--token-file", "127.0.0.1"]);
    refused(&["--listen", "[::]:0"], &["--token-file"]);
    refused(&["--token-file", "/nowhere/token"], &["/nowhere/token"]);
    let token = place.sibling("token");
    fs::write(&token, "short\n").unwrap();
    refused(&["--token-file", token.to_str().unwrap()], &["16 visible"]);
    refused(&["--max-size", "64KiB", "--listen", "127.0.0.1:0"], &["--max-size", "1048576"]);
    let (_server, address) = serve(&place, "127.0.0.1:0", &[]);
    let listen = address.strip_prefix("http://").unwrap();
    let second = Place::new();
    feed(program("serve").arg(&second.journal).args(["--listen", listen]), b"")
        .fails(2, &["cannot listen on", listen]);
    assert!(!second.journal.exists(), "the directory was created");
    let socket = second.sibling("taken");
    fs::write(&socket, "").unwrap();
    feed(program("serve").arg(&second.journal).arg("--unix").arg(&socket), b"")
        .fails(2, &[if cfg!(unix) { "cannot listen on" } else { "use --listen" }]);
    assert!(!second.journal.exists(), "the directory was created");
    feed(program("serve").arg(&place.journal).args(["--listen", "127.0.0.1:0"]), b"")
        .fails(2, &["already open for writing"]);
    feed(program("sub").arg("ftp://x"), b"").fails(2, &["ftp://x", "http://HOST:PORT"]);
    feed(program("sub").arg(&address).args(["--durable", ""]), b"")
        .fails(2, &["400", "is not a valid subscription name"]);
}

#[test]
#[cfg_attr(windows, ignore = "needs a Unix socket")]
fn a_socket_inside_a_new_bus_directory_is_created() {
    let place = Place::new();
    let mut server = program("serve");
    server.arg(&place.journal).arg("--unix").arg(place.path("bus.sock"));
    let server = Running::start(&mut server);
    assert!(server.line().ends_with("journal/bus.sock"));
    let (code, _, err) = server.terminate();
    assert_eq!((code, &*err), (0, ""));
}

#[test]
fn a_publisher_that_stops_early_reports_what_was_published() {
    let place = Place::new();
    let (server, address) = serve(&place, "127.0.0.1:0", &[]);
    let lines = format!("{}\n\n{}\nnot json\n{}\n", event(1), event(2), event(3));
    let stopped = feed(program("pub").arg(&address), lines.as_bytes());
    assert_eq!(stopped.code, 1);
    let lines: Vec<_> = stopped.err.lines().collect();
    let summary = "2 events were published, the first with number 1, the last with number 2; \
        line 4 is the first that was not published";
    assert_eq!(lines[0], format!("strandline: {summary}"), "{stopped:?}");
    assert!(lines[1].starts_with("strandline: line 4: not one JSON value"), "{stopped:?}");
    let reserved = event(7).replace("order.placed", "strandline.gap");
    let refused = feed(program("pub").arg(&address), reserved.as_bytes());
    let summary = "0 events were published; line 1 is the first that was not published";
    assert_eq!(refused.err.lines().next().unwrap(), format!("strandline: {summary}"), "{refused:?}");
    drop(server);
}

/// Closes the pipe after the first line, as `sub ... | head -1` does.
#[test]
#[cfg_attr(windows, ignore = "only a write shows that a pipe is closed")]
fn a_subscriber_exits_when_its_output_pipe_is_closed() {
    use std::io::{BufRead as _, BufReader};

    let place = Place::new();
    let (_server, address) = serve(&place, "127.0.0.1:0", &[]);
    feed(program("pub").arg(&address), event(1).as_bytes()).succeeds();
    let mut sub = program("sub");
    let mut subscriber = sub.arg(&address).args(["--after", "0"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    let mut out = BufReader::new(subscriber.stdout.take().unwrap());
    out.read_line(&mut line).unwrap();
    assert!(line.contains("\"sequence\":1"), "{line}");
    drop(out);
    // No more events are published, so only the closed pipe can end the subscriber.
    assert_eq!(subscriber.wait().unwrap().code(), Some(0));
}

#[test]
fn a_subscriber_that_prints_to_a_closed_pipe_exits_without_an_error() {
    let place = Place::new();
    let (_server, address) = serve(&place, "127.0.0.1:0", &[]);
    feed(program("pub").arg(&address), event(1).as_bytes()).succeeds();
    let closed = io::pipe().unwrap().1;
    let ended = program("sub").arg(&address).args(["--after", "0"]).stdout(closed).output().unwrap();
    assert_eq!((ended.status.code(), &*ended.stderr), (Some(0), &[][..]), "{ended:?}");
}

#[test]
#[cfg(windows)]
fn a_unix_address_is_refused_with_the_next_step() {
    for command in ["pub", "sub"] {
        feed(program(command).arg("unix:socket"), b"").fails(2, &["not supported", "http://127.0.0.1"]);
    }
}

#[test]
#[cfg_attr(windows, ignore = "a test cannot send Ctrl-C to one process")]
fn a_subscriber_that_is_terminated_after_a_gap_exits_with_1() {
    let place = Place::new();
    let (_server, address) = serve(&place, "127.0.0.1:0", &[]);
    let subscriber = Running::start(program("sub").arg(&address).args(["--after", "99"]));
    assert!(subscriber.line().contains("past_end"));
    assert_eq!(subscriber.terminate().0, 1);
}

#[test]
#[cfg_attr(windows, ignore = "needs a Unix socket")]
fn a_server_on_a_unix_socket_requires_its_token() {
    let place = Place::new();
    let token = place.sibling("token");
    fs::write(&token, "0123456789abcdef\n").unwrap();
    let may_read = |mode| set_mode(&token, mode);
    may_read(0o600);
    let token = token.to_str().unwrap();
    let socket = place.sibling("bus.sock");
    let mut server = program("serve");
    server.arg(&place.journal).arg("--unix").arg(&socket).args(["--token-file", token]);
    let server = Running::start(&mut server);
    assert!(server.line().ends_with("bus.sock"));
    let url = format!("unix:{}", socket.display());
    let refused = feed(program("pub").arg(&url), event(1).as_bytes());
    assert_eq!(refused.code, 2, "{refused:?}");
    assert!(refused.err.contains("401") && refused.err.contains("token"), "{refused:?}");
    feed(program("pub").arg(&url).args(["--token-file", token]), event(1).as_bytes()).succeeds();
    may_read(0o644);
    let warned = feed(program("pub").arg(&url).args(["--token-file", token]), event(1).as_bytes());
    assert!(warned.code == 0 && warned.err.contains("chmod o-r"), "{warned:?}");
    let (code, _, err) = server.terminate();
    assert_eq!(code, 0, "{err}");
    assert!(!err.contains("0123456789abcdef"), "{err}");
    assert!(!socket.exists());
}
