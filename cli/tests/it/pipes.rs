//! Slow input is stored when it pauses, and SIGTERM ends commands without a loss of what they have read.

use std::process::{Command, ExitStatus, Stdio};

use strandline_testkit::wait_until;

use crate::http::serve;
use crate::program::{Place, Running, feed, program};

#[cfg(unix)]
fn is_terminated(status: ExitStatus) -> bool {
    std::os::unix::process::ExitStatusExt::signal(&status) == Some(signal_hook::consts::SIGTERM)
}

#[cfg(windows)]
fn is_terminated(status: ExitStatus) -> bool {
    status.code() == Some(windows_sys::Win32::Foundation::STATUS_CONTROL_C_EXIT)
}

/// Waits until a journal has this number of events.
fn wait_for(place: &Place, count: usize) {
    wait_until(&format!("the journal has {count} events"), || place.run("cat", &[]).lines().len() == count);
}

#[test]
fn import_stores_what_it_has_when_the_input_pauses() {
    for parts in [["1\n2\n3", "\n"], ["[\n1,\n{\n\"a\":2},\n{", "\"a\":3}"]] {
        let place = Place::new();
        let mut import = Running::start(program("import").arg(&place.journal));
        import.write(parts[0]);
        wait_for(&place, 2);
        import.write(parts[1]);
        wait_for(&place, 3);
    }
}

#[test]
#[cfg_attr(windows, ignore = "a test cannot send Ctrl-C to one process")]
fn a_signal_stores_the_whole_lines_and_names_the_first_other_one() {
    for command in ["record", "import", "pub"] {
        let place = Place::new();
        let server = (command == "pub").then(|| serve(&place, "127.0.0.1:0", &[]));
        let target =
            server.as_ref().map_or(place.journal.display().to_string(), |(_, address)| address.clone());
        let mut running = Running::start(program(command).arg(target).args(server.as_ref().map(|_| "--ack")));
        let late = if command == "pub" {
            // `pub` waits only briefly for an answer after a signal, so it must have all answers.
            running.write("1\n2\n");
            assert_eq!([running.line(), running.line()], ["1", "2"]);
            "34"
        } else {
            running.write("1\n");
            wait_for(&place, 1);
            "2\n34"
        };
        // The signal overtakes this text, which ends in the middle of a number.
        running.suspend();
        running.write(late);
        assert!(["-TERM", "-CONT"].iter().all(|signal| strandline_testkit::signal(signal, running.id())));
        // The reading thread could see the end of the input before another one handles the signal.
        let _open = running.take_stdin();
        let (status, _, err) = running.wait();
        assert!(is_terminated(status), "{command}: {status}: {err}");
        assert!(err.contains("line 3 is the first") && err.contains("`--from-line 3`"), "{command}: {err}");
        assert_eq!(place.run("cat", &[]).lines().len(), 2, "{command}");
    }
}

#[test]
#[cfg_attr(windows, ignore = "a test cannot send Ctrl-C to one process")]
fn a_signal_ends_a_command_that_waits_for_a_lock_or_for_its_reader() {
    let place = Place::new();
    let mut stuck = program("record");
    let (unread, out) = std::io::pipe().unwrap();
    // The pipe is full before the first number.
    let mut filler = out.try_clone().unwrap();
    std::thread::spawn(move || std::io::Write::write_all(&mut filler, &vec![b'\n'; 1 << 22]));
    stuck.arg(&place.journal).arg("--ack").stdout(out);
    let mut stuck = Running::start_with_stderr(&mut stuck, Stdio::null());
    stuck.write("1\n");
    wait_for(&place, 1);
    let mut waiting = Running::start(program("import").arg(&place.journal).args(["--wait", "1h"]));
    // A write of more than the pipe holds returns only after the command has begun to read.
    waiting.write(&format!("{}1\n", "\n".repeat(1 << 18)));
    for running in [waiting, stuck] {
        assert!(strandline_testkit::signal("-TERM", running.id()));
        assert!(is_terminated(running.wait().0));
    }
    drop(unread);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the namespaces and /proc of Linux")]
fn a_signal_ends_the_first_process_of_a_container() {
    let contained = || {
        let mut unshare = Command::new("unshare");
        unshare.args(["--map-root-user", "--pid", "--kill-child"]);
        unshare
    };
    if !contained().arg("true").status().is_ok_and(|status| status.success()) {
        return strandline_testkit::skip("`unshare` cannot create a namespace of processes");
    }
    let (place, other, third) = (Place::new(), Place::new(), Place::new());
    let (_server, address) = serve(&place, "127.0.0.1:0", &[]);
    let [bus, journal, new_bus] = [&place, &other, &third].map(|place| place.journal.to_str().unwrap());
    for (arguments, code) in [
        (["pub", &address, "--ack"].as_slice(), 143),
        (&["record", journal, "--ack"], 143),
        (&["sub", &address, "--after", "0"], 143),
        (&["tail", bus, "--follow"], 143),
        (&["serve", new_bus, "--listen", "127.0.0.1:0"], 0),
    ] {
        let mut running = Running::start(contained().arg(env!("CARGO_BIN_EXE_strandline")).args(arguments));
        running.write("1\n");
        running.line();
        let children = format!("/proc/{0}/task/{0}/children", running.id());
        let first = std::fs::read_to_string(children).unwrap().trim().parse().unwrap();
        assert!(strandline_testkit::signal("-TERM", first));
        assert_eq!(running.wait().0.code(), Some(code), "{arguments:?}");
    }
}

/// Starts the program after `env` has set the effect of signals with this flag.
fn start_with_signals(flag: &str, arguments: &[&str]) -> Running {
    Running::start(Command::new("env").args([flag, env!("CARGO_BIN_EXE_strandline")]).args(arguments))
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc of Linux")]
fn a_hangup_closes_a_server_cleanly() {
    let place = Place::new();
    let arguments = ["serve", place.journal.to_str().unwrap(), "--listen", "127.0.0.1:0"];
    let server = start_with_signals("--default-signal=HUP", &arguments);
    server.line();
    assert!(strandline_testkit::signal("-HUP", server.id()));
    assert_eq!(server.finish().0, 0);
    assert!(!place.path("server.json").exists());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc of Linux")]
fn nohup_protects_every_command_and_a_script_can_still_interrupt_a_server() {
    let place = Place::new();
    let start = |arguments: &[&str]| start_with_signals("--ignore-signal=HUP,INT", arguments);
    let server =
        start(&["serve", place.journal.to_str().unwrap(), "--listen", "127.0.0.1:0", "--replay-limit", "1"]);
    let address = server.line().replace("listening on ", "");
    feed(program("pub").arg(&address), b"1\n2\n").succeeds();
    let (subscriber, mut publisher) = (start(&["sub", &address, "--after", "0"]), start(&["pub", &address]));
    assert!(subscriber.line().contains("\"gap\""));
    for sequence in 3..=4 {
        publisher.write("0\n");
        assert!(subscriber.line().contains(&format!("\"sequence\":{sequence}")));
        for running in [&server, &subscriber, &publisher] {
            assert!(strandline_testkit::signal("-HUP", running.id()));
        }
        assert!(strandline_testkit::signal("-INT", subscriber.id()));
    }
    assert_eq!(publisher.finish().0, 0);
    assert!(strandline_testkit::signal("-INT", server.id()));
    assert_eq!(server.finish().0, 0);
}
