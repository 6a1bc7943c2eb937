//! The commands of `docs/http-server.md`, and the shipped alerts.
//! `python/deployments` tests its balancer and its Python.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;
use strandline_testkit::{ReservedPort, alerts, need, page, wait_until};

use crate::program::{Place, Ran, Running, feed};

/// Returns the blocks of a language, for a server on `localhost`.
fn blocks<const N: usize>(language: &str, port: u16) -> [String; N] {
    let guide = page("docs/http-server.md").replace("events.example.com", "localhost");
    let guide = guide.replace("0.0.0.0", "127.0.0.1").replace(":7878", &format!(":{port}"));
    let fence = format!("```{language}\n");
    let blocks = guide.split(&fence).skip(1).map(|rest| rest.split("```").next().unwrap().to_string());
    blocks.collect::<Vec<_>>().try_into().unwrap()
}

fn shell(place: &Place, script: &str) -> Command {
    let programs = Path::new(env!("CARGO_BIN_EXE_strandline")).parent().unwrap();
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).current_dir(place.sibling("")).env("PATH", path).env("no_proxy", "*");
    shell
}

fn run(place: &Place, script: &str) -> Ran {
    let ran = feed(&mut shell(place, script), b"");
    assert_eq!(ran.code, 0, "{script}: {ran:?}");
    ran
}

/// Follows the guide until its server runs.
fn start(place: &Place, port: u16) -> Running {
    let [authority, certificate, tokens, serve, ..] = blocks::<7>("sh", port);
    run(place, &[authority, certificate, tokens].concat());
    let server = Running::start(&mut shell(place, &format!("exec {serve}")));
    assert_eq!(server.line(), format!("listening on https://127.0.0.1:{port}"));
    server
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs GNU sed")]
fn the_commands_of_the_guide_protect_a_server_and_rotate_its_secrets() {
    need!(Openssl);
    need!(Curl);
    let place = Place::new();
    let port = ReservedPort::take();
    let server = start(&place, port.address().port());
    let [_, certificate, tokens, _, clients, add, remove] = blocks("sh", port.address().port());
    assert_eq!(run(&place, &clients).text(), "{\"first\":1,\"last\":1,\"count\":1}\nready\n");

    let (function, _calls) = tokens.split_once("}\n").unwrap();
    run(&place, &format!("{certificate}{function}}}\n{add}{remove}"));
    let refusal = || feed(&mut shell(&place, &clients), b"").err;
    wait_until("the old token is refused", || refusal().contains("401"));
    assert!(run(&place, &clients.replace("billing.token", "billing-2.token")).text().ends_with("ready\n"));
    let (code, _, log) = server.terminate();
    assert!(code == 0 && !log.contains("every user"), "{log}");
}

#[test]
fn chromium_loads_the_page_over_tls() {
    need!(Openssl);
    let browser = need!(Browser);
    let place = Place::new();
    let port = ReservedPort::take();
    let _server = start(&place, port.address().port());
    let digest =
        "openssl pkey -in server.key -pubout -outform der | openssl dgst -sha256 -binary | openssl base64";
    let trusted_key = run(&place, digest).text().trim().to_string();

    let mut chromium = Command::new(browser);
    chromium.args([
        "--headless",
        "--no-sandbox",
        "--no-proxy-server",
        "--disable-background-networking",
        "--dump-dom",
    ]);
    chromium.arg(format!("--user-data-dir={}", place.sibling("profile").display()));
    chromium.arg(format!("--ignore-certificate-errors-spki-list={trusted_key}"));
    chromium.env("HOME", place.sibling("")).env("TMPDIR", place.sibling(""));
    let ran = feed(chromium.arg(format!("https://localhost:{}/", port.address().port())), b"");
    assert!(ran.text().contains("id=\"token\""), "{ran:?}");
}

#[test]
fn each_alert_fires_in_its_outage_and_is_listed_in_the_guide() {
    need!(Promtool);
    let place = Place::new();
    let rules = page("packaging/alerts.yml");
    let cases = page("packaging/alerts_test.yml");
    let [scrape] = blocks("yaml", 7878);
    fs::write(place.sibling("prometheus.yml"), scrape).unwrap();
    fs::write(place.sibling("alerts.yml"), &rules).unwrap();
    fs::write(place.sibling("cases.yml"), &cases).unwrap();
    run(&place, "touch ca.pem monitor.token");
    let names: Vec<_> = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    let checked = run(&place, "promtool check config prometheus.yml");
    assert!(checked.text().contains(&format!(" {} rules found", names.len())), "{checked:?}");
    run(&place, "promtool test rules cases.yml");

    let guide = page("docs/http-server.md");
    for name in names {
        assert!(cases.contains(&format!("alertname=\"{name}\"")), "{name} has no case");
        assert!(guide.contains(&format!("`{name}`")), "{name} is not in the guide");
    }
}

/// Returns an append that registers a follower.
fn follower() -> String {
    let names = json!({"version": 1, "names": ["mailer"], "complete": true});
    let checkpoint = json!({
        "version": 1, "state": "held", "through": 0, "patience_ms": 1000, "landmarks": [], "query": [{"types": ["t"]}],
    });
    let events = [
        json!({"type": "follower.names", "source": "/strandline/followers", "text": names.to_string()}),
        json!({"type": "follower.checkpoint", "source": "/strandline/follower/mailer", "text": checkpoint.to_string()}),
    ];
    json!({"append": {"id": "00000000000000000000000000000001", "events": events}}).to_string()
}

/// The tests with NATS check the metrics of a node.
#[test]
#[cfg_attr(windows, ignore = "the free space is not measured")]
fn a_server_has_the_metrics_and_labels_that_the_alerts_name() {
    need!(Openssl);
    need!(Curl);
    let place = Place::new();
    let port = ReservedPort::take();
    let _server = start(&place, port.address().port());
    let curl = |path: &str, flags: &str| {
        let url = format!("https://localhost:{}/{path}", port.address().port());
        run(&place, &format!("curl {url} --cacert ca.pem {flags}")).text().to_string()
    };
    assert!(curl("metrics", "").contains("401"));
    fs::write(place.sibling("follower.json"), follower()).unwrap();
    let as_writer = "--oauth2-bearer $(cat billing.token) -H Content-Type:application/json";
    curl("v1/store", &format!("{as_writer} --fail -d @follower.json"));

    let mut metrics = String::new();
    wait_until("the server has read its followers", || {
        metrics = curl("metrics", "--oauth2-bearer $(cat monitor.token)");
        metrics.contains("mailer")
    });
    let mut missing = alerts::unexposed_by(&metrics);
    missing.retain(|name| !name.starts_with("strandline_cluster_"));
    assert_eq!(missing, [""; 0]);
}
