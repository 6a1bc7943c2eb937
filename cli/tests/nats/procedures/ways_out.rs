//! Reaches each refusal and each wait of a cluster, and follows its message literally.
//!
//! Each step has its own cluster, and the steps of a test share the servers.

use futures_util::StreamExt as _;

use super::*;

const TAKEOVER: &str = "strandline cluster takeover";

/// Returns the text between backticks that begins with `start`.
#[track_caller]
fn quoted<'a>(message: &'a str, start: &str) -> &'a str {
    let found = message.split('`').skip(1).step_by(2).find(|text| text.starts_with(start));
    found.unwrap_or_else(|| panic!("no `{start}` in: {message}"))
}

/// Checks that a message has this advice, which the test follows next.
#[track_caller]
fn assert_advises(message: &str, advice: &str) {
    assert!(message.contains(advice), "{message}");
}

/// Runs each step with a new cluster.
fn walk(mut site: Site, steps: &[fn(&mut Site)]) {
    for (number, step) in steps.iter().enumerate() {
        site.begin_cluster(&format!("step-{number}"));
        step(&mut site);
    }
}

impl Site {
    /// Runs the command of a message that begins with `start`. `arguments` follow it.
    #[track_caller]
    fn follow(&self, message: &str, start: &str, arguments: &str) {
        self.must_run(&format!("{} {arguments}", quoted(message, start)));
    }

    /// Runs the takeover that a message names, with this directory for `DIR`.
    #[track_caller]
    fn follow_takeover(&self, message: &str, directory: &str) {
        self.must_run(&quoted(message, TAKEOVER).replace(" DIR", &format!(" {directory}")));
    }

    #[track_caller]
    fn must_run(&self, script: &str) {
        let output = self.shell(script);
        assert!(output.status.success(), "{script}: {output:?}");
    }

    /// Repeats a takeover with the flags that its refusal names.
    #[track_caller]
    fn repeat_with_flags(&self, refusal: &str, directory: &str) {
        self.take_over(&format!("{directory} {}", quoted(refusal, "--force"))).unwrap();
    }

    #[track_caller]
    fn follow_deletion(&self, message: &str) {
        let name = quoted(message, "nats stream rm").split(' ').nth(3);
        self.delete_stream(name.unwrap_or(&self.cluster));
    }

    /// Replaces the directory of `node` by a copy of a running one.
    #[track_caller]
    fn follow_copy(&self, message: &str, running: &str, node: &str) {
        self.move_aside(node);
        self.follow(message, "strandline backup", &format!("{running} --to {node}-copy"));
        self.run(&format!("restore {node}-copy --to {node}"), "").unwrap();
    }

    /// Starts a node with the flags that a message names.
    #[track_caller]
    fn follow_flags(&self, message: &str, node: &str) -> Serving {
        let flags = quoted(message, "--servers ");
        assert!(flags.contains(&self.servers.monitors()[0]), "the node would ask other monitors: {message}");
        self.serve(node, &flags.replace("NAME", node)).unwrap()
    }

    /// Starts a node, and returns it with its whole reason to wait.
    #[track_caller]
    fn wait_of(&self, node: &str, reason: &str) -> (Serving, String) {
        let mut waiting = self.start(node);
        let message = self.wait_for_reason(node, &mut waiting, reason);
        (waiting, message)
    }

    /// Checks that a node is ready, has the events with these ids, and stores the next one.
    #[track_caller]
    fn assert_continues(&self, node: &Serving, ids: &str) {
        node.wait_until_ready();
        assert_eq!(self.publish(node, "+"), ids.len() + 1);
        assert_eq!(self.ids(node, ids.len() + 1), format!("{ids}+"));
    }

    /// Checks that a directory has the events with these ids, and stores the next one.
    #[track_caller]
    fn assert_writable(&self, directory: &str, ids: &str) {
        self.record(directory, "+").unwrap();
        assert_eq!(self.stored_ids(directory), format!("{ids}+"));
    }

    /// Stops the node `a` with the events up to 2. The directory `copy` has the first one.
    fn stop_with_copy(&self) {
        let a = self.join("a");
        self.publish(&a, "1");
        self.copy("a", "copy");
        self.publish(&a, "2");
    }
}

#[test]
fn of_a_writer_outside_the_stream() {
    walk(Site::new(need!(Nats)), &[write_into_node, write_into_copy, write_into_earlier_copy]);
}

fn write_into_node(site: &mut Site) {
    site.stop_with_a_behind();
    let refusal = site.record("a", "x").unwrap_err();
    let a = site.follow_flags(&refusal, "a");
    site.assert_continues(&a, "12");

    let running = site.take_over("b").unwrap_err();
    assert_advises(&running, "are running (`a`); stop all nodes, and repeat this command");
    drop(a);
    let refusal = site.run("cluster leave b", "").unwrap_err();
    site.follow_takeover(&refusal, "b");
    site.assert_writable("b", "12+");

    assert_advises(&site.status().unwrap_err(), "to open it again, start that directory as a node");
    assert_advises(&site.refusal_of("a"), "start that directory as a node, and when it is ready, this one");
    let [_b, a] = ["b", "a"].map(|node| site.join(node));
    assert_eq!(site.ids(&a, 4), "12++");
}

fn write_into_copy(site: &mut Site) {
    site.stop_with_copy();
    let refusal = site.take_over("copy-copy").unwrap_err();
    let restore = quoted(&refusal, "strandline restore").replace("BACKUP", "copy-copy");
    site.must_run(&restore.replace("DIR", "restored"));

    let refusal = site.record("restored", "x").unwrap_err();
    site.follow(&refusal, "strandline restore --separate", "restored --to staging");
    site.assert_writable("staging", "1");
    assert_advises(&site.take_over("staging").unwrap_err(), "pass that of a node, or a restored copy");

    let a = site.join("a");
    let copy = site.follow_flags(&site.record("copy", "x").unwrap_err(), "copy");
    copy.wait_until_ready();
    drop((a, copy));
    site.follow_takeover(&refusal, "restored");
    site.assert_writable("restored", "12");
}

fn write_into_earlier_copy(site: &mut Site) {
    site.stop_with_copy();
    for directory in ["written", "forced", "earlier"] {
        site.run(&format!("restore a --to {directory} --until 1"), "").unwrap();
    }
    let refusal = site.take_over("forced").unwrap_err();
    assert_advises(&refusal, "gives up all events after number 1");
    site.repeat_with_flags(&refusal, "forced");
    site.assert_writable("forced", "1");

    site.follow_takeover(&site.record("written", "x").unwrap_err(), "written");
    site.assert_writable("written", "1");

    let refusal = site.refusal_of("earlier");
    site.follow_takeover(&refusal, "earlier");
    assert_advises(&refusal, "start it first, with a new name");
    site.cluster += "-new";
    let _earlier = site.join("earlier");
    site.follow_copy(&site.refusal_of("a"), "earlier", "a");
    site.assert_continues(&site.join("a"), "1");
}

#[test]
fn of_a_directory_without_a_seat() {
    walk(
        Site::new(need!(Nats)),
        &[
            start_copy,
            start_empty_directory,
            start_copy_on_lost_stream,
            take_over_copy,
            start_beside_full_disk,
        ],
    );
}

fn start_copy(site: &mut Site) {
    site.stop_with_copy();
    let (copy, wait) = site.wait_of("copy", "no running node can admit this directory");
    drop(copy);
    site.follow_takeover(&wait, "copy");
    site.assert_continues(&site.join("copy"), "12");
}

fn start_empty_directory(site: &mut Site) {
    site.publish(&site.join("a"), "1");
    let (empty, wait) = site.wait_of("empty", "no running node can admit this directory");
    drop(empty);
    site.follow_takeover(&wait, "empty");
    site.assert_continues(&site.join("empty"), "1");
}

fn start_copy_on_lost_stream(site: &mut Site) {
    site.stop_with_copy();
    site.delete_stream(&site.cluster);
    let (copy, wait) = site.wait_of("copy", "no node lists this directory");
    drop(copy);
    site.follow_takeover(&wait, "copy");
    let _copy = site.join("copy");

    let refusal = site.refusal_of("a");
    let output = site.shell(&quoted(&refusal, "strandline backup DIR").replace("DIR", "a"));
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    assert_eq!(site.stored_ids("SAVED"), "12");
    assert_advises(&refusal, "give the node a copy of the directory of another node");
    site.move_aside("a");
    site.copy("copy", "a");
    site.assert_continues(&site.join("a"), "1");
}

fn take_over_copy(site: &mut Site) {
    site.stop_with_copy();
    let refusal = site.take_over("copy").unwrap_err();
    assert_advises(&refusal, "including this one, and when they are ready, stop them and repeat");
    site.join_all(["a", "copy"]).iter().for_each(Serving::wait_until_ready);
    site.take_over("copy").unwrap();
    site.assert_writable("copy", "12");
}

fn start_beside_full_disk(site: &mut Site) {
    let prlimit = need!(Prlimit);
    let a = site.join("a");
    site.publish(&a, "1");
    let limit = |bytes| {
        let flags = [format!("--pid={}", a.child.id()), format!("--fsize={bytes}:")];
        assert!(Command::new(&prlimit).args(flags).status().unwrap().success());
    };
    limit("1");
    let (b, wait) = site.wait_of("b", "no running node has stored this one in its roster");
    assert_advises(&wait, "check their logs and their disks");
    limit("unlimited");
    site.assert_continues(&site.listening("b", b).unwrap(), "1");
}

#[test]
fn of_a_lost_stream() {
    walk(Site::new(need!(Nats)), &[take_over_lost_stream, lose_stream_and_directory, lose_beginner]);
}

fn take_over_lost_stream(site: &mut Site) {
    site.stop_with_a_behind();
    site.delete_stream(&site.cluster);
    let refusal = site.take_over("a").unwrap_err();
    assert_advises(&refusal, "start all nodes with their previous flags, so that they begin it again");
    site.join_all(["a", "b"]).iter().for_each(Serving::wait_until_ready);
    site.take_over("a").unwrap();
    site.assert_writable("a", "12");

    site.delete_stream(&site.cluster);
    site.repeat_with_flags(&site.take_over("b").unwrap_err(), "b");
    site.assert_writable("b", "12");
}

fn lose_stream_and_directory(site: &mut Site) {
    let [a, b, c] = ["a", "b", "c"].map(|node| site.join(node));
    site.publish(&a, "1");
    drop(a);
    site.publish(&b, "2");
    drop((b, c));
    site.delete_stream(&site.cluster);

    let b = site.start("b");
    let (a, wait) = site.wait_of("a", "node `b` is furthest");
    drop(a);
    let refusal = site.take_over("a --force").unwrap_err();
    assert_advises(&refusal, "node `b` runs, and has events");
    assert_advises(&refusal, "stop that node, and run this command on its directory");
    assert_advises(&wait, "stop the furthest node");
    let a = site.start_waiting("a", "the missing node `c`");
    drop(b);
    site.follow_takeover(&wait, "b");
    let _b = site.join("b");
    site.assert_continues(&site.listening("a", a).unwrap(), "12");
}

/// The node that begins a stream is lost before it has appended the events that the others lack.
fn lose_beginner(site: &mut Site) {
    site.stop_with_a_behind();
    site.must_run("cp -R a a-before");
    site.delete_stream(&site.cluster);
    site.join_all(["a", "b"]).iter().for_each(Serving::wait_until_ready);
    site.keep_only_first_record();
    site.move_aside("a");
    fs::rename(site.path("a-before"), site.path("a")).unwrap();

    let (a, wait) = site.wait_of("a", "it still lacks numbers up to 2");
    drop(a);
    site.follow_deletion(&wait);
    site.follow_takeover(&wait, "a");
    site.assert_continues(&site.join("a"), "1");
}

#[test]
fn of_a_restored_stream() {
    walk(
        Site::new(need!(Nats)),
        &[restore_stream_and_lose_directory, restore_older_stream, restore_older_stream_with_other_event],
    );
}

fn restore_stream_and_lose_directory(site: &mut Site) {
    let [a, b] = ["a", "b"].map(|node| site.join(node));
    site.publish(&a, "1");
    let backup = site.back_up_stream();
    site.publish(&a, "2");
    drop((a, b));
    site.restore_stream(&backup);

    let (a, wait) = site.wait_of("a", "it is not the stream that this directory has last served");
    assert_advises(&wait, "stop all nodes");
    drop(a);
    site.follow_takeover(&wait, "a");

    let (a, wait) = site.wait_of("a", "a directory that has taken over needs a new one");
    drop(a);
    site.follow_deletion(&wait);
    site.assert_continues(&site.join("a"), "12");
}

fn restore_older_stream(site: &mut Site) {
    site.stop_with_a_behind();
    let backup = site.back_up_stream();
    site.delete_stream(&site.cluster);
    site.publish(&site.join_all(["a", "b"])[0], "3");
    site.restore_stream(&backup);

    let refusal = site.refusal_of("a");
    assert_advises(&refusal, "has followed a newer stream");
    assert_advises(&site.take_over("a --force").unwrap_err(), "has followed a newer stream");
    site.follow_deletion(&refusal);
    site.assert_continues(&site.join_all(["a", "b"])[1], "123");
}

/// The backup has an event that the cluster has given up, and whose number another event has now.
fn restore_older_stream_with_other_event(site: &mut Site) {
    site.stop_with_a_behind();
    let backup = site.back_up_stream();
    site.delete_stream(&site.cluster);
    site.take_over("a --force").unwrap();
    let a = site.join("a");
    site.publish(&a, "3");
    site.move_aside("b");
    site.copy("a", "b");
    let b = site.join("b");
    site.wait_for_roster("a, b");
    drop((a, b));
    site.restore_stream(&backup);

    let refusals = ["a", "b"].map(|node| site.refusal_of(node));
    for refusal in &refusals {
        assert_advises(refusal, "has followed a newer stream");
    }
    site.follow_deletion(&refusals[0]);
    site.assert_continues(&site.join_all(["a", "b"])[1], "13");
}

#[test]
fn of_a_lost_directory() {
    walk(
        Site::new(need!(Nats)),
        &[lose_closer, remove_node, begin_with_empty_directory, begin_with_older_copy, take_over_twice],
    );
}

fn lose_closer(site: &mut Site) {
    site.stop_with_a_behind();
    site.take_over("b").unwrap();
    site.follow_takeover(&site.refusal_of("a"), "a");
    site.assert_continues(&site.join("a"), "12");
}

fn remove_node(site: &mut Site) {
    let [a, b, c] = ["a", "b", "c"].map(|node| site.join(node));
    site.publish(&a, "1");
    drop(c);
    let mut problems = String::new();
    wait_until("the status misses node c", || {
        problems = site.status().err().unwrap_or_default();
        problems.contains("node c is missing")
    });
    drop((a, b));
    site.follow_takeover(&problems, "a");
    let [_a, b] = ["a", "b"].map(|node| site.join(node));
    site.assert_continues(&b, "1");
    site.wait_for_roster("a, b");
}

fn begin_with_empty_directory(site: &mut Site) {
    site.stop_with_a_behind();
    site.delete_stream(&site.cluster);
    let empty = site.join("empty");
    let refusal = site.refusal_of("a");
    assert_advises(&refusal, "move aside the directories that have joined that stream");
    assert_advises(&refusal, "docs/cluster-reference.md#save-the-events-of-a-refused-node");
    drop(empty);
    assert_advises(&site.take_over("a --force").unwrap_err(), "belongs to another cluster");
    site.move_aside("empty");
    site.follow_deletion(&refusal);
    site.assert_continues(&site.join_all(["a", "b"])[0], "12");
}

/// A copy from before the cluster has the same store, but begins another cluster.
fn begin_with_older_copy(site: &mut Site) {
    site.record("a", "1").unwrap();
    site.must_run("cp -r a old");
    let a = site.join("a");
    site.publish(&a, "2");
    site.copy("a", "b");
    let b = site.join("b");
    site.wait_for_roster("a, b");
    drop((a, b));
    site.delete_stream(&site.cluster);

    let old = site.join("old");
    let refusals = ["a", "b"].map(|node| site.refusal_of(node));
    for refusal in &refusals {
        assert_advises(refusal, "belongs to another cluster");
    }
    drop(old);
    site.follow_deletion(&refusals[0]);
    site.assert_continues(&site.join_all(["a", "b"])[1], "12");
}

/// Two directories take over a lost stream, and store different events.
fn take_over_twice(site: &mut Site) {
    let [a, b] = site.join_all(["a", "b"]);
    site.publish(&a, "1");
    site.ids(&b, 1);
    drop((a, b));
    site.delete_stream(&site.cluster);
    for (node, id) in [("a", "x"), ("b", "2")] {
        site.take_over(&format!("{node} --force")).unwrap();
        site.record(node, id).unwrap();
    }
    let b = site.start("b");
    let (a, wait) = site.wait_of("a", "has other events than this one");
    assert_advises(&wait, "keep the node stopped whose events you give up, and restart the others");
    drop((a, b));
    site.assert_continues(&site.join("b"), "12");
}

#[test]
fn of_a_cluster_that_has_begun_without_its_store() {
    walk(
        Site::new(need!(Nats)),
        &[
            begin_with_mistyped_directory,
            begin_with_new_node,
            begin_with_new_node_and_use_it,
            begin_with_new_node_before_trimmed_store,
            return_without_membership,
        ],
    );
}

/// The first node starts with a mistyped directory, and then with the one that has the events.
fn begin_with_mistyped_directory(site: &mut Site) {
    site.record("a", "1").unwrap();
    drop(site.join("typo"));
    assert_store_keeps_its_id(site, None);
}

/// An empty node is ready before the one that has the events starts.
fn begin_with_new_node(site: &mut Site) {
    site.record("a", "1").unwrap();
    let new = site.join("new");
    assert_store_keeps_its_id(site, Some(new));
}

/// Such a node has even stored an event, so that the two directories differ.
fn begin_with_new_node_and_use_it(site: &mut Site) {
    site.record("a", "1").unwrap();
    let new = site.join("new");
    site.publish(&new, "x");
    wait_for_label(site);
    assert_store_keeps_its_id(site, Some(new));
}

/// The store has dropped its first event, so it could not even append it.
fn begin_with_new_node_before_trimmed_store(site: &mut Site) {
    for id in ["1", "2"] {
        site.record("a", id).unwrap();
    }
    EventBus::open(site.path("a")).unwrap().trim_to(Seq::new(2)).unwrap();
    let _new = site.join("new");
    wait_for_label(site);
    assert_advises(
        &site.refusal_of("a"),
        "If a node with an empty directory has begun the stream by mistake",
    );
}

/// Each directory that begins empty has its own first history. Its events still show that it belongs to the cluster.
fn return_without_membership(site: &mut Site) {
    let [a, b] = ["a", "b"].map(|node| site.join(node));
    site.publish(&b, "1");
    wait_for_label(site);
    drop(b);
    fs::remove_file(site.path("b").join("cluster-membership")).unwrap();
    site.record("b", "x").unwrap();
    site.publish(&a, "2");
    let refusal = site.refusal_of("b");
    assert_advises(&refusal, "event 2 in the journal differs");
}

fn wait_for_label(site: &Site) {
    wait_until("the metadata of the stream states the store", || {
        site.stream_info()["config"]["metadata"]["strandline.store"].is_string()
    });
}

fn assert_store_keeps_its_id(site: &Site, empty_node: Option<Serving>) {
    let id = site.store_id("a");
    let refusal = site.refusal_of("a");
    assert_advises(&refusal, &format!("the directory has the store {id}"));
    assert_advises(&refusal, "If a node with an empty directory has begun the stream by mistake");
    drop(empty_node);
    site.follow_deletion(&refusal);
    site.assert_continues(&site.join("a"), "1");
    assert_eq!(site.store_id("a"), id);
}

#[test]
fn of_a_journal_that_does_not_reach_the_stream() {
    walk(Site::new(need!(Nats)), &[fall_behind, drop_own_events]);
}

fn fall_behind(site: &mut Site) {
    let [a, b] = ["a", "b"].map(|node| site.join(node));
    site.publish(&b, "1");
    drop(b);
    site.publish_large(&a, 22);
    site.must_run("cp -R b last");
    site.follow_copy(&site.refusal_of("b"), "a", "b");
    assert_eq!(site.publish(&site.join("b"), "2"), 24);
    drop(a);

    let replaced = site.take_over("last").unwrap_err();
    let refusal = site.take_over(&format!("last {}", quoted(&replaced, "--force"))).unwrap_err();
    assert_advises(&refusal, "Take over with another directory instead");
    site.take_over("a").unwrap();
    site.record("a", "3").unwrap();
    site.follow_deletion(&refusal);
    site.repeat_with_flags(&refusal, "last");
    site.assert_writable("last", "1");
}

fn drop_own_events(site: &mut Site) {
    site.stop_with_a_behind();
    site.take_over("a").unwrap();
    for id in ["3", "4"] {
        site.record("a", id).unwrap();
    }
    EventBus::open(site.path("a")).unwrap().trim_to(Seq::new(4)).unwrap();

    let refusal = site.refusal_of("a");
    site.follow_deletion(&refusal);
    assert_advises(&refusal, "start all nodes, and give those that are refused copies of this directory");
    let b = site.start("b");
    let _a = site.join("a");
    assert!(site.listening("b", b).is_err());
    site.follow_copy(&refusal, "a", "b");
    let b = site.join("b");
    assert_eq!(site.publish(&b, "5"), 5);
    assert_eq!(site.receive(&b, "--after 3 --limit 2"), "45");
}

#[test]
fn of_other_flags_an_erasure_and_lost_servers() {
    walk(Site::new(need!(Nats)), &[rename, erase, lose_servers]);
}

fn rename(site: &mut Site) {
    site.stop_with_a_behind();
    let flags = site.node_flags("a", "NAME").replace("--cluster NAME", "");
    let refusal = site.serve("a", &flags).err().unwrap();
    site.serve("a", &format!("{flags} {}", quoted(&refusal, "--cluster"))).unwrap().wait_until_ready();

    site.cluster += "-new";
    let (a, wait) = site.wait_of("a", "where a missing node may still give out numbers");
    drop(a);
    site.follow_takeover(&wait, "a");
    site.assert_continues(&site.join_all(["a", "b"])[1], "12");
}

fn erase(site: &mut Site) {
    site.stop_with_a_behind();
    let refusal = || site.run("erase a --event 1 --yes", "").unwrap_err();
    site.follow_takeover(&refusal(), "a");
    site.follow_deletion(&refusal());
    site.erase("a", 1);

    let _a = site.join("a");
    site.follow_copy(&site.refusal_of("b"), "a", "b");
    let b = site.join("b");
    assert_eq!(site.receive(&b, "--after 1 --limit 1"), "2");
    assert_eq!(site.publish(&b, "4"), 4);
}

fn lose_servers(site: &mut Site) {
    site.stop_with_a_behind();
    // A program takes over through a cluster that it has connected itself.
    let settings = NatsSettings { monitors: site.servers.monitors(), ..NatsSettings::default() };
    let elsewhere = connect(&site.servers.addresses(), connect_options(), ("elsewhere", "a"), settings);
    let is_forced = true;
    let taken = elsewhere.unwrap().take_over(&Directory::open(site.path("a")).unwrap(), is_forced);
    let other_servers = taken.unwrap_err().to_string();

    (0..3).for_each(|server| site.servers.kill(server));
    site.follow_takeover(&other_servers, "a");
    site.assert_writable("a", "1");

    site.repeat_with_flags(&site.take_over("b").unwrap_err(), "b");
    let refusal = site.run("erase b --event 1 --yes", "").unwrap_err();
    site.follow(&refusal, "strandline cluster leave", "");
    site.erase("b", 1);
    site.assert_writable("b", "2");
}

#[test]
fn of_a_roll_call_with_an_obstacle() {
    walk(Site::new(need!(Nats)), &[miss_the_loss, let_further_node_begin]);
}

/// The test repeats the last report of a node, as if that node still served the deleted stream.
fn miss_the_loss(site: &mut Site) {
    let [a, b] = site.join_all(["a", "b"]);
    site.publish(&b, "1");
    site.ids(&a, 1);
    drop(b);
    let subject = format!("{}.nodes", site.cluster);
    let report = site.with_client(async |client| {
        let mut reports = client.subscribe(subject.clone()).await.unwrap();
        reports.next().await.unwrap().payload
    });
    drop(a);
    site.delete_stream(&site.cluster);

    let b = site.start("b");
    wait_until("node b is told to wait for node a", || {
        site.with_client(async |client| {
            client.publish(subject.clone(), report.clone()).await.unwrap();
            client.flush().await.unwrap();
        });
        site.log("b").contains("node `a` has not noticed that yet; wait, or restart it")
    });
    let _a = site.join("a");
    site.assert_continues(&site.listening("b", b).unwrap(), "1");
}

fn let_further_node_begin(site: &mut Site) {
    site.stop_with_a_behind();
    site.copy("b", "copy");
    site.delete_stream(&site.cluster);
    site.take_over("a --force").unwrap();

    let copy = site.start_waiting("copy", "no node lists this directory");
    let (a, wait) = site.wait_of("a", "node `copy` must begin it");
    assert_advises(&wait, "If it waits too, stop all nodes, and take over with its directory");
    drop((a, copy));
    site.repeat_with_flags(&site.take_over("copy").unwrap_err(), "copy");
    let _copy = site.join("copy");
    site.follow_copy(&site.refusal_of("a"), "copy", "a");
    site.assert_continues(&site.join("a"), "12");
}

#[test]
fn of_a_write_that_has_failed() {
    walk(Site::new(need!(Nats)), &[refuse_closing_record, corrupt_membership]);
}

fn refuse_closing_record(site: &mut Site) {
    site.stop_with_a_behind();
    let config = site.stream_info()["config"].take();
    let mut refusing = config.clone();
    refusing["max_msg_size"] = 1.into();
    site.ask_stream("UPDATE", &refusing);

    let refusal = site.take_over("a").unwrap_err();
    assert_advises(&refusal, "check that all nodes are stopped, and repeat this command");
    assert_refused(site.record("a", "x"), "belongs to a node");
    site.ask_stream("UPDATE", &config);
    site.take_over("a").unwrap();
    site.assert_writable("a", "12");
}

fn corrupt_membership(site: &mut Site) {
    site.stop_with_a_behind();
    let file = |node: &str| site.path(node).join("cluster-membership");
    fs::write(file("a"), "garbage").unwrap();
    assert_refused(site.record("a", "x"), "the file is corrupt");
    assert_refused(site.take_over("a --force"), "the file is corrupt");
    let b = site.join("b");
    site.follow_copy(&site.refusal_of("a"), "b", "a");
    site.assert_continues(&site.join("a"), "12");

    drop(b);
    site.delete_stream(&site.cluster);
    fs::write(file("a"), "garbage").unwrap();
    assert_advises(&site.refusal_of("a"), "If no other node or stream is left, delete the file instead");
    fs::remove_file(file("a")).unwrap();
    site.assert_writable("a", "12+");
}
