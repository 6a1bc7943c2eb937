use std::io::{BufRead, BufReader, Read};
use std::process::Stdio;
use std::thread;

use serde_json::Value;
use strandline::{Config, RecordJournal};
use strandline_core::Seq;

use crate::program::{Place, Running, program};

fn sequence(line: &str) -> u64 {
    serde_json::from_str::<Value>(line).unwrap()["sequence"].as_u64().unwrap()
}

#[test]
fn readers_work_while_a_writer_has_the_journal_open() {
    let place = Place::new();
    let mut writer =
        Running::start(program("record").arg(&place.journal).args(["--ack", "--segment-size", "64KiB"]));
    writer.write("1\n");
    assert_eq!(writer.line(), "1", "the number is printed while the input stays open");

    place.feed("record", &[], b"2\n").fails(2, &["already open for writing"]);
    let mut tail = Running::start(program("tail").arg(&place.journal).args(["-f", "-n", "5"]));
    assert_eq!(sequence(&tail.line()), 1);
    // These events fill more than a segment, so the follower has to continue in the next one.
    for seq in 2..=300u64 {
        writer.write(&format!("\"{}\"\n", "x".repeat(400)));
        assert_eq!(writer.line(), seq.to_string());
        if seq % 100 == 0 {
            let cat = place.run("cat", &[]);
            assert_eq!((cat.code, cat.lines().len() as u64), (0, seq), "{}", cat.err);
            assert_eq!(place.run("verify", &[]).code, 0);
            assert_eq!(place.run("stat", &[]).code, 0);
        }
    }
    for seq in 2..=300 {
        assert_eq!(sequence(&tail.line()), seq);
    }
    writer.write("{\"last\":true}\n");
    assert_eq!(writer.line(), "301");
    assert_eq!(sequence(&tail.line()), 301, "an idle writer writes a mark that proves the last event");
    let (code, lines, err) = writer.finish();
    assert_eq!((code, lines, &*err), (0, vec!["{\"first\":1,\"last\":301,\"count\":301}".to_string()], ""));

    // The next writer continues in the same files.
    place.record("302\n");
    assert_eq!(sequence(&tail.line()), 302);
    drop(tail.take_stdin());
}

#[test]
fn a_second_writer_can_wait_for_the_first() {
    let place = Place::new();
    let mut first = Running::start(program("record").arg(&place.journal).arg("--ack"));
    first.write("1\n");
    assert_eq!(first.line(), "1");
    let waiting = ["record", "import"].map(|command| {
        let mut writer = Running::start(program(command).arg(&place.journal).args(["--wait", "1h"]));
        writer.write("2\n");
        drop(writer.take_stdin());
        place.feed(command, &[], b"0\n").fails(2, &["forked", "--wait 10s"]);
        place.feed(command, &["--wait", "50ms"], b"0\n").fails(2, &["a longer --wait"]);
        writer
    });
    assert_eq!(first.finish().0, 0);
    assert_eq!(waiting.map(|writer| writer.finish().0), [0, 0]);
    assert_eq!(place.run("cat", &[]).succeeds().lines().len(), 3);
}

#[test]
fn cat_and_export_can_leave_out_events_that_are_not_durable() {
    let place = Place::new();
    place.record("1\n");
    let config = Config { sync: strandline::SyncPolicy::Never, preallocate_bytes: 0, ..Config::default() };
    let directory = strandline::Directory::open(&place.journal).unwrap();
    let (journal, _) = strandline::EventJournal::open_with(&directory, "event-journal", config).unwrap();
    journal.append(strandline::EventDraft::new("t", "/s", b"2")).unwrap();
    let count = |flags| ["cat", "export"].map(|command| place.run(command, flags).lines().len());
    assert_eq!((count(&[][..]), count(&["--durable"])), ([2, 2], [1, 1]));
    journal.close().unwrap();
    assert_eq!(count(&["--durable"]), [2, 2]);
}

#[test]
fn a_follower_reports_that_printed_events_were_truncated() {
    let place = Place::new();
    place.record("1\n");
    let earlier = std::fs::metadata(place.segment()).unwrap().len();
    place.record("2\n");
    let tail = Running::start(program("tail").arg(place.segment()).arg("-f"));
    assert_eq!([sequence(&tail.line()), sequence(&tail.line())], [1, 2]);
    std::fs::File::options().write(true).open(place.segment()).unwrap().set_len(earlier).unwrap();
    let (code, _, err) = tail.finish();
    assert!(code == 1 && err.contains("now ends before record 2"), "{err}");
}

#[test]
fn a_follower_prints_only_matching_events() {
    let place = Place::new();
    place.feed("record", &["--source", "/a"], b"1\n2\n").succeeds();
    let tail = Running::start(program("tail").arg(&place.journal).args(["-f", "-n", "1", "--source", "/a"]));
    assert_eq!(sequence(&tail.line()), 2);
    place.feed("record", &["--source", "/b"], b"3\n").succeeds();
    place.feed("record", &["--source", "/a"], b"4\n").succeeds();
    assert_eq!(sequence(&tail.line()), 4);
}

#[test]
fn a_follower_continues_after_a_writer_renamed_the_only_file() {
    let place = Place::new();
    place.record("1\n2\n");
    std::fs::rename(place.segment(), place.path("event-journal.bin")).unwrap();
    let tail = Running::start(program("tail").arg(&place.journal).args(["-f", "-n", "1"]));
    assert_eq!(sequence(&tail.line()), 2);
    place.record("3\n");
    assert!(!place.path("event-journal.bin").exists(), "the file now has a number in its name");
    assert_eq!(sequence(&tail.line()), 3);
}

#[test]
fn a_follower_continues_after_records_that_were_removed() {
    let place = Place::new();
    let directory = strandline::Directory::open(&place.journal).unwrap();
    let config = Config { segment_bytes: 4_096, ..Config::default() };
    let (journal, _) = RecordJournal::open_with(&directory, "input", config).unwrap();
    journal.append(b"first").unwrap();
    journal.flush().unwrap();
    let tail = Running::start(program("tail").arg(&place.journal).args(["-f", "-o", "hex"]));
    assert_eq!(tail.line(), "0 6669727374");
    // Retention removes records before the follower reads them. The follower continues in order after each
    // gap.
    for _ in 0..200 {
        journal.append(&[b'x'; 1_000]).unwrap();
        journal.trim_to(journal.durable_end()).unwrap();
    }
    assert_eq!(journal.append(b"last").unwrap(), Seq::new(201));
    let mut previous = 0;
    loop {
        let line = tail.line();
        let (seq, payload) = line.split_once(' ').unwrap();
        let seq: u64 = seq.parse().unwrap();
        assert!(seq > previous, "{seq} after {previous}");
        previous = seq;
        if payload == "6c617374" {
            break;
        }
    }
    assert_eq!(previous, 201);
    journal.close().unwrap();
}

#[test]
fn readers_report_records_that_retention_removes_before_they_are_read() {
    for flags in [&["cat"][..], &["tail", "-n", "20000"], &["replay", "--after", "0", "--limit", "20000"]] {
        let place = Place::new();
        let lines: String = (0..20_000).map(|n| format!("\"{n:0100}\"\n")).collect();
        place.feed("record", &["--segment-size", "256KiB"], lines.as_bytes()).succeeds();
        let mut command = program(flags[0]);
        command.arg(&place.journal).args(&flags[1..]).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut out = BufReader::new(child.stdout.take().unwrap());
        let mut line = String::new();
        // The command has started. It cannot finish yet, because the rest of its output does not fit into the
        // pipe.
        out.read_line(&mut line).unwrap();
        let mut segments: Vec<_> = place.files().into_keys().filter(|name| name.ends_with(".seg")).collect();
        segments.pop();
        assert!(segments.len() > 5, "{segments:?}");
        let journal = strandline::EventJournal::open(&place.journal).unwrap();
        journal.trim_to(journal.view().segments().last().unwrap().first()).unwrap();
        journal.close().unwrap();
        let rest = out.lines().map(|line| sequence(&line.unwrap()));
        let printed: Vec<_> = std::iter::once(sequence(&line)).chain(rest).collect();
        let mut err = String::new();
        child.stderr.take().unwrap().read_to_string(&mut err).unwrap();
        // The command may read on while the files are removed, so it can report several ranges of removed
        // records.
        let removed = err.lines().flat_map(|line| {
            assert!(line.ends_with(" were removed before they were read"), "{line}");
            let mut numbers = line.split(' ').filter_map(|word| word.parse::<u64>().ok());
            numbers.next().unwrap()..=numbers.next().unwrap()
        });
        let mut all: Vec<_> = printed.iter().copied().chain(removed).collect();
        all.sort_unstable();
        assert!(!err.is_empty() && all.into_iter().eq(1..=20_000), "{flags:?}: {err}");
        assert_eq!((printed.last(), child.wait().unwrap().code()), (Some(&20_000), Some(1)), "{flags:?}");
    }
}

#[test]
fn a_closed_output_pipe_is_not_an_error() {
    let place = Place::new();
    let lines: String = (0..20_000).map(|n| format!("\"{n:0100}\"\n")).collect();
    place.record(&lines);
    for flags in [&["cat"][..], &["tail", "-n", "20000"], &["tail", "-f", "-n", "20000"]] {
        let mut command = program(flags[0]);
        command.arg(&place.journal).args(&flags[1..]).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut out = BufReader::new(child.stdout.take().unwrap());
        let mut line = String::new();
        out.read_line(&mut line).unwrap();
        assert_eq!(sequence(&line), 1);
        drop(out);
        let mut err = String::new();
        child.stderr.take().unwrap().read_to_string(&mut err).unwrap();
        assert_eq!((child.wait().unwrap().code(), &*err), (Some(0), ""), "{flags:?}");
    }
}

#[test]
fn record_continues_after_its_output_pipe_is_closed() {
    let place = Place::new();
    let mut command = program("record");
    command
        .arg(&place.journal)
        .arg("--ack")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    drop(child.stdout.take());
    let mut stdin = child.stdin.take().unwrap();
    let feeder = thread::spawn(move || {
        use std::io::Write;
        for n in 0..5_000 {
            writeln!(stdin, "{n}").unwrap();
        }
    });
    let output = child.wait_with_output().unwrap();
    feeder.join().unwrap();
    assert_eq!((output.status.code(), output.stderr.len()), (Some(0), 0));
    assert_eq!(place.run("cat", &[]).succeeds().lines().len(), 5_000);
}

#[test]
#[cfg_attr(windows, ignore = "an open directory cannot be deleted")]
#[cfg_attr(target_os = "macos", ignore = "APFS does not show that an open directory was deleted")]
fn a_follower_of_a_deleted_directory_reports_the_deletion() {
    let place = Place::new();
    place.record("1\n");
    let tail = Running::start(program("tail").arg(&place.journal).arg("-f"));
    assert_eq!(sequence(&tail.line()), 1);
    // The follower must not see the empty directory that exists for a moment.
    tail.suspend();
    std::fs::remove_dir_all(&place.journal).unwrap();
    assert!(strandline_testkit::signal("-CONT", tail.id()));
    let (code, _, err) = tail.finish();
    assert!(code > 0 && err.contains("deleted") && !err.contains("permissions"), "{err}");
}
