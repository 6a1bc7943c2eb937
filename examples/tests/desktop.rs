//! The subscriber of the example `desktop` returns to a replay, a gap and an expired subscription.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use strandline::Seq;
use strandline::bus::EventBus;
use strandline::bus::lifecycle::SubscriptionState;
use tempfile::TempDir;

const NARRATIVE: &str = "\
1. The subscriber follows windows and displays, but not audio.
   context: connected
   bus:     the subscription is LIVE, acknowledged up to 0
   daemon:  published display.connected as event 1
   daemon:  published audio.muted as event 2
   daemon:  published window.opened as event 3
   context: processed events 1 and 3
   bus:     the subscription is LIVE, acknowledged up to 3

2. It crashes during a burst, and the bus replays the rest.
   daemon:  published window.resized as events 4 to 103
   context: processed events 4 to 43; the width is 840
   context: crashed
   daemon:  published audio.unmuted as event 104
   daemon:  published display.rotated as event 105
   bus:     the subscription is SUSPENDED, acknowledged up to 43
   context: connected
   bus:     the subscription is REPLAYING, acknowledged up to 43
   context: processed events 44 to 103 and 105; the width is 900
   bus:     the subscription is LIVE, acknowledged up to 105

3. It is down for more events than a replay delivers.
   context: crashed
   daemon:  published window.resized as events 106 to 1605
   bus:     the subscription is SUSPENDED, acknowledged up to 105
   context: connected
   bus:     the subscription is REPLAYING, acknowledged up to 105
   context: received a gap from 106 to 1605: more events were missed than a replay delivers
   context: asked the daemon for the width, which is 1279
   bus:     the subscription is LIVE, acknowledged up to 1605

4. It is down for more events than the bus retains.
   context: crashed
   daemon:  published window.resized as events 1606 to 21605
   bus:     the subscription is EXPIRED, acknowledged up to 1605
   context: connected
   bus:     the subscription is REPLAYING, acknowledged up to 1605
   context: received a gap from 1606 to 21605: retention dropped them
   context: asked the daemon for the width, which is 1101
   bus:     the subscription is LIVE, acknowledged up to 21605
   daemon:  published window.resized as events 21606 to 21608
   context: processed events 21606 to 21608; the width is 1104
   bus:     the subscription is LIVE, acknowledged up to 21608
";

fn desktop(directory: Option<&Path>) -> Output {
    Command::new(env!("CARGO_BIN_EXE_desktop")).args(directory).output().unwrap()
}

#[test]
fn the_subscriber_returns_to_a_replay_a_gap_and_an_expired_subscription() {
    let output = desktop(None);
    assert!(output.status.success(), "{output:?}");
    assert_eq!(String::from_utf8(output.stdout).unwrap(), NARRATIVE);
}

#[test]
fn a_named_directory_keeps_the_subscription_and_the_newest_events() {
    let root = TempDir::new().unwrap();
    let directory = root.path().join("desktop");
    let output = desktop(Some(&directory));
    assert!(output.status.success(), "{output:?}");

    let bus = EventBus::open(&directory).unwrap();
    let status = bus.subscription(bus.find("context").unwrap()).unwrap();
    assert_eq!(status.state, SubscriptionState::Suspended);
    assert_eq!(status.acknowledged, Seq::new(21_608));
    assert_eq!(status.gap, None);
    assert!(bus.events().first() > Seq::new(1_606), "retention has dropped the start of the last gap");
}

#[test]
fn a_directory_with_files_is_refused_and_stays_unchanged() {
    let directory = TempDir::new().unwrap();
    fs::write(directory.path().join("notes"), "mine").unwrap();
    let output = desktop(Some(directory.path()));
    assert!(!output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("name a new directory"), "{output:?}");
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
}
