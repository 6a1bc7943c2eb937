//! Runs "Save the events of a refused node" from the text of `docs/cluster-reference.md`, with
//! `examples/rescue.py`.

use serde_json::json;
use strandline::{EventStore, Filter};

use super::*;

const TOKEN: &str = "0123456789abcdef";

/// Returns the shell blocks of the section.
fn commands() -> Vec<String> {
    let page = strandline_testkit::page("docs/cluster-reference.md");
    let (_, section) = page.split_once("### Save the events of a refused node").unwrap();
    let section = section.split("\n##").next().unwrap();
    section.split("```").filter_map(|block| block.strip_prefix("sh\n")).map(Into::into).collect()
}

fn append(node: &Serving, id: u8, events: &Value) {
    let body = json!({ "append": { "id": format!("{id:032}"), "events": events } }).to_string();
    let mut stream = TcpStream::connect(&node.url["http://".len()..]).unwrap();
    let head = "POST /v1/store HTTP/1.0\r\nHost: localhost\r\nContent-Type: application/json";
    let length = body.len();
    write!(stream, "{head}\r\nAuthorization: Bearer {TOKEN}\r\nContent-Length: {length}\r\n\r\n{body}")
        .unwrap();
    let answer = std::io::read_to_string(stream).unwrap();
    assert!(answer.contains("\"stored\""), "{answer}");
}

/// Sends a call and a CloudEvent, as clients do that repeat them at the other side.
fn send_repeated(site: &Site, node: &Serving) {
    append(node, 1, &json!([{ "type": "repeated", "source": "/shop" }]));
    site.run(&format!("pub {} --token-file token", node.url), &(event("repeated") + "\n")).unwrap();
}

/// Stores the events from 41 on in the directory `bus`, without the cluster.
fn run_alone(site: &Site) {
    let alone = site.serve("bus", "--max-size none").unwrap();
    send_repeated(site, &alone);
    site.publish(&alone, "only here");
    let odd_json = r#"{"b": 1.50,"data":"\u00e4ä","n":123456789012345678901234567890}"#;
    let batch = json!([
        { "type": "sold", "source": "/ä", "domain": 7, "time": -1, "tags": ["a b%~", "data"], "text": odd_json },
        { "type": ",\"data\":", "source": "/shop", "time": i64::MAX, "text": "null" },
        { "type": "scanned", "source": "/shop", "tags": ["seat:1"], "base64": "/wA=" },
    ]);
    append(&alone, 2, &batch);
    append(&alone, 3, &json!([{ "type": "noted", "source": "/shop", "text": " two\nlines\u{2028}" }]));
    drop(alone);
    site.run("import bus --time-field t", &"{\"t\":1700000000123}\n".repeat(2)).unwrap();
}

/// Returns the exported lines without their numbers and the tags of calls.
fn contents(site: &Site, directory_and_flags: &str) -> Vec<String> {
    let content = |line: &str| {
        let (_sequence, rest) = line.split_once(',').unwrap();
        let Some((before, call)) = rest.split_once("\"strandline.call:") else { return rest.to_owned() };
        let (_id, after) = call.split_once('"').unwrap();
        format!("{}{after}", before.trim_end_matches(',')).replace("\"tags\":[],", "")
    };
    site.run(&format!("export {directory_and_flags}"), "").unwrap().lines().map(content).collect()
}

#[test]
fn an_interrupted_and_repeated_rescue_stores_each_event_once_and_unchanged() {
    need!(Python);
    let site = Site::new(need!(Nats));
    let write = |name, text: &str| fs::write(site.root.path().join(name), text).unwrap();
    write("token", TOKEN);
    write("rescue.py", &strandline_testkit::page("examples/rescue.py"));
    site.run("record bus", &"1\n".repeat(40)).unwrap();
    let first = site.join("bus");
    site.copy("bus", "b");
    drop(first);
    site.take_over("bus").unwrap();
    run_alone(&site);
    site.take_over("b --force").unwrap();
    let b = site.try_join("b", "bus --max-size none --token-file token").unwrap();
    append(&b, 9, &json!([{ "type": "sold", "source": "/shop" }]));
    send_repeated(&site, &b);
    let refusal = site.try_join("bus", "bus").err().unwrap();
    assert!(refusal.contains("event 41 "), "{refusal}");
    let expected = contents(&site, "bus --after 42");
    assert_eq!(expected.len(), 7);

    let [export, rescue] = commands().try_into().unwrap();
    let rescue = rescue.replace("http://b:7878", &b.url);
    assert!(site.shell(&export).status.success());
    let saved = fs::read_to_string(site.root.path().join("saved.jsonl")).unwrap();
    // The first run ends inside the batch, and the second between two equal events.
    for (lines, code, stored) in [(5, 1, 1), (8, 0, 6), (9, 0, 7), (9, 0, 7)] {
        write("saved.jsonl", &saved.split_inclusive('\n').take(lines).collect::<String>());
        let output = site.shell(&rescue);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert_eq!(contents(&site, "b --after 43"), expected[..stored], "{output:?}");
    }

    // A refusal can name too low a number, so that the first saved events are those of the cluster.
    write("saved.jsonl", &site.run("export bus --after 30", "").unwrap());
    assert!(site.shell(&rescue.replace(" 40 ", " 30 ")).status.success());
    assert_eq!(contents(&site, "b --after 43"), expected);
}

#[test]
fn a_rescue_does_not_bring_an_erased_payload_back() {
    need!(Python);
    let site = Site::new(need!(Nats));
    let write = |name, text: &str| fs::write(site.root.path().join(name), text).unwrap();
    write("token", TOKEN);
    write("rescue.py", &strandline_testkit::page("examples/rescue.py"));
    site.run("record bus", "1\n\"secret\"\n3\n").unwrap();
    site.copy("bus", "old");
    site.run("record old", "\"only here\"\n").unwrap();
    site.run("erase bus --event 2 --yes", "").unwrap();
    let node = site.try_join("bus", "bus --max-size none --token-file token").unwrap();

    write("saved.jsonl", &site.run("export old", "").unwrap());
    let rescue = commands()[1].replace("http://b:7878 40", &format!("{} 0", node.url));
    let output = site.shell(&rescue);
    assert_eq!(String::from_utf8_lossy(&output.stdout), "event 4 is now 5\n", "{output:?}");
}

#[test]
fn a_rescue_leaves_out_a_notice_whose_numbers_belong_to_other_events() {
    need!(Python);
    let site = Site::new(need!(Nats));
    let write = |name, text: &str| fs::write(site.root.path().join(name), text).unwrap();
    write("token", TOKEN);
    write("rescue.py", &strandline_testkit::page("examples/rescue.py"));
    site.run("record bus", "\"live\"\n").unwrap();
    site.run("record old", "\"secret\"\n").unwrap();
    site.run("erase old --event 1 --yes", "").unwrap();
    let node = site.try_join("bus", "bus --max-size none --token-file token").unwrap();

    write("saved.jsonl", &site.run("export old", "").unwrap());
    let rescue = commands()[1].replace("http://b:7878 40", &format!("{} 0", node.url));
    let output = String::from_utf8(site.shell(&rescue).stdout).unwrap();
    assert!(output.contains("event 1 is erased") && output.contains("event 2 is the notice"), "{output}");
    assert_eq!(contents(&site, "bus --type strandline-erasure"), [""; 0]);
}

fn order(store: &EventStore, tag: &str) {
    store.append(&[OwnedDraft::new("ordered", "/shop", "").tag(tag)]).unwrap();
}

/// Runs a mailer during `work`, and then until it has handled all orders.
fn with_mailer(store: &EventStore, work: impl FnOnce()) {
    let mailer = store.named_follower("mailer", Filter::all().event_type("ordered"));
    let instance = mailer.clone();
    let running = std::thread::spawn(move || {
        instance.run(|order| Ok(vec![OwnedDraft::new("mailed", "/mailer", "").tagged(order.tags().iter())]))
    });
    work();
    let has_caught_up = mailer.wait_caught_up(Duration::from_secs(60));
    mailer.close();
    running.join().unwrap().unwrap();
    assert!(has_caught_up.unwrap());
}

/// Stores an order in a directory, and lets the mailer handle it.
fn order_and_mail(site: &Site, directory: &str, tag: &str) {
    let store = EventStore::open(site.root.path().join(directory)).unwrap();
    with_mailer(&store, || order(&store, tag));
    store.close().unwrap();
}

#[test]
fn a_named_follower_handles_each_rescued_event_once_and_skips_none_of_the_cluster() {
    need!(Python);
    for runs_during_rescue in [true, false] {
        let site = Site::new(need!(Nats));
        let write = |name, text: &str| fs::write(site.root.path().join(name), text).unwrap();
        write("token", TOKEN);
        write("rescue.py", &strandline_testkit::page("examples/rescue.py"));
        order_and_mail(&site, "bus", "shared");
        site.copy("bus", "old");
        order_and_mail(&site, "old", "rescued");
        write("saved.jsonl", &site.run("export old", "").unwrap());

        let node = site.try_join("bus", "bus --max-size none").unwrap();
        let store = strandline_http::connect(&node.url).unwrap();
        order(&store, "pending");
        let script = commands()[1].replace("http://b:7878 40", &format!("{} 0", node.url));
        let rescue = || {
            let output = site.shell(&script);
            assert!(output.status.success(), "{output:?}");
            assert!(String::from_utf8_lossy(&output.stdout).contains("left out"), "{output:?}");
        };
        if runs_during_rescue {
            with_mailer(&store, rescue);
        }
        rescue();
        with_mailer(&store, || {});

        let lines = site.run("export bus", "").unwrap();
        let events = lines.lines().map(|line| line.parse::<Value>().unwrap());
        let mails = events.filter(|event| event["type"] == "mailed");
        let tags: Vec<Value> = mails.map(|mail| mail["tags"][0].clone()).collect();
        assert_eq!(tags, ["shared", "pending", "rescued"], "{lines}");
    }
}
