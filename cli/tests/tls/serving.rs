//! Certificates of `serve`, their rotation, and the limits of handshakes.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use strandline::{Filter, OwnedDraft, StoreError};
use strandline_http::client::Client;
use strandline_testkit::{Authority, PATIENCE, ReservedPort, need, wait_until};

use crate::program::{Place, Ran, Running, feed, program, write_private};

const HTTPS: [&str; 4] = ["--https-cert", "server.pem", "--https-key", "server.key"];

/// A folder with the authorities `first` and `second`, and a certificate of the first one for `localhost`.
struct Site {
    place: Place,
    second: Authority,
}

fn with_site(test: impl FnOnce(&Site)) {
    let openssl = need!(Openssl);
    let place = Place::new();
    Authority::new(&openssl, &place.sibling(""), "first").issue("server", "DNS:localhost");
    let second = Authority::new(&openssl, &place.sibling(""), "second");
    test(&Site { place, second });
}

impl Site {
    fn command(&self, command: &str, arguments: &[&str]) -> Command {
        let mut program = program(command);
        program.args(arguments).current_dir(self.place.sibling(""));
        program
    }

    /// Returns a server, and its address with the name in the certificate.
    fn serve(&self, flags: &[&str]) -> (Running, String) {
        self.serve_at("127.0.0.1:0", flags)
    }

    fn serve_at(&self, listen: &str, flags: &[&str]) -> (Running, String) {
        let mut serve = self.command("serve", &["journal", "--listen", listen, "--max-size", "none"]);
        serve.args(HTTPS).args(flags).stdout(Stdio::piped());
        let server = Running::start_with_stderr(&mut serve, File::create(self.place.sibling("log")).unwrap());
        let port = server.line().strip_prefix("listening on https://127.0.0.1:").unwrap().to_string();
        (server, format!("https://localhost:{port}"))
    }

    fn publish(&self, url: &str, ca_file: &str) -> Ran {
        feed(&mut self.command("pub", &[url, "--ca-file", ca_file]), b"1\n")
    }

    fn copy(&self, from: &str, to: &str) {
        write_private(&self.place.sibling(to), fs::read(self.place.sibling(from)).unwrap());
    }

    fn wait_for_log(&self, words: &str) {
        wait_until(words, || fs::read_to_string(self.place.sibling("log")).unwrap().contains(words));
    }
}

fn connect(url: &str) -> TcpStream {
    let stream = TcpStream::connect(url.replace("https://localhost", "127.0.0.1")).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
}

#[test]
fn bad_files_are_refused_at_the_start_and_never_quoted() {
    with_site(|site| {
        let key = fs::read_to_string(site.place.sibling("server.key")).unwrap();
        let chain = fs::read_to_string(site.place.sibling("server.pem")).unwrap();
        write_private(&site.place.sibling("empty"), "");
        write_private(&site.place.sibling("half.pem"), format!("{chain}{}", &chain[..200]));
        write_private(&site.place.sibling("one-line.key"), key.replace('\n', " "));
        write_private(&site.place.sibling("binary"), [0x30, 0x82, 1, 0xff]);
        let mut expire = Command::new(need!(Openssl));
        expire.args("x509 -in server.pem -key server.key -days 0 -out expired.pem".split(' '));
        assert_eq!(feed(expire.current_dir(site.place.sibling("")), b"").code, 0);
        let issued = strandline::timestamp().as_millis();
        wait_until("the certificate has expired", || strandline::timestamp().as_millis() > issued + 1_000);
        for (chain, key_file, words) in [
            ("expired.pem", "server.key", "expired.pem: the certificate has expired"),
            ("missing", "server.key", "missing: cannot read the certificate"),
            ("server.pem", "missing", "missing: cannot read the key"),
            ("empty", "server.key", "empty: it has no complete certificates"),
            ("half.pem", "server.key", "half.pem: it has no complete certificates"),
            ("server.key", "server.pem", "server.key: it has no complete certificates"),
            ("server.pem", "one-line.key", "one-line.key: it has no complete private key"),
            ("binary", "server.key", "convert it to PEM"),
            ("server.pem", "second.key", "does not belong to the first certificate in server.pem"),
        ] {
            let flags =
                ["journal", "--listen", "127.0.0.1:0", "--https-cert", chain, "--https-key", key_file];
            let ran = feed(&mut site.command("serve", &flags), b"");
            ran.fails(2, &[words]);
            assert!(!ran.err.contains(key.lines().nth(1).unwrap()), "{ran:?}");
        }
        assert_eq!(feed(site.command("serve", &["journal"]).args(&HTTPS[..2]), b"").code, 2);
        assert!(!site.place.journal.exists());
    });
}

#[test]
fn a_client_trusts_only_its_own_file_and_only_over_tls() {
    with_site(|site| {
        let (_server, url) = site.serve(&[]);
        site.publish(&url, "first.pem").succeeds();
        let mut distrusting = site.command("pub", &[&url, "--ca-file", "second.pem"]);
        let distrusted = feed(distrusting.env("SSL_CERT_FILE", "first.pem"), b"1\n");
        distrusted.publishes_nothing("add the authority of the server to");
        site.publish(&url, "missing.pem").fails(2, &["--ca-file", "missing.pem", "cannot be read"]);
        File::create(site.place.sibling("huge")).unwrap().set_len((16 << 20) + 1).unwrap();
        site.publish(&url, "huge").fails(2, &["longer than 16 MiB"]);
        site.publish(&url, "server.key").fails(2, &["has no complete certificates"]);

        let plain = url.replace("https", "http");
        site.publish(&format!("{url},{plain}"), "first.pem").fails(2, &["does not begin with https://"]);
        feed(&mut site.command("pub", &[&plain]), b"1\n").publishes_nothing("this port needs TLS");
        let long = OwnedDraft::new("t", "/s", "x".repeat(8 << 20));
        let refused = strandline_http::connect(&plain).unwrap().append(&[long]).unwrap_err();
        assert!(matches!(refused, StoreError::Refused { .. }), "{refused:?}");
    });
}

#[test]
fn a_named_follower_outlasts_a_certificate_that_it_does_not_trust() {
    with_site(|site| {
        let port = ReservedPort::take();
        let (server, url) = site.serve_at(&port.to_string(), &[]);
        site.copy("first.pem", "trusted.pem");
        let client = Client::new(&url).unwrap().with_ca_file(site.place.sibling("trusted.pem")).unwrap();
        let store = strandline_http::connect_with(client, Duration::from_secs(1)).unwrap();
        let mailer = store.named_follower("mailer", Filter::all());
        let instance = mailer.clone();
        let (has_handled, handled) = mpsc::channel();
        let run = thread::spawn(move || instance.run(|_| Ok(has_handled.send(()).map(|()| Vec::new())?)));
        site.publish(&url, "first.pem").succeeds();
        handled.recv_timeout(PATIENCE).unwrap();

        server.stop();
        site.second.issue("server", "DNS:localhost");
        let _server = site.serve_at(&port.to_string(), &[]);
        // Meanwhile, the calls of the follower time out too.
        for _ in 0..3 {
            let is_refused = || matches!(store.select(Filter::all()).load(), Err(StoreError::Refused { .. }));
            wait_until("the certificate is refused", is_refused);
        }
        site.copy("second.pem", "trusted.pem");
        site.publish(&url, "second.pem").succeeds();
        handled.recv_timeout(PATIENCE).unwrap();
        mailer.close();
        // On a busy machine, the short timeout can end the release.
        assert!(matches!(run.join().unwrap(), Ok(()) | Err(StoreError::Unavailable { .. })));
    });
}

#[test]
fn a_new_certificate_applies_once_its_key_matches_and_a_handle_follows_its_file() {
    with_site(|site| {
        let (_server, url) = site.serve(&[]);
        let subscriber =
            Running::start(&mut site.command("sub", &[&url, "--ca-file", "first.pem", "--after", "0"]));
        site.copy("first.pem", "trusted.pem");
        let client = Client::new(&url).unwrap().with_ca_file(site.place.sibling("trusted.pem")).unwrap();
        let append = || {
            // Each store has connections of its own.
            let store = strandline_http::connect_with(client.clone(), PATIENCE).unwrap();
            store.append(&[OwnedDraft::new("t", "/s", "x".repeat(1 << 20))])
        };

        site.second.issue("next", "DNS:localhost");
        site.copy("next.pem", "server.pem");
        site.wait_for_log("the key does not belong");
        append().unwrap();
        assert!(subscriber.line().starts_with(r#"{"sequence":1,"#));

        site.copy("next.key", "server.key");
        site.wait_for_log("reloaded the certificate");
        site.wait_for_log("the chain now ends at another authority");
        site.publish(&url, "first.pem").publishes_nothing("add the authority");
        assert!(matches!(append(), Err(StoreError::Refused { .. })));
        site.copy("second.pem", "trusted.pem");
        append().unwrap();
        assert!(subscriber.line().starts_with(r#"{"sequence":2,"#), "an open connection continues");
    });
}

#[test]
fn the_metrics_show_a_refused_file_and_the_end_of_the_certificate() {
    with_site(|site| {
        write_private(&site.place.sibling("token"), "0123456789abcdef");
        let (_server, url) = site.serve(&["--token-file", "token"]);
        let curl = need!(Curl);
        let metric = |name: &str| {
            let mut get = Command::new(&curl);
            get.args([
                "-s",
                "--noproxy",
                "*",
                "--cacert",
                "first.pem",
                "--oauth2-bearer",
                "0123456789abcdef",
            ]);
            let ran = feed(get.arg(format!("{url}/metrics")).current_dir(site.place.sibling("")), b"");
            let value = ran.text().lines().find_map(|line| line.strip_prefix(&format!("strandline_{name} ")));
            value.unwrap().parse::<i64>().unwrap()
        };
        let failed =
            || ["access", "certificate"].map(|file| metric(&format!("reload_failed{{file=\"{file}\"}}")));
        assert_eq!(failed(), [0, 0]);
        let expiry = metric("certificate_expiry_timestamp_seconds");
        let days = (expiry - strandline::timestamp().as_millis() / 1_000) / 86_400;
        assert!((29..=30).contains(&days), "{days}");

        let chain = fs::read_to_string(site.place.sibling("server.pem")).unwrap();
        write_private(&site.place.sibling("server.pem"), format!("{chain}---"));
        wait_until("the certificate is refused", || failed() == [0, 1]);
        write_private(&site.place.sibling("token"), "short");
        wait_until("the token is refused", || failed() == [1, 1]);

        let mut renew = Command::new(need!(Openssl));
        renew.args(
            "req -x509 -key server.key -CA first.pem -CAkey first.key -days 90 -subj /CN=next".split(' '),
        );
        renew.args(
            "-addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE -out next.pem".split(' '),
        );
        assert_eq!(feed(renew.current_dir(site.place.sibling("")), b"").code, 0);
        site.copy("next.pem", "server.pem");
        wait_until("the certificate is reloaded", || failed() == [1, 0]);
        assert!(metric("certificate_expiry_timestamp_seconds") >= expiry + 60 * 86_400);
    });
}

#[test]
fn the_advice_for_a_key_without_its_public_part_works() {
    with_site(|site| {
        let openssl = |arguments: &str| {
            let mut openssl = Command::new(need!(Openssl));
            assert_eq!(
                feed(openssl.args(arguments.split(' ')).current_dir(site.place.sibling("")), b"").code,
                0
            );
        };
        openssl("ec -in server.key -no_public -out OLD");
        let flags =
            ["journal", "--listen", "127.0.0.1:0", "--https-cert", "server.pem", "--https-key", "OLD"];
        let refused = feed(&mut site.command("serve", &flags), b"");
        refused.fails(2, &["must include its public key"]);
        openssl(refused.err.split('`').nth(1).unwrap().strip_prefix("openssl ").unwrap());
        site.copy("NEW", "server.key");
        let (_server, url) = site.serve(&[]);
        site.publish(&url, "first.pem").succeeds();
    });
}

#[test]
fn commands_reach_the_server_of_their_directory_whatever_its_certificate_names() {
    with_site(|site| {
        write_private(&site.place.sibling("access"), "operator admin 0123456789abcdef");
        write_private(&site.place.sibling("token"), "0123456789abcdef");
        let (_server, url) = site.serve(&["--access-file", "access"]);
        let client = [&url, "--ca-file", "first.pem", "--token-file", "token"];
        feed(&mut site.command("pub", &client), b"1\n2\n").succeeds();
        feed(site.command("sub", &client).args(["--durable", "late", "--after", "0", "--limit", "1"]), b"")
            .succeeds();

        assert_eq!(site.place.run("ack", &["late", "2", "--force"]).succeeds().json()[0]["skipped"], 1);
        site.place.run("compact", &["--max-age", "1h", "--dry-run"]).succeeds();
        site.place.run("subscriptions", &["--remove", "late"]).succeeds();
        site.wait_for_log("admin action: remove the subscription");
    });
}

#[test]
#[cfg(unix)]
fn tokens_that_change_during_a_slow_start_apply_to_the_first_request() {
    with_site(|site| {
        let path = |name| site.place.sibling(name);
        fs::rename(path("server.key"), path("real.key")).unwrap();
        assert!(
            Command::new("mkfifo").args(["-m", "600"]).arg(path("server.key")).status().unwrap().success()
        );
        write_private(&path("access"), "old write 0123456789abcdef");
        write_private(&path("token"), "fedcba9876543210");

        let (_server, url) = thread::scope(|scope| {
            let starts = scope.spawn(|| site.serve(&["--access-file", "access"]));
            // This waits until the server has read its tokens, and wants its key.
            let mut key = File::options().write(true).open(path("server.key")).unwrap();
            write_private(&path("access"), "new write fedcba9876543210");
            site.wait_for_log("reloaded the tokens");
            key.write_all(&fs::read(path("real.key")).unwrap()).unwrap();
            drop(key);
            starts.join().unwrap()
        });
        feed(&mut site.command("pub", &[&url, "--ca-file", "first.pem", "--token-file", "token"]), b"1\n")
            .succeeds();
        site.wait_for_log("server.key: it can be read only once");
    });
}

#[test]
fn an_unfinished_handshake_counts_as_a_connection_until_its_time_is_over() {
    let curl = need!(Curl);
    with_site(|site| {
        let (_server, url) = site.serve(&["--max-connections", "2"]);
        let status = || {
            let mut curl = Command::new(&curl);
            curl.args(["-s", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "--cacert"]);
            feed(curl.arg(site.place.sibling("first.pem")).arg(format!("{url}/healthz")), b"")
                .text()
                .to_string()
        };
        let mut stalled = Vec::new();
        wait_until("stalled handshakes fill the server", || {
            stalled = vec![connect(&url), connect(&url)];
            // A handshake record of 512 bytes, which never arrive.
            stalled[1].write_all(&[0x16, 3, 1, 2, 0]).unwrap();
            status() == "503"
        });

        for mut connection in stalled {
            assert_eq!(connection.read(&mut [0; 64]).unwrap(), 0);
        }
        wait_until("the server has room again", || status() == "200");
    });
}
