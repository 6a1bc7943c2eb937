//! `record`, `import` and `pub` read the same events from files of any common form, and refuse other forms.

use std::fs;
use std::io::Write as _;
use std::process::Command;

use serde_json::Value;

use crate::http::serve;
use crate::program::{Place, Ran, feed, program, webhooks};

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn payloads(place: &Place) -> String {
    place.run("cat", &["-o", "payload"]).succeeds().text().into()
}

/// Runs a command that stores events, with a server if it needs one. Returns its result and the payloads.
fn store(command: &str, flags: &[&str], input: &[u8]) -> (Ran, String) {
    let place = Place::new();
    let ran = match command {
        "pub" => {
            let (server, address) = serve(&place, "127.0.0.1:0", &[]);
            let ran = feed(program("pub").arg(address).args(flags), input);
            server.stop();
            ran
        }
        _ => place.feed(command, flags, input),
    };
    (ran, place.run("cat", &["-o", "payload"]).text().into())
}

#[test]
fn webhooks_in_each_form_give_the_same_events_through_each_command() {
    let events: Vec<Value> = webhooks().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let each = |write: fn(&Value) -> String| events.iter().map(write).collect::<Vec<_>>();
    let lines = each(|event| format!("{event}\n")).concat();
    let array = Value::Array(events.clone());
    let forms: [(&str, Vec<u8>, &[&str]); 7] = [
        ("mark", format!("\u{feff}{lines}").into(), &[]),
        ("UTF-16", utf16(&lines), &[]),
        ("gzip", gzip(lines.as_bytes()), &[]),
        ("indented", each(|event| format!("{event:#}\n")).concat().into(), &[]),
        ("array", format!("[\n{}\n]", each(Value::to_string).join(",\n")).into(), &[]),
        ("all at once", gzip(&utf16(&format!("{array:#}"))), &[]),
        ("array on one line", array.to_string().into(), &["--split-arrays"]),
    ];
    for command in ["record", "import", "pub"] {
        for (form, input, flags) in &forms {
            let (ran, stored) = store(command, flags, input);
            assert_eq!(ran.succeeds().json()[0]["count"], events.len(), "{command}, {form}");
            assert!(stored == lines, "{command}, {form}");
        }
    }
}

#[test]
fn an_array_on_one_line_is_one_event_with_a_hint() {
    for command in ["record", "import", "pub"] {
        for (input, hints) in
            [("[{\"a\":1},{\"a\":2}]\n[{\"a\":3}]\n", 1), ("[1,2]\n", 1), ("[1,2]\n[3]\n", 0)]
        {
            let (ran, stored) = store(command, &[], input.as_bytes());
            assert_eq!((ran.code, stored.lines().count()), (0, input.lines().count()), "{ran:?}");
            assert_eq!(ran.err.matches("--split-arrays").count(), hints, "{ran:?}");
        }
    }
}

#[test]
fn binary_data_is_refused_as_a_whole() {
    // In UTF-16LE, the last two characters of the string contain the bytes of the line `0`.
    let text = "\r\n{\"a\":\"《上\"}\r\n";
    let marked = format!("\u{feff}{text}");
    let tar = [&b"a.jsonl"[..], &[0; 250], b"ustar\x0000", &[0; 247], b"{}\n{}\n"].concat();
    let inputs: [Vec<u8>; 8] = [
        text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        marked.chars().map(u32::from).flat_map(u32::to_le_bytes).collect(),
        marked.chars().map(u32::from).flat_map(u32::to_be_bytes).collect(),
        b"\x28\xb5\x2f\xfd\x04\n1\n".to_vec(),
        b"PK\x03\x04\x14\0\n{}\n".to_vec(),
        gzip(&tar),
        gzip(&gzip(b"1\n")),
    ];
    for input in &inputs {
        let place = Place::new();
        let salvage = place.sibling("rest").display().to_string();
        let commands: [(&str, &[&str]); 4] = [
            ("record", &["--skip-bad"]),
            ("record", &["--skip-bad", "--split-arrays"]),
            ("import", &["--salvage", &salvage]),
            ("pub", &[]),
        ];
        for (command, flags) in commands {
            let (ran, stored) = store(command, flags, input);
            let words = ["line 1", "begins with binary data, `", "expected JSON in UTF-8"];
            assert!(words.iter().all(|word| ran.err.contains(word)), "{ran:?}");
            assert_eq!((ran.code, &*stored), (1, ""), "{command} {flags:?}");
        }
    }
}

#[test]
fn other_text_is_shown_with_what_was_expected() {
    let cases: [(&[u8], &[&str]); 6] = [
        (b"{\"a\":\"caf\xe9\"}\r\n", &["line 1", "column 10", "caf\\xe9", "UTF-16 with a byte order mark"]),
        (b"{\r\n  \"a\": \"caf\xe9\"\r\n}\r\n", &["caf\\xe9", "UTF-16 with a byte order mark"]),
        (b"id,total\r\n1,2\r\n", &["line 1", "`id,total`", "expected JSON Lines"]),
        (b"\xef\xbb\xbf\"id\";\"total\"\r\n1;2\r\n", &["`\"id\";\"total\"`", "expected JSON Lines"]),
        (b"{\"a\":NaN}\n", &["column 6, in `{\"a\":NaN}`"]),
        (b"{\n  \"a\": 1,\n  \"b\": NaN\n}\n", &["line 1 is the first", "in line 3, at `\"b\": NaN`"]),
    ];
    for (input, words) in cases {
        for command in ["record", "import"] {
            let (ran, stored) = store(command, &[], input);
            ran.fails(1, words);
            assert_eq!(stored, "");
        }
    }
    for (input, _) in cases {
        let (ran, stored) = store("record", &["--skip-bad"], input);
        assert_eq!((ran.code, &*stored), (1, ""), "no fragment is stored");
    }
}

#[test]
fn files_are_read_in_order_and_checked_first() {
    let place = Place::new();
    let [a, b, missing] = ["a", "b.gz", "missing"].map(|name| place.sibling(name).display().to_string());
    fs::write(&a, "1\n2").unwrap();
    fs::write(&b, gzip(b"[\n4\n]")).unwrap();
    let parent = place.sibling("").display().to_string();
    let not_found = format!("missing: {}", fs::metadata(&missing).unwrap_err());
    for (files, words) in [([&a, &missing], &*not_found), ([&a, &a], "twice"), ([&a, &parent], "directory")] {
        place.run("record", &files.map(String::as_str)).fails(2, &[words]);
    }
    place.run("record", &[&a, "--from-file", &b]).fails(2, &["--from-file"]);
    assert!(!place.journal.exists());
    place.feed("record", &[&a, "-", &b], b"3").succeeds();
    assert_eq!(payloads(&place), "1\n2\n3\n4\n");
}

#[test]
fn following_the_advice_again_and_again_stores_each_value_once() {
    for command in ["record", "import", "pub"] {
        let place = Place::new();
        let server = (command == "pub").then(|| serve(&place, "127.0.0.1:0", &[]));
        let target =
            server.as_ref().map_or(place.journal.display().to_string(), |(_, address)| address.clone());
        let mut files = [("a", "1\nbad2\n3\nbad4\n".to_string()), ("b", "[5,bad6,7,\n bad8,9]".into())];
        let mut advice = Vec::<String>::new();
        for bad in [2, 4, 6, 8, 0] {
            files.iter().for_each(|(name, text)| fs::write(place.sibling(name), text).unwrap());
            let mut run = program(command);
            let ran = feed(
                run.current_dir(place.sibling("")).args([&target, "a", "b", "--split-arrays"]).args(&advice),
                b"",
            );
            assert_eq!(ran.code, i32::from(bad > 0), "{ran:?}");
            advice.extend(ran.err.rsplit('`').nth(1).unwrap_or_default().split_whitespace().map(Into::into));
            files
                .iter_mut()
                .for_each(|(_, text)| *text = text.replace(&format!("bad{bad}"), &bad.to_string()));
        }
        let stored: Vec<_> = place.run("cat", &[]).json().iter().map(|event| event["data"].clone()).collect();
        assert_eq!(stored, [1, 2, 3, 4, 5, 6, 7, 8, 9], "{command}: {advice:?}");
    }
}

#[test]
fn skipping_reports_the_lines_of_an_indented_value_and_a_start_past_the_end() {
    let input = b"{\n \"a\": [\n  x,\n  2\n ]\n}\n{\n \"a\": 3\n}\n";
    let (ran, stored) = store("record", &["--skip-bad"], input);
    assert_eq!((ran.code, &*stored), (1, "{\"a\":3}\n"));
    assert!(ran.err.contains("line 1 was not recorded") && ran.err.contains("ends with line 6"), "{ran:?}");
    let (ran, stored) = store("record", &["--skip-bad", "--split-arrays"], b"[1,x,3]\n[4]");
    assert!(stored == "1\n3\n4\n" && ran.err.contains("value 2 in line 1 was not"), "{ran:?}");
    assert_eq!(store("record", &["--skip-bad"], b"up {\n \"g\": [\n  \"a\",\n  {}\n ]\n}\n 7\n").1, " 7\n");
    let (ran, stored) = store("record", &["--skip-bad"], b"[\n {}\n {}\n]");
    assert!(ran.code == 1 && stored == "{}\n{}\n" && !ran.err.contains("not recorded"), "{ran:?}");
    assert!(store("record", &["--from-line", "8"], input).0.err.contains("nothing from line 8 on"));
}

#[test]
fn a_start_after_damaged_text_skips_nothing_silently() {
    let after_word = b"[\n{\"a\":1},\n{\"a\":NaN}, {\"a\":3},\n{\"a\":4}\n]\n";
    let after_tear = b"[\n{\"a\":1},\n{\"a{\"a\":3},\n{\"a\":4}\n]\n";
    for command in ["record", "import", "pub"] {
        let (ran, stored) = store(command, &["--from-line", "3:2"], after_word);
        assert_eq!((ran.code, stored.matches("\"a\"").count()), (0, 2), "{ran:?}");
        let (ran, stored) = store(command, &["--from-line", "3:2"], after_tear);
        assert!(ran.code == 1 && stored.is_empty() && ran.err.contains("from line 3 to line 3"), "{ran:?}");
        let (ran, stored) = store(command, &["--from-line", "4"], after_tear);
        assert_eq!((ran.code, stored.lines().count()), (0, 1), "{ran:?}");
    }
    let place = Place::new();
    let salvage = place.sibling("rest").display().to_string();
    for (command, flags) in [("record", &["--skip-bad"][..]), ("import", &["--salvage", &salvage])] {
        for input in [&after_word[..], after_tear] {
            let stored = store(command, &[flags, &["--from-line", "3:2"]].concat(), input).1;
            assert_eq!(stored, "{\"a\":3}\n{\"a\":4}\n", "{command}");
            let _ = fs::remove_file(&salvage);
        }
    }
}

#[test]
fn other_flags_for_the_rest_of_a_line_neither_skip_nor_repeat_a_value() {
    let place = Place::new();
    let salvage = place.sibling("rest").display().to_string();
    let (ran, _) = store("record", &["--from-line", "1:2"], b"[{\"a\":1},{\"a\":NaN},{\"a\":3}]\n[4]\n");
    assert!(ran.code == 1 && ran.err.contains("--split-arrays"), "{ran:?}");
    let (ran, stored) = store("record", &["--from-line", "1:3"], b"[\n 1,\n 2,\n 3\n]\n");
    assert!(ran.code == 1 && stored.is_empty() && ran.err.contains("have changed"), "{ran:?}");
    let input = b"[\n{\"a\":1},\n{\"a\":2}x,\n{\"a\":3}\n]\n";
    let (ran, stored) = store("import", &[], input);
    assert!(stored == "{\"a\":1}\n{\"a\":2}\n" && ran.err.contains("--from-line 3:2"), "{ran:?}");
    assert_eq!(store("import", &["--from-line", "3:2", "--salvage", &salvage], input).1, "{\"a\":3}\n");
    for input in [&b"[\n{\"a\":1},\n\0\0{\"a\":2}\n]"[..], b"[{\"a\":1} {\"a\":2}]"] {
        let (ran, stored) = store("record", &["--skip-bad", "--split-arrays"], input);
        assert!(stored.lines().count() == 2 && !ran.err.contains("not recorded"), "{ran:?}");
    }
}

#[test]
fn the_salvage_file_gets_a_record_that_is_too_long() {
    let place = Place::new();
    let (rest, long) = (place.sibling("rest"), format!("\"{}\"\n", "x".repeat(40 << 20)));
    let input = gzip(format!("{{\"a\":1}}\n{long}{{\"a\":2}}\n").as_bytes());
    assert_eq!(place.feed("import", &["--salvage", rest.to_str().unwrap()], &input).code, 1);
    assert_eq!(payloads(&place), "{\"a\":1}\n{\"a\":2}\n");
    assert!(fs::read_to_string(rest).unwrap() == long);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs strace")]
fn the_name_of_the_salvage_file_is_synced_after_its_contents() {
    let (strace, place) = (strandline_testkit::need!(Strace), Place::new());
    let folder = place.sibling("folder");
    fs::create_dir(&folder).unwrap();
    let mut import = Command::new(strace);
    import.current_dir(&folder).args(["-f", "-y", "-e", "trace=fsync", env!("CARGO_BIN_EXE_strandline")]);
    import.arg("import").arg(&place.journal).args(["--salvage", "rest"]);
    let ran = feed(&mut import, b"{\"a\":1}\nnot JSON\n");
    let (_, after_contents) = ran.err.split_once("/folder/rest>").unwrap();
    assert!(after_contents.contains("/folder>"), "{ran:?}");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs strace")]
fn after_a_failed_sync_the_error_says_how_to_find_the_last_stored_line() {
    let strace = strandline_testkit::need!(Strace);
    // With such a line, `import` appends before its input has ended.
    let input = format!("{{\"data\":\"{}\"}}\n", "x".repeat(5 << 20));
    for arguments in [&["import"][..], &["record"], &["record", "--sync", "never"]] {
        let place = Place::new();
        let mut command = Command::new(&strace);
        command.args(["-f", "-o", "/dev/null", "-e", "inject=fdatasync:error=EIO", "-P"]);
        command.arg(place.path("event-journal-00000000000000000001.seg"));
        command.arg(env!("CARGO_BIN_EXE_strandline")).args(arguments).arg(&place.journal);
        feed(&mut command, input.as_bytes())
            .fails(1, &["may be missing", "some may be stored", "strandline tail -n 1", "--from-line"]);
    }
}

/// The input has no end, so the test would not end if a command waited for that.
#[test]
#[cfg_attr(windows, ignore = "needs `ulimit`")]
fn an_endless_compressed_line_is_refused_in_little_memory() {
    for (command, start, filler) in
        [("record", "\"", b'x'), ("import", "[\n\"", b'x'), ("import", "[\n1,", b' ')]
    {
        let place = Place::new();
        fs::write(place.sibling("start"), gzip(start.as_bytes())).unwrap();
        fs::write(place.sibling("more"), gzip(&vec![filler; 1 << 20]).repeat(8)).unwrap();
        let script = "ulimit -v 262144 2>/dev/null; { cat start; while cat more; do :; done; } 2>/dev/null | \"$0\" \"$1\" journal";
        let mut shell = Command::new("sh");
        shell.current_dir(place.sibling("")).args(["-c", script, env!("CARGO_BIN_EXE_strandline"), command]);
        // Otherwise, glibc reserves 64 MiB of the address space for each thread that happens to allocate first.
        feed(shell.env("MALLOC_ARENA_MAX", "1"), b"").fails(1, &["longer than"]);
    }
}

#[test]
fn errors_escape_the_text_of_arguments_and_files() {
    let place = Place::new();
    let name = "it's \u{9b}31m\u{202e}";
    fs::write(place.sibling(name), format!("{name}\n")).unwrap();
    for arguments in [[name, "-"], ["--domain", name]] {
        let ran = feed(program("record").current_dir(place.sibling("")).arg("journal").args(arguments), b"");
        assert!(
            ran.code > 0 && ran.err.contains("31m") && !ran.err.contains(['\u{9b}', '\u{202e}']),
            "{ran:?}"
        );
    }
}

#[test]
fn a_complete_copy_continues_a_salvage_of_cut_gzip() {
    let place = Place::new();
    let lines: String = (1..=1_000).map(|n| format!("{{\"n\":{n}}}\n")).collect();
    let whole = gzip(lines.as_bytes());
    let [first, second] = ["first", "second"].map(|name| place.sibling(name).display().to_string());
    let cut = place.feed("import", &["--salvage", &first], &whole[..whole.len() / 2]);
    assert!(!fs::read(first).unwrap().is_empty(), "the cut is inside a line");
    let advice = cut.err.rsplit('`').nth(1).unwrap().split(' ');
    place.feed("import", &advice.chain(["--salvage", &second]).collect::<Vec<_>>(), &whole).succeeds();
    assert_eq!(payloads(&place), lines);
}

#[test]
fn an_appended_part_in_another_encoding_stops_the_command() {
    for text in ["{\"a\":1}\n", "{\n  \"a\": 1\n}\n"] {
        let (plain, wide) = (text.as_bytes(), &*utf16(text));
        for parts in [[plain, wide], [plain, &wide[2..]], [wide, plain], [plain, &gzip(plain)]] {
            let (ran, stored) = store("record", &[], &parts.concat());
            ran.fails(1, &["is the first", "in one encoding", "instead of skipping it"]);
            assert_eq!(stored, "{\"a\":1}\n");
        }
    }
}

#[test]
#[cfg(unix)]
fn only_its_owner_can_read_the_salvage_file() {
    let place = Place::new();
    let (mut import, rest) = (Command::new("sh"), place.sibling("rest"));
    import.args([
        "-c",
        "umask 0; exec \"$0\" import \"$1\" --salvage \"$2\"",
        env!("CARGO_BIN_EXE_strandline"),
    ]);
    assert_eq!(feed(import.args([&place.journal, &rest]), b"{\"a\":1}\n{\"a\":\n").code, 1);
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&rest.metadata().unwrap()) & 0o777, 0o600);
}
