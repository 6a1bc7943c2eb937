//! The files with the tokens of `serve`, their rotation, and the log.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};

use strandline_testkit::wait_until;

use crate::program::{Place, Ran, Running, feed, program, write_private};

const OLD: &str = "old-0123456789abcdef";
const NEW: &str = "new-0123456789abcdef";

/// A server whose log is in a file.
struct Logged<'a> {
    place: &'a Place,
    address: String,
    _server: Running,
}

impl<'a> Logged<'a> {
    fn start(place: &'a Place, flag: &str, file: &Path) -> Self {
        let mut serve = program("serve");
        serve.arg(&place.journal).args(["--listen", "127.0.0.1:0", flag]).arg(file);
        Self::run(place, &mut serve)
    }

    fn run(place: &'a Place, serve: &mut Command) -> Self {
        let log = File::create(place.sibling("log")).unwrap();
        let server = Running::start_with_stderr(serve.stdout(Stdio::piped()), log);
        let address = server.line().strip_prefix("listening on ").unwrap().into();
        Self { place, address, _server: server }
    }

    fn log(&self) -> String {
        let log = fs::read_to_string(self.place.sibling("log")).unwrap();
        assert!(!log.contains("0123456789"), "the log has a token: {log}");
        log
    }

    /// Makes a change, and waits for a new line with these words.
    fn logs(&self, words: &str, change: impl FnOnce()) {
        let before = self.log().matches(words).count();
        change();
        wait_until(&format!("the server logs {words:?}"), || self.log().matches(words).count() > before);
    }

    fn client(&self, command: &str, token: &str) -> Command {
        let file = self.place.sibling(&token[..3]);
        write_private(&file, token);
        let mut client = program(command);
        client.arg(&self.address).arg("--token-file").arg(file);
        client
    }

    fn publish(&self, token: &str) -> Ran {
        feed(&mut self.client("pub", token), b"1\n")
    }
}

#[test]
fn a_bad_access_file_is_refused_before_the_directory_is_created() {
    let place = Place::new();
    let path = place.sibling("access");
    let flags = ["--listen", "127.0.0.1:0", "--access-file", path.to_str().unwrap()];
    place.run("serve", &flags).fails(2, &["access: cannot read the tokens"]);
    let utf16: Vec<u8> = format!("\u{feff}a read {OLD}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (contents, words) in [
        (Vec::new(), "access: it has no token"),
        (format!("# a comment\n{OLD}\n").into(), "access: line 2: it needs three words"),
        (utf16, "not valid UTF-8 at byte 0"),
        (format!("#{}\na read {OLD}", " ".repeat((1 << 20) - 25)).into(), "longer than 1 MiB"),
    ] {
        write_private(&path, contents);
        let ran = place.run("serve", &flags);
        ran.fails(2, &[words]);
        assert!(!ran.err.contains("0123"), "{ran:?}");
    }

    write_private(&path, format!("a read {OLD}\n"));
    place.run("serve", &["--token-file", flags[3]]).fails(2, &["this is an access file"]);
    assert_eq!(place.run("serve", &[&flags[..], &["--token-file", flags[3]]].concat()).code, 2);
    assert!(!place.journal.exists());
}

#[test]
#[cfg(unix)]
fn a_file_that_every_user_can_change_is_refused() {
    let place = Place::new();
    let path = place.sibling("tokens");
    for (flag, contents) in [("--access-file", &*format!("a read {OLD}\n")), ("--token-file", OLD)] {
        write_private(&path, contents);
        crate::program::set_mode(&path, 0o602);
        let ran = place.run("serve", &["--listen", "127.0.0.1:0", flag, path.to_str().unwrap()]);
        ran.fails(2, &["can change the token", "run `chmod o-rw "]);
        assert!(!place.journal.exists());
    }

    write_private(&path, OLD);
    let server = Logged::start(&place, "--token-file", &path);
    server.logs("keeps its previous settings", || {
        crate::program::set_mode(&path, 0o666);
        fs::write(&path, NEW).unwrap();
    });
    assert_eq!([OLD, NEW].map(|token| server.publish(token).code), [0, 2]);
}

#[test]
fn a_token_like_a_placeholder_is_refused_at_the_start_and_in_a_reload() {
    let place = Place::new();
    let path = place.sibling("own");
    for token in ["${TOKEN_OF_SERVER}", "%TOKEN_OF_SERVER%", "{{.Values.token}}", "Change-Me-Before-Use"] {
        write_private(&path, token);
        let ran = place.run("serve", &["--listen", "127.0.0.1:0", "--token-file", path.to_str().unwrap()]);
        ran.fails(2, &["looks like a placeholder"]);
        assert!(!ran.err.contains(token) && !place.journal.exists());
    }

    write_private(&path, OLD);
    let server = Logged::start(&place, "--token-file", &path);
    let placeholder = "change-me-before-use";
    server.logs("looks like a placeholder", || write_private(&path, placeholder));
    assert_eq!([OLD, placeholder].map(|token| server.publish(token).code), [0, 2]);
}

#[test]
fn a_token_with_too_low_a_role_gets_a_challenge() {
    let place = Place::new();
    write_private(&place.sibling("access"), format!("reader read {OLD}"));
    let server = Logged::start(&place, "--access-file", &place.sibling("access"));
    let mut stream = TcpStream::connect(server.address.strip_prefix("http://").unwrap()).unwrap();
    write!(stream, "POST /v1/events HTTP/1.0\r\nHost: localhost\r\nAuthorization: Bearer {OLD}\r\n\r\n")
        .unwrap();
    let answer = std::io::read_to_string(stream).unwrap();
    assert!(answer.contains(r#"Bearer realm="strandline", error="insufficient_scope""#), "{answer}");
}

#[test]
#[cfg(unix)]
fn a_command_does_not_wait_for_the_pipe_from_which_the_server_has_read_its_tokens() {
    let place = Place::new();
    let pipe = place.sibling("pipe");
    assert!(Command::new("mkfifo").args(["-m", "600"]).arg(&pipe).status().unwrap().success());
    let _server = std::thread::scope(|scope| {
        scope.spawn(|| fs::write(&pipe, format!("operator admin {OLD}")).unwrap());
        Logged::start(&place, "--access-file", &pipe)
    });
    place.run("compact", &["--max-size", "1GB"]).fails(2, &["from this pipe", "stop the server"]);
}

#[test]
fn a_bad_change_keeps_the_tokens_and_a_good_one_ends_the_streams_of_a_removed_token() {
    let place = Place::new();
    let path = place.sibling("access");
    write_private(&path, format!("billing write {OLD}\n"));
    let server = Logged::start(&place, "--access-file", &path);
    let subscriber = Running::start(server.client("sub", OLD).args(["--after", "0"]));

    server.logs("cannot read the tokens", || fs::remove_file(&path).unwrap());
    server.logs("it has no token", || write_private(&path, ""));
    server.logs("line 2: the second word", || write_private(&path, format!("a write {NEW}\nb {OLD} write")));
    assert!(server.log().lines().all(|line| line.contains("ERROR")), "{}", server.log());
    server.publish(OLD).succeeds();
    server.publish(NEW).publishes_nothing("401");
    feed(program("pub").arg(&server.address), b"1\n").publishes_nothing("401");
    assert!(subscriber.line().starts_with(r#"{"sequence":1,"#));

    server.logs("reloaded the tokens", || write_private(&path, format!("billing write {NEW}\n")));
    server.publish(NEW).succeeds();
    let (code, lines, errors) = subscriber.finish();
    assert!(code == 2 && lines.is_empty() && errors.contains("401"), "{code}: {lines:?}: {errors}");
}

/// Kubernetes updates a secret in this way. Both files have the same length and the same time.
#[test]
#[cfg(unix)]
fn a_swapped_link_to_a_parent_directory_changes_the_token_in_the_first_line() {
    use std::os::unix::fs::symlink;

    let place = Place::new();
    for (folder, first, second) in [("one", OLD, NEW), ("two", NEW, OLD)] {
        fs::create_dir(place.sibling(folder)).unwrap();
        let path = place.sibling(folder).join("token");
        write_private(&path, format!("{first}\n{second}\n"));
        File::open(path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    symlink("one", place.sibling("data")).unwrap();
    symlink("data/token", place.sibling("token")).unwrap();
    let server = Logged::start(&place, "--token-file", &place.sibling("token"));
    server.publish(OLD).succeeds();
    server.publish(NEW).publishes_nothing("401");

    symlink("two", place.sibling("next")).unwrap();
    server.logs("reloaded the token", || fs::rename(place.sibling("next"), place.sibling("data")).unwrap());
    server.publish(NEW).succeeds();
    server.publish(OLD).publishes_nothing("401");
}

#[test]
fn commands_use_the_first_admin_token_and_the_log_names_it() {
    let place = Place::new();
    let path = place.sibling("access");
    write_private(&path, format!("billing write {OLD}\n"));
    let server = Logged::start(&place, "--access-file", &path);
    server.publish(OLD).succeeds();
    server.publish(OLD).succeeds();
    feed(server.client("sub", OLD).args(["--durable", "late", "--after", "0", "--limit", "1"]), b"")
        .succeeds();
    place
        .run("ack", &["late", "2", "--force"])
        .fails(2, &["403", "needs the role `admin`", "to the access file"]);

    let tokens = format!("billing write {OLD}\noperator admin {NEW}\nother admin {NEW}0\n");
    server.logs("reloaded", || write_private(&path, tokens));
    for (command, flags, action) in [
        ("ack", &["late", "2", "--force"][..], r#"acknowledge event 2 for the subscription "late""#),
        ("subscriptions", &["--remove", "late"], r#"remove the subscription "late""#),
        ("compact", &["--max-age", "1h"], r#"compact with {"max_age_ms":3600000,"dry_run":false}"#),
    ] {
        server.logs(&format!("admin action: {action} token=operator"), || {
            place.run(command, flags).succeeds();
        });
    }
}

#[test]
#[cfg_attr(windows, ignore = "needs `ulimit`")]
fn a_full_disk_is_logged_but_not_for_each_request() {
    let place = Place::new();
    let mut serve = Command::new("sh");
    serve.args(["-c", "ulimit -f 1024; exec \"$0\" serve \"$1\" --listen 127.0.0.1:0"]);
    let server = Logged::run(&place, serve.arg(env!("CARGO_BIN_EXE_strandline")).arg(&place.journal));
    let long = format!("\"{}\"\n", "x".repeat(2 << 20));
    server.logs("requests are refused for lack of space", || {
        for _ in 0..3 {
            feed(program("pub").arg(&server.address), long.as_bytes()).publishes_nothing("507");
        }
    });
    // A slow machine can take more than the minute between two lines.
    assert!(server.log().matches("lack of space").count() < 3, "{}", server.log());
}
