//! The text of users stays text in reports, logs and suggested commands.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::process::Command;
use std::thread;

use strandline::bus::{EventBus, Filter, SubscribeRequest};
use strandline_testkit::need;

use crate::http::serve;
use crate::program::{Place, Running, feed, program, set_mode};

const CONTROLS: [char; 3] = ['\u{1b}', '\u{9b}', '\u{202e}'];

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs `script` of Linux for a terminal")]
fn reports_and_json_cannot_control_a_terminal() {
    let (script, mut place) = (need!(Script), Place::new());
    let text = String::from_iter(CONTROLS);
    place.journal = place.sibling(&text);
    let bus = EventBus::open(&place.journal).unwrap();
    let request = SubscribeRequest {
        filter: Filter::all().event_type(&text),
        ..SubscribeRequest::durable("d\u{202e}")
    };
    drop(bus.subscribe(request).unwrap());
    bus.close().unwrap();
    for command in [
        "subscriptions \"$D\"",
        "subscriptions \"$D\" --json",
        "backup \"$D\" --to \"$D.b\"",
        "stat \"$D/x\"",
        "subscriptions \"$D\" --remove d\u{202e}",
    ] {
        let mut terminal = Command::new(&script);
        terminal.args(["-qc", &format!("\"$S\" {command}"), "/dev/null"]).env("SHELL", "/bin/sh");
        // On another terminal, a slow command would draw a progress bar with control characters.
        terminal.env("TERM", "dumb");
        let ran = feed(terminal.env("S", program("").get_program()).env("D", &place.journal), b"");
        assert!(!ran.text().contains(CONTROLS), "{command}: {ran:?}");
        assert!(ran.text().contains("202e") || command.starts_with("backup"), "{command}: {ran:?}");
    }
    assert!(place.sibling(&format!("{text}.b")).exists());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs `script` of Linux for a terminal")]
fn a_server_on_a_terminal_prints_only_its_address() {
    let (mut terminal, place) = (Command::new(need!(Script)), Place::new());
    terminal
        .args(["-qc", "exec \"$S\" serve \"$D\" --listen 127.0.0.1:0", "/dev/null"])
        .env("SHELL", "/bin/sh");
    let mut server = Running::start(terminal.env("S", program("").get_program()).env("D", &place.journal));
    let line = server.line();
    server.write("\u{3}");
    assert!(line.starts_with("listening on "), "{line}");
    server.wait();
}

#[test]
fn a_server_cannot_write_lines_into_the_log_of_a_client() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let server = thread::spawn(move || {
        for status in [503, 400] {
            let (mut client, _) = listener.accept().unwrap();
            client.read_exact(&mut [0]).unwrap();
            let body = r#"{"detail":"a\nb\u001b\u009b\u202e"}"#;
            write!(client, "HTTP/1.1 {status} No\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
            let _ = client.read_to_end(&mut Vec::new());
        }
    });
    let ran = feed(program("sub").arg(address), b"");
    server.join().unwrap();
    assert!(ran.err.lines().count() == 2 && !ran.err.contains(CONTROLS), "{ran:?}");
}

#[test]
fn a_token_file_can_have_a_byte_order_mark_and_other_forms_are_named() {
    let place = Place::new();
    let token = place.sibling("-my token");
    fs::write(&token, "0123456789abcdef").unwrap();
    set_mode(&token, 0o644);
    let (_server, address) = serve(&place, "127.0.0.1:0", &["--token-file", token.to_str().unwrap()]);
    let publish = |bytes: &[u8]| {
        fs::write(&token, bytes).unwrap();
        feed(program("pub").args([&address, "--token-file=-my token"]).current_dir(place.sibling("")), b"1\n")
    };
    let published = publish("\u{feff}0123456789abcdef\r\n".as_bytes());
    // Only Unix tells who can read the file.
    if cfg!(unix) {
        published.fails(0, &["`chmod o-r ./'-my token'`"]);
    } else {
        published.succeeds();
    }
    publish(b"\xff\xfe0\x001\0").fails(2, &["-my token", "not valid UTF-8 at byte 0"]);
    publish(b"\x1f\x8b\x08\0").fails(2, &["not valid UTF-8 at byte 1"]);
}
