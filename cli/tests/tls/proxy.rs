//! The commands `pub` and `sub` over TLS, behind nginx with the configuration of the reference.

use std::fs;
use std::io::Read as _;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command};

use strandline_testkit::{Authority, ReservedPort, need, wait_until};

use crate::program::{Place, Ran, Running, feed, forward, program, set_mode};

const TOKEN: &str = "0123456789abcdef";

/// A server, and nginx in front of it with a certificate for `localhost` from the authority `ca.pem`.
struct Site {
    nginx: Child,
    server: Option<Running>,
    /// The address of the server itself, without a scheme.
    upstream: String,
    port: u16,
    place: Place,
}

/// Returns the configuration of the reference, with the ports and files of this test.
fn configuration(port: u16, upstream: &str) -> String {
    let guide = strandline_testkit::page("docs/http-reference.md");
    let mut text = guide.split("```nginx\n").nth(1).unwrap().split("```").next().unwrap().to_string();
    let listen = format!("listen 127.0.0.1:{port}");
    for (shown, here) in [("listen 443", &*listen), ("127.0.0.1:7878", upstream), ("/etc/ssl/", "")] {
        assert!(text.contains(shown), "{shown}");
        text = text.replace(shown, here);
    }
    let folders =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|it| format!("{it}_temp_path {it};"));
    let folders = folders.concat();
    format!(
        "daemon off; master_process off; pid pid; events {{}} http {{ access_log log; {folders} {text} }}"
    )
}

fn serve(place: &Place, listen: &str) -> (Running, String) {
    let flags = ["--listen", listen, "--replay-limit", "2", "--token-file"];
    let server = Running::start(program("serve").arg(&place.journal).args(flags).arg(place.sibling("token")));
    let address = server.line().strip_prefix("listening on http://").unwrap().to_string();
    (server, address)
}

fn with_site(test: impl FnOnce(&mut Site)) {
    let (nginx, openssl, place) = (need!(Nginx), need!(Openssl), Place::new());
    let folder = place.sibling("");
    Authority::new(&openssl, &folder, "ca").issue("example.com", "DNS:localhost");
    Authority::new(&openssl, &folder, "other");
    fs::write(place.sibling("token"), TOKEN).unwrap();
    set_mode(&place.sibling("token"), 0o600);
    let (inner, outer) = (ReservedPort::take(), ReservedPort::take());
    let ((server, upstream), port) = (serve(&place, &inner.to_string()), outer.address().port());
    let nginx = start_nginx(&nginx, &folder, port, &upstream);
    test(&mut Site { nginx, server: Some(server), upstream, port, place });
}

/// Returns nginx once it listens.
fn start_nginx(program: &Path, folder: &Path, port: u16, upstream: &str) -> Child {
    fs::write(folder.join("nginx.conf"), configuration(port, upstream)).unwrap();
    let mut nginx =
        Command::new(program).args(["-e", "errors", "-c", "nginx.conf", "-p"]).arg(folder).spawn().unwrap();
    wait_until("nginx listens", || {
        assert!(nginx.try_wait().unwrap().is_none(), "{:?}", fs::read_to_string(folder.join("errors")));
        folder.join("pid").exists()
    });
    nginx
}

impl Site {
    fn url(&self) -> String {
        format!("https://localhost:{}/bus", self.port)
    }

    fn command(&self, command: &str, url: &str) -> Command {
        let mut program = program(command);
        program.args([url, "--token-file", "token"]).current_dir(self.place.sibling(""));
        program.env("SSL_CERT_FILE", "ca.pem").env_remove("SSL_CERT_DIR");
        program
    }

    fn publish(&self, url: &str, lines: &str) -> Ran {
        feed(&mut self.command("pub", url), lines.as_bytes())
    }

    /// Starts curl, which prints the head and the body of the answer.
    fn curl(&self, curl: &Path, url: &str, flags: &[&str]) -> Running {
        let mut command = Command::new(curl);
        command.args(["-siN", "--noproxy", "*", "--oauth2-bearer", TOKEN, "--cacert"]);
        Running::start(command.arg(self.place.sibling("ca.pem")).arg(url).args(flags))
    }

    /// Waits until nginx has given this answer.
    fn wait_for_answer(&self, method: &str, status: &str) {
        let log = || fs::read_to_string(self.place.sibling("log")).unwrap();
        wait_until(&format!("nginx answers {method} with {status}"), || {
            log().lines().any(|line| line.contains(method) && line.contains(&format!("\" {status} ")))
        });
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let _ = self.nginx.kill();
        let _ = self.nginx.wait();
        if std::thread::panicking() {
            eprintln!("{}", fs::read_to_string(self.place.sibling("errors")).unwrap_or_default());
        }
    }
}

#[test]
fn long_events_pages_and_acknowledgements_pass_the_proxy() {
    with_site(|site| {
        let long = format!("\"{}\"", "x".repeat(3 << 20));
        site.publish(&site.url(), &format!("1\n2\n{long}\n")).succeeds();
        let flags = ["--durable", "a b/c", "--after", "0", "--fetch-missed", "--limit", "3"];
        let read = feed(site.command("sub", &(site.url() + "/")).args(flags), b"");
        assert_eq!(read.succeeds().json()[2]["event"]["data"].to_string(), long);
        site.wait_for_answer("POST /bus/v1/subscriptions/a%20b%2Fc/ack", "204");
    });
}

#[test]
fn a_store_passes_the_proxy_only_with_a_trusted_certificate() {
    with_site(|site| {
        let event = r#"{"specversion":"1.0","id":"1","source":"/s","type":"t","strandlinetags":"a"}"#;
        site.publish(&site.url(), event).succeeds();
        let flags = ["--tag", "a", "--after", "0", "--limit", "1"];
        let read = feed(site.command("sub", &site.url()).args(flags), b"");
        assert_eq!(read.succeeds().json()[0]["event"]["id"], "1");
        site.wait_for_answer("POST /bus/v1/store", "200");
        let distrusting = feed(site.command("sub", &site.url()).args(flags).env_remove("SSL_CERT_FILE"), b"");
        distrusting.fails(2, &["no TLS connection is possible"]);
    });
}

#[test]
fn pub_and_sub_outlast_a_restart_of_the_server() {
    with_site(|site| {
        let subscriber =
            Running::start(site.command("sub", &site.url()).args(["--after", "0", "--limit", "2"]));
        site.publish(&site.url(), "1\n").succeeds();
        assert!(subscriber.line().starts_with(r#"{"sequence":1,"#), "the stream is not buffered");
        site.server.take().unwrap().terminate();
        site.wait_for_answer("GET", "502");
        // The first attempt of `pub` fails. The next one waits at this listener, however slow the restart is.
        let listener = TcpListener::bind(&site.upstream).unwrap();
        let mut publisher = Running::start(&mut site.command("pub", &site.url()));
        publisher.write("2\n");
        wait_until("nginx forwards the attempt", || {
            let mut method = [0; 4];
            listener.accept().unwrap().0.read_exact(&mut method).is_ok() && method == *b"POST"
        });
        site.wait_for_answer("POST", "502");
        let (server, address) = serve(&site.place, "127.0.0.1:0");
        site.server = Some(server);
        forward(listener, &address);
        let (code, lines, log) = publisher.finish();
        assert_eq!((code, &*lines[0]), (0, r#"{"first":2,"last":2,"count":1}"#), "{log}");
        assert!(log.contains("502 Bad Gateway") && !log.contains('<'), "{log}");
        let (code, lines, log) = subscriber.finish();
        assert!(code == 0 && lines[0].starts_with(r#"{"sequence":2,"#), "{log}");
    });
}

#[test]
fn nothing_is_sent_to_a_server_whose_certificate_is_not_trusted() {
    with_site(|site| {
        let (url, by_address) = (site.url(), site.url().replace("localhost", "127.0.0.1"));
        for (url, authority, words) in [
            (&by_address, "ca.pem", "use a name of the certificate"),
            (&url, "other.pem", "to trust a private authority"),
            (&url, "missing.pem", "SSL_CERT_FILE names \"missing.pem\""),
            (&url, "token", "no trusted certificate"),
        ] {
            for command in ["pub", "sub"] {
                let mut command = site.command(command, url);
                let ran = feed(command.env("SSL_CERT_FILE", authority), b"1\n");
                assert!(ran.code == 2 && ran.err.contains(words) && !ran.err.contains("again"), "{ran:?}");
            }
        }
        let moved = site.publish(&format!("{by_address},{url}"), "1\n");
        assert_eq!(moved.text(), "{\"first\":1,\"last\":1,\"count\":1}\n", "{moved:?}");
    });
}

#[test]
fn a_wrong_scheme_or_path_gets_its_remedy() {
    with_site(|site| {
        for (url, words) in [
            (site.url().replace("https", "http"), "HTTP request was sent to HTTPS port"),
            (format!("https://{}", site.upstream), "use http://"),
            (site.url().replace("/bus", "/train"), "check the path"),
        ] {
            let ran = site.publish(&url, "1\n");
            assert!(ran.code == 2 && ran.err.contains(words) && !ran.err.contains('<'), "{ran:?}");
        }
    });
}

#[test]
fn the_page_and_the_link_of_a_gap_stay_under_the_path() {
    let curl = need!(Curl);
    with_site(|site| {
        let answer = |url: &str, flags: &[&str]| site.curl(&curl, url, flags).finish().1.join("\n");
        let origin = format!("https://localhost:{}", site.port);
        let page = answer(&site.url(), &["-L"]);
        assert!(page.contains("Location: /bus/") && page.contains("src=\"page/page.js\""), "{page}");
        let events = site.url() + "/v1/events";
        for _ in 0..3 {
            let flags =
                ["-H", &format!("Origin: {origin}"), "-H", "Content-Type: application/json", "-d", "1"];
            let published = answer(&format!("{events}?type=t&source=s"), &flags);
            assert!(published.starts_with("HTTP/1.1 201"), "{published}");
        }
        let stream = site.curl(&curl, &format!("{events}?last_sequence=0"), &[]);
        let gap = std::iter::repeat_with(|| stream.line()).find(|line| line.starts_with("data: ")).unwrap();
        let gap: serde_json::Value = serde_json::from_str(&gap["data: ".len()..]).unwrap();
        let link = origin + gap["events"].as_str().unwrap();
        let missed = answer(&link, &["-H", "Accept: application/cloudevents-batch+json"]);
        assert_eq!(missed.matches("strandlineseq").count(), 3, "{missed}");
    });
}
