//! `pub` sends batches. It stores each line once and in order, and its advice after a failure is true.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use serde_json::{Value, json};
use strandline::EventJournal;

use crate::http::{patient_proxy, serve};
use crate::program::{Place, Ran, Running, feed, program};

fn numbers(last: u64) -> String {
    (1..=last).map(|n| format!("{n}\n")).collect()
}

/// Returns the command that publishes a file with these lines.
fn publisher(place: &Place, address: &str, lines: &str) -> Command {
    fs::write(place.sibling("lines"), lines).unwrap();
    let mut command = program("pub");
    command.current_dir(place.sibling("")).args([address, "lines"]);
    command
}

/// Asserts that the journal has exactly the numbers from 1 to `last`.
fn assert_stored(place: &Place, last: u64) {
    let stored: Vec<_> =
        place.run("cat", &[]).json().iter().map(|event| event["data"].as_u64().unwrap()).collect();
    assert!(stored.iter().copied().eq(1..=last), "{} events instead of 1 to {last}", stored.len());
}

/// Returns the line at which `pub` advises to continue, after it has named it as certainly missing.
fn first_missing(ran: &Ran) -> u64 {
    let line: u64 =
        ran.err.rsplit("--from-line ").next().unwrap().trim_end_matches(['`', '\n']).parse().unwrap();
    assert!(
        ran.err.contains(&format!("line {line} of lines is the first that was not published")),
        "{ran:?}"
    );
    assert!(ran.code == 2 && ran.err.contains(&format!(": {} events were published", line - 1)), "{ran:?}");
    line
}

#[test]
fn cloud_events_keep_their_bytes_and_a_repeated_one_keeps_its_number() {
    let place = Place::new();
    let (server, address) = serve(&place, "127.0.0.1:0", &[]);
    let event = |n: usize| {
        let (before, after) = [(" ", ""), ("", "\t ")].get(n % 500).copied().unwrap_or_default();
        format!(
            r#"{before}{{"specversion": "1.0","id":"{n}","source":"/\u00e4","type":"t","data":1.50}}{after}"#
        )
    };
    let events: Vec<_> = (1..=2_000).map(event).collect();
    let lines = format!("{}\n{}\n", events.join("\n"), event(1_999));
    let ran = feed(publisher(&place, &address, &lines).arg("--ack"), b"");
    ran.fails(0, &["already had"]);
    assert_eq!(ran.text(), numbers(2_000) + "1999\n{\"first\":1,\"last\":1999,\"count\":2001,\"known\":1}\n");
    server.stop();
    let journal = EventJournal::open(&place.journal).unwrap();
    let stored: Vec<_> = journal.events(..).map(|event| event.unwrap().payload().to_vec()).collect();
    assert!(stored.iter().eq(events.iter().map(String::as_bytes)));
}

#[test]
fn an_event_that_is_refused_inside_a_batch_is_the_first_missing_one() {
    let invalid = r#"{"specversion":"1.0","id":"1","source":"s","type":"t","time":"noon"}"#;
    let place = Place::new();
    let (_server, address) = serve(&place, "127.0.0.1:0", &[]);
    let lines = numbers(3_000).replace("\n2345\n", &format!("\n{invalid}\n")) + "not JSON\n";
    let ran = feed(&mut publisher(&place, &address, &lines), b"");
    assert!(first_missing(&ran) == 2_345 && !ran.err.contains("batch"), "{ran:?}");
    assert_stored(&place, 2_344);
    feed(publisher(&place, &address, &numbers(3_000)).args(["--from-line", "2345"]), b"").succeeds();
    assert_stored(&place, 3_000);
}

#[test]
fn a_line_that_reuses_an_id_is_the_first_missing_one() {
    let event = |data| format!(r#"{{"specversion":"1.0","id":"1","source":"s","type":"t","data":{data}}}"#);
    let place = Place::new();
    let (_server, address) = serve(&place, "127.0.0.1:0", &[]);
    let lines = format!("{}\n2\n{}\n4\n", event(1), event(3));
    let ran = feed(&mut publisher(&place, &address, &lines), b"");
    assert!(first_missing(&ran) == 3 && ran.err.contains("409 Conflict: event 1 has the same"), "{ran:?}");
    assert_stored(&place, 2);
}

#[test]
#[cfg_attr(windows, ignore = "needs `ulimit`")]
fn the_advice_after_a_full_disk_neither_skips_nor_doubles() {
    let place = Place::new();
    let mut limited = Command::new("sh");
    limited.args(["-c", r#"ulimit -f 600 && exec "$0" serve "$1" --listen 127.0.0.1:0"#]);
    let server = Running::start(limited.arg(env!("CARGO_BIN_EXE_strandline")).arg(&place.journal));
    let address = server.line().replace("listening on ", "");
    let ran = feed(publisher(&place, &address, &numbers(6_000)).arg("--ack"), b"");
    let line = first_missing(&ran);
    assert!(line > 1 && ran.err.contains("507") && ran.text() == numbers(line - 1), "{ran:?}");
    server.terminate();
    assert_stored(&place, line - 1);
    let (_server, address) = serve(&place, "127.0.0.1:0", &[]);
    feed(publisher(&place, &address, &numbers(6_000)).args(["--from-line", &line.to_string()]), b"")
        .succeeds();
    assert_stored(&place, 6_000);
}

#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn kills_of_the_server_between_and_inside_batches_double_no_line() {
    let place = Place::new();
    let port = strandline_testkit::ReservedPort::take();
    let (mut server, _) = serve(&place, &port.to_string(), &[]);
    let mut publisher = Running::start(program("pub").arg(patient_proxy(&port.to_string())).arg("--ack"));
    for number in 1..=20_000 {
        // Each part of the input gets one kill, at a different line. So `pub` cannot finish before the kills,
        // and no request uses up its attempts on several of them.
        if number % 3_000 == 1 {
            let part = (number..=20_000).take(3_000);
            publisher.write(&part.map(|n| format!("{n}\n")).collect::<String>());
        }
        assert_eq!(publisher.line(), number.to_string());
        if number % 3_250 == 1 {
            server.kill();
            (server, _) = serve(&place, &port.to_string(), &[]);
        }
    }
    assert_eq!(publisher.finish().0, 0);
    assert_stored(&place, 20_000);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full of Linux")]
fn the_advice_after_a_failed_output_follows_the_whole_batch() {
    let place = Place::new();
    let (_server, address) = serve(&place, "127.0.0.1:0", &[]);
    let mut command = publisher(&place, &address, &numbers(5_000));
    let output = command.arg("--ack").stdout(fs::File::create("/dev/full").unwrap()).output().unwrap();
    let err = String::from_utf8(output.stderr).unwrap();
    assert_stored(
        &place,
        first_missing(&Ran { code: output.status.code().unwrap(), out: Vec::new(), err }) - 1,
    );
}

#[test]
#[cfg_attr(windows, ignore = "needs `mkfifo`")]
fn a_named_pipe_is_opened_only_after_the_earlier_lines_are_published() {
    let place = Place::new();
    let (_server, address) = serve(&place, "127.0.0.1:0", &[]);
    // No process opens this pipe to write, so opening it would wait for ever.
    assert!(Command::new("mkfifo").arg(place.sibling("pipe")).status().unwrap().success());
    let invalid = r#"{"specversion":"1.0","id":"1","source":"s","type":"t","time":"noon"}"#;
    let ran = feed(publisher(&place, &address, &format!("1\n{invalid}\n")).arg("pipe"), b"");
    assert_eq!(first_missing(&ran), 2);
}

/// Reads the JSON body of the next request.
fn next_body(connection: &mut BufReader<TcpStream>) -> Value {
    let head: Vec<_> = connection.lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    let len = head.iter().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    serde_json::from_reader(connection.take(len.parse().unwrap())).unwrap()
}

#[test]
#[cfg_attr(windows, ignore = "a test cannot send Ctrl-C to one process")]
fn a_signal_names_all_lines_of_an_unanswered_batch() {
    let (place, listener) = (Place::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let address = format!("http://{}", listener.local_addr().unwrap());
    let running = Running::start(&mut publisher(&place, &address, &numbers(100_000)));
    for published in 0..1_000 {
        let mut connection = BufReader::new(listener.accept().unwrap().0);
        let Value::Array(batch) = next_body(&mut connection) else {
            let answer = json!({ "sequence": published + 1 });
            write!(connection.get_mut(), "HTTP/1.1 201 Created\r\n\r\n{answer}").unwrap();
            continue;
        };
        assert!(strandline_testkit::signal("-TERM", running.id()));
        let (first, count, err) = (published + 1, batch.len(), running.wait().2);
        let last = published + count;
        let doubt =
            format!("the {count} events from line {first} of lines to line {last} of lines may have been");
        assert!(err.contains(&doubt) && err.contains("first check with `strandline sub`"), "{err}");
        return assert!(err.contains(&format!("`--from-line {first}`")), "{err}");
    }
    panic!("`pub` sends no batch");
}
