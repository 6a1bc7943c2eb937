//! The commands `followers` and `compact` for the named followers of a cluster.

use serde_json::{Value, json};
use strandline::Filter;

use super::*;

fn run(arguments: &[&str]) -> Value {
    let output = strandline(arguments).arg("--json").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn a_running_node_renews_an_idle_follower_and_a_stopped_one_refuses() {
    let servers = Servers::start(need!(Nats), "always");
    let root = TempDir::new().unwrap();
    let directory = root.path().join("a");
    let path = directory.to_str().unwrap();
    let flags = ["--listen", "127.0.0.1:0", "--max-size", "1TiB"];
    let (mut node, a) = serve_with(&directory, &servers, "a", &flags);
    let (_other, b) = serve_with(&root.path().join("b"), &servers, "b", &flags);
    let addresses = format!("{},{}", a.address(), b.address());

    let store = strandline_http::connect(&a.address().to_string()).unwrap();
    let handles_new_event = || {
        store.append(&[OwnedDraft::new("t", "/s", "1")]).unwrap();
        let mailer = store.named_follower("mailer", Filter::all().event_type("t"));
        let instance = mailer.clone();
        let instance = std::thread::spawn(move || instance.run(|_| Ok(Vec::new())));
        assert!(mailer.wait_caught_up(PATIENCE).unwrap());
        mailer.close();
        instance.join().unwrap().unwrap();
    };
    handles_new_event();
    store.append(&[OwnedDraft::new("other", "/s", "1")]).unwrap();
    let now = strandline::timestamp();
    wait_until("the events have an age", || strandline::timestamp() > now);

    let report = run(&["compact", path, "--max-age", "0s"]);
    assert_eq!(report["followers"], json!({"renewed": ["mailer"], "stranded": []}));
    handles_new_event();
    assert_eq!(run(&["followers", &addresses])["followers"][0]["pending"], 0);
    assert_eq!(run(&["followers", &addresses, "--move", "mailer"])["state"], "moved");
    handles_new_event();

    let pending = store.append(&[OwnedDraft::new("t", "/s", "1")]).unwrap().start.to_string();
    let too_early = strandline(&["compact", path, "--through", &pending]).output().unwrap();
    assert!(String::from_utf8_lossy(&too_early.stderr).contains("would strand"), "{too_early:?}");
    handles_new_event();

    let cut = store.append(&[OwnedDraft::new("other", "/s", "1")]).unwrap().start.to_string();
    let through = ["compact", path, "--through", &cut];
    let refused = strandline(&through).output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("now have the checkpoints"), "{refused:?}");
    store.append(&[OwnedDraft::new("other", "/s", "1")]).unwrap();
    let now = strandline::timestamp();
    wait_until("the events have an age", || strandline::timestamp() > now);

    node.kill();
    assert_eq!(run(&["followers", path])["followers"][0]["name"], "mailer");
    for refused in [["compact", path, "--max-age", "0s"], ["followers", path, "--retire", "mailer"]] {
        assert_eq!(strandline(&refused).output().unwrap().status.code(), Some(2), "{refused:?}");
    }
    assert_eq!(run(&through)["followers"]["stranded"], json!([]));
    assert_eq!(run(&["followers", path])["followers"][0]["pending"], 0);
}
