//! Three NATS servers, and the directories and processes of the nodes that use them.

use std::fs::File;
use std::path::PathBuf;

use strandline::Engine;
use strandline_cluster::core::Condition;

use super::*;

/// Three servers, and a directory with the buses of the nodes.
pub(super) struct Site {
    pub(super) servers: Servers,
    pub(super) root: TempDir,
    /// The name of the cluster of the buses.
    pub(super) cluster: String,
}

/// A process of `serve`, which is killed when it is dropped.
pub(super) struct Serving {
    pub(super) child: Child,
    pub(super) url: String,
}

impl Drop for Serving {
    fn drop(&mut self) {
        let _ = (self.child.kill(), self.child.wait());
    }
}

impl Serving {
    pub(super) fn request(&self, line: &str, accept: &str, body: &str) -> String {
        self.send(line, "application/cloudevents+json", accept, body)
    }

    /// Returns the answer from its status on.
    pub(super) fn send(&self, line: &str, media_type: &str, accept: &str, body: &str) -> String {
        let mut stream = TcpStream::connect(&self.url["http://".len()..]).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let head = format!("Host: localhost\r\nConnection: close\r\nContent-Type: {media_type}");
        write!(
            stream,
            "{line} HTTP/1.1\r\n{head}\r\nAccept: {accept}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
        .unwrap();
        std::io::read_to_string(stream).unwrap().split_off("HTTP/1.1 ".len())
    }

    pub(super) fn get(&self, path: &str) -> String {
        self.request(&format!("GET {path}"), "application/cloudevents-batch+json", "")
    }

    #[track_caller]
    pub(super) fn wait_until_ready(&self) {
        wait_until("the node is ready", || self.get("/readyz").starts_with("200"));
    }

    /// Stops the node as its service does.
    pub(super) fn terminate(mut self) {
        assert!(strandline_testkit::signal("-TERM", self.child.id()));
        wait_until("the node ends", || self.child.try_wait().unwrap().is_some());
    }
}

impl Site {
    pub(super) fn new(program: PathBuf) -> Self {
        Self::on(Servers::start(program, "always"))
    }

    pub(super) fn on(servers: Servers) -> Self {
        Self { servers, root: TempDir::new().unwrap(), cluster: "bus".into() }
    }

    /// Continues with another cluster and no directories, on the same servers.
    pub(super) fn begin_cluster(&mut self, name: &str) {
        self.root = TempDir::new().unwrap();
        self.cluster = name.into();
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = strandline(&line.split_whitespace().collect::<Vec<_>>());
        command.current_dir(&self.root).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Returns the output, or the messages after a failure.
    pub(super) fn run(&self, line: &str, input: &str) -> Result<String, String> {
        let mut child = self.command(line).spawn().unwrap();
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        let Output { status, stdout, stderr } = child.wait_with_output().unwrap();
        if status.success() {
            Ok(String::from_utf8(stdout).unwrap())
        } else {
            Err(String::from_utf8(stderr).unwrap())
        }
    }

    pub(super) fn shell(&self, script: &str) -> Output {
        let programs = Path::new(env!("CARGO_BIN_EXE_strandline")).parent().unwrap();
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
        let mut command = Command::new("sh");
        command.args(["-c", script]).env("PATH", path).env("no_proxy", "*");
        command.current_dir(&self.root).output().unwrap()
    }

    pub(super) fn log(&self, node: &str) -> String {
        fs::read_to_string(self.path(&format!("{node}.log"))).unwrap()
    }

    #[track_caller]
    pub(super) fn serve(&self, node: &str, flags: &str) -> Result<Serving, String> {
        self.serve_at("127.0.0.1:0", node, flags)
    }

    /// Starts a server without waiting for its URL.
    pub(super) fn spawn(&self, address: &str, node: &str, flags: &str) -> Serving {
        let file = |extension| File::create(self.path(&format!("{node}.{extension}"))).unwrap();
        let mut command = self.command(&format!("serve {node} --listen {address} {flags}"));
        let child = command.stdout(file("out")).stderr(file("log")).spawn().unwrap();
        Serving { child, url: String::new() }
    }

    #[track_caller]
    pub(super) fn serve_at(&self, address: &str, node: &str, flags: &str) -> Result<Serving, String> {
        self.listening(node, self.spawn(address, node, flags))
    }

    /// Waits until a server has its URL, or has ended.
    #[track_caller]
    pub(super) fn listening(&self, node: &str, mut serving: Serving) -> Result<Serving, String> {
        let output = || fs::read_to_string(self.path(&format!("{node}.out"))).unwrap();
        wait_until(&format!("`{node}` listens or ends"), || {
            output().contains('\n') || serving.child.try_wait().unwrap().is_some()
        });
        serving.url = output().lines().next().ok_or_else(|| self.log(node))?.replace("listening on ", "");
        Ok(serving)
    }

    #[track_caller]
    pub(super) fn try_join(&self, node: &str, cluster: &str) -> Result<Serving, String> {
        self.serve(node, &self.node_flags(node, cluster))
    }

    pub(super) fn node_flags(&self, node: &str, cluster: &str) -> String {
        let servers = self.servers.addresses();
        let monitors = self.servers.monitors().join(",");
        format!(
            "--servers {servers} --monitors {monitors} --node {node} --cluster {cluster} --stream-size 16MiB"
        )
    }

    /// Starts a node without waiting for it.
    pub(super) fn start(&self, node: &str) -> Serving {
        self.spawn("127.0.0.1:0", node, &self.node_flags(node, &self.cluster))
    }

    /// Starts a node, and waits until it is ready.
    #[track_caller]
    pub(super) fn join(&self, node: &str) -> Serving {
        let joined = self.try_join(node, &self.cluster).unwrap();
        joined.wait_until_ready();
        joined
    }

    /// Starts all nodes at once, and waits until they listen.
    pub(super) fn join_all<const N: usize>(&self, nodes: [&str; N]) -> [Serving; N] {
        let starting = nodes.map(|node| (node, self.start(node)));
        starting.map(|(node, starting)| self.listening(node, starting).unwrap())
    }

    /// Starts a node that must be refused, and returns the refusal.
    #[track_caller]
    pub(super) fn refusal_of(&self, node: &str) -> String {
        self.try_join(node, &self.cluster).err().expect("a refusal")
    }

    /// Starts a node, and waits until it logs this reason to wait.
    #[track_caller]
    pub(super) fn start_waiting(&self, node: &str, reason: &str) -> Serving {
        let mut waiting = self.start(node);
        self.wait_for_reason(node, &mut waiting, reason);
        waiting
    }

    /// Waits until a running node logs this reason, and returns that line.
    #[track_caller]
    pub(super) fn wait_for_reason(&self, node: &str, running: &mut Serving, reason: &str) -> String {
        wait_until(&format!("`{node}` logs: {reason}"), || {
            assert!(running.child.try_wait().unwrap().is_none(), "`{node}` has ended");
            let log = self.log(node);
            log.contains(reason) && log.ends_with('\n')
        });
        self.log(node).lines().rfind(|line| line.contains(reason)).unwrap().into()
    }

    pub(super) fn take_over(&self, directory_and_flags: &str) -> Result<String, String> {
        self.run(&format!("cluster takeover {directory_and_flags}"), "")
    }

    pub(super) fn status(&self) -> Result<String, String> {
        self.run(&format!("cluster status {} --servers {}", self.cluster, self.servers.addresses()), "")
    }

    #[track_caller]
    pub(super) fn wait_for_roster(&self, nodes: &str) {
        let line = format!("roster: {nodes}; protected\n");
        wait_until("the status shows the roster", || self.status().is_ok_and(|shown| shown.contains(&line)));
    }

    #[track_caller]
    pub(super) fn publish(&self, node: &Serving, id: &str) -> Value {
        let answer = self.run(&format!("pub {}", node.url), &(event(id) + "\n")).unwrap();
        answer.parse::<Value>().unwrap()["last"].take()
    }

    /// Stores an event in a directory, without a server.
    pub(super) fn record(&self, directory: &str, id: &str) -> Result<String, String> {
        self.run(&format!("record {directory}"), &(event(id) + "\n"))
    }

    /// Returns the ids of the events that `sub` receives.
    pub(super) fn receive(&self, node: &Serving, flags: &str) -> String {
        let lines = self.run(&format!("sub {} {flags}", node.url), "").unwrap();
        lines
            .lines()
            .map(|line| line.parse::<Value>().unwrap()["event"]["id"].as_str().unwrap().to_owned())
            .collect()
    }

    /// Waits until a node has this many events, and returns their ids.
    pub(super) fn ids(&self, node: &Serving, count: usize) -> String {
        self.receive(node, &format!("--after 0 --limit {count}"))
    }

    /// Returns the ids of the events in a directory.
    pub(super) fn stored_ids(&self, directory: &str) -> String {
        let lines = self.run(&format!("export {directory}"), "").unwrap();
        let events = lines.lines().map(|line| line.parse::<Value>().unwrap());
        events.filter_map(|event| event["data"]["id"].as_str().map(str::to_owned)).collect()
    }

    pub(super) fn store_id(&self, directory: &str) -> String {
        let report: Value = self.run(&format!("stat {directory} --json"), "").unwrap().parse().unwrap();
        report["journals"][0]["store_id"].as_str().unwrap().into()
    }

    /// Stops the nodes `a` and `b`, which have the events up to 1 and 2.
    pub(super) fn stop_with_a_behind(&self) {
        let [a, b] = ["a", "b"].map(|node| self.join(node));
        self.publish(&a, "1");
        a.terminate();
        self.publish(&b, "2");
        b.terminate();
    }

    /// Erases an event. Some servers show a deleted stream a little longer.
    #[track_caller]
    pub(super) fn erase(&self, directory: &str, number: u64) {
        let line = format!("erase {directory} --event {number} --yes");
        wait_until("the event is erased", || match self.run(&line, "") {
            Err(why) if why.contains("would keep the payloads") => false,
            erased => !erased.unwrap().is_empty(),
        });
    }

    /// Opens the session of a node without the cluster.
    pub(super) fn session_alone(&self, node: &str) -> Result<ReplicatedSession<Echo>, ClusterOpenError> {
        let directory = Directory::open(self.path(node)).unwrap();
        Cluster::alone().unwrap().session(&directory, b"", SessionSettings::default())
    }

    pub(super) fn join_session(&self, node: &str) -> Result<ReplicatedSession<Echo>, ClusterOpenError> {
        self.join_engine(node)
    }

    /// Opens the session of a node in the cluster `echo`, and waits until it is ready.
    pub(super) fn join_engine<E: Engine + Send + 'static>(
        &self,
        node: &str,
    ) -> Result<ReplicatedSession<E>, ClusterOpenError> {
        let directory = Directory::open(self.path(node)).unwrap();
        let settings = NatsSettings { monitors: self.servers.monitors(), ..NatsSettings::default() };
        let cluster = connect(&self.servers.addresses(), connect_options(), ("echo", node), settings);
        let session = cluster.unwrap().session(&directory, b"", SessionSettings::default())?;
        wait_until("the session is ready", || session.health().condition == Condition::Ready);
        Ok(session)
    }

    /// Returns the exit code of a backup that was made, which warns if the code is not 0.
    #[track_caller]
    pub(super) fn back_up(&self, from: &str, to: &str) -> i32 {
        let output = self.command(&format!("backup {from} --to {to}")).output().unwrap();
        let code = output.status.code().unwrap();
        let has_warned = String::from_utf8_lossy(&output.stderr).contains("no ready node runs");
        assert_eq!(code, if has_warned { 3 } else { 0 }, "{output:?}");
        code
    }

    #[track_caller]
    pub(super) fn copy(&self, from: &str, to: &str) {
        self.back_up(from, &format!("{to}-copy"));
        self.run(&format!("restore {to}-copy --to {to}"), "").unwrap();
    }

    pub(super) fn move_aside(&self, directory: &str) {
        fs::rename(self.path(directory), self.path(&format!("{directory}-aside"))).unwrap();
    }
}

impl Drop for Site {
    /// Shows the logs of the nodes after a failure.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        let paths = fs::read_dir(&self.root).into_iter().flatten().flatten().map(|entry| entry.path());
        for path in paths.filter(|path| path.extension().is_some_and(|extension| extension == "log")) {
            eprintln!("{}:\n{}", path.display(), fs::read_to_string(&path).unwrap_or_default());
        }
    }
}
