//! The commands and the alerts of `docs/http-server.md`. `python/deployments` tests its balancer and its Python.

use std::fs;
use std::path::Path;
use std::process::Command;

use strandline_testkit::{ReservedPort, need, page, wait_until};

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

/// Each alert fires for one instance, and none for a healthy one with followers and a new log.
const CASES: &str = r#"
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="strandline",instance="healthy"}', values: 1x120}
      - {series: 'strandline_requests_refused_total{instance="healthy",status="403"}', values: 0+9x120}
      - {series: 'strandline_store_request_seconds_bucket{instance="healthy",outcome="read",le="0.01"}', values: 0+9x120}
      - {series: 'strandline_store_request_seconds_bucket{instance="healthy",outcome="read",le="5.0"}', values: 0+9x120}
      - {series: 'strandline_store_request_seconds_bucket{instance="healthy",outcome="read",le="+Inf"}', values: 0+9x120}
      - {series: 'strandline_store_request_seconds_bucket{instance="healthy",outcome="followed",le="+Inf"}', values: 0+9x120}
      - {series: 'strandline_cluster_condition{instance="healthy",condition="disk_full"}', values: 0x120}
      - {series: 'strandline_cluster_log_covered_seconds{instance="healthy"}', values: 0+60x120}
      - {series: 'up{job="strandline",instance="down"}', values: 0x120}
      - {series: 'strandline_requests_refused_total{instance="full",status="507"}', values: 0+9x120}
      - {series: 'strandline_store_request_seconds_bucket{instance="slow",outcome="stored",le="5.0"}', values: 0+9x120}
      - {series: 'strandline_store_request_seconds_bucket{instance="slow",outcome="stored",le="+Inf"}', values: 0+9x120}
      - {series: 'strandline_cluster_nodes_missing{instance="lonely"}', values: 1x120}
      - {series: 'strandline_cluster_log_covered_seconds{instance="short"}', values: 600x120}
    promql_expr_test:
      - expr: group by (alertname, instance) (max_over_time(ALERTS{alertstate="firing"}[2h]))
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="StrandlineDown",instance="down"}', value: 1}
          - {labels: '{alertname="StrandlineFails",instance="full"}', value: 1}
          - {labels: '{alertname="StrandlineSlow",instance="slow"}', value: 1}
          - {labels: '{alertname="StrandlineClusterDegraded",instance="lonely"}', value: 1}
          - {labels: '{alertname="StrandlineLogShort",instance="short"}', value: 1}
"#;

#[test]
fn the_alerts_of_the_guide_fire_and_name_metrics_that_exist() {
    need!(Openssl);
    need!(Curl);
    need!(Promtool);
    let place = Place::new();
    let port = ReservedPort::take();
    let _server = start(&place, port.address().port());
    let [scrape, alerts] = blocks("yaml", port.address().port());
    fs::write(place.sibling("prometheus.yml"), scrape).unwrap();
    fs::write(place.sibling("alerts.yml"), &alerts).unwrap();
    fs::write(place.sibling("cases.yml"), CASES).unwrap();
    assert!(run(&place, "promtool check config prometheus.yml").text().contains("5 rules found"));
    run(&place, "promtool test rules cases.yml");

    let curl = format!("curl https://localhost:{}/metrics --cacert ca.pem", port.address().port());
    assert!(run(&place, &curl).text().contains("401"));
    let metrics = run(&place, &format!("{curl} --oauth2-bearer \"$(cat monitor.token)\""));
    let words = alerts.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let names: Vec<_> =
        words.filter(|word| word.starts_with("strandline_") && !word.contains("cluster")).collect();
    assert_eq!(names.len(), 4);
    for name in names {
        assert!(metrics.lines().iter().any(|line| line.starts_with(name)), "{name}");
    }
}
