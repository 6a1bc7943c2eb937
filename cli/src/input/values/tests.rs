use std::io::Write as _;

use fastrand::Rng;
use serde_json::{Value, json};

use super::in_memory::{Parsed, read};

const PLAIN: [bool; 2] = [false, false];
const SPLIT: [bool; 2] = [true, false];
const SALVAGE: [bool; 2] = [false, true];

/// Describes the parts of an input, which must not depend on its pauses.
fn parts(input: impl AsRef<[u8]>, flags: [bool; 2]) -> String {
    let [whole, slow] = [1 << 16, 1].map(|piece| read(input.as_ref(), piece, 100, flags));
    assert_eq!(whole, slow);
    let describe = |found| match found {
        Parsed::Value(line, text) => format!("{line}={}", String::from_utf8_lossy(&text)),
        Parsed::Bad(line) => format!("{line}!"),
        Parsed::Unreadable(text) => format!("?{}", String::from_utf8_lossy(&text)),
        Parsed::Failure(reason) => reason,
    };
    whole.into_iter().map(describe).collect::<Vec<_>>().join(" ")
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn a_value_keeps_its_text_except_between_the_tokens_of_several_lines() {
    for (input, wanted) in [
        (" 1 \r\n\n{\"a\" : 1.50}\n[1, 2]", r#"1= 1  3={"a" : 1.50} 4=[1, 2]"#),
        ("\u{feff}{}\n\u{feff}[]\n", "1={} 2=[]"),
        (
            "{\r\n\t\"a b\": \"\\\\\",\r\n \"c\": 1.50e1\r\n}{\n\"d\":\"\\\" \"}",
            r#"1={"a b":"\\","c":1.50e1} 4={"d":"\" "}"#,
        ),
        ("{}\n7\n{\n \"a\": 1\n}\n[1, 2]\n8", r#"1={} 2=7 3={"a":1} 6=[1, 2] 7=8"#),
        ("[\n{\"a\": 1},\n[2],\n-3.5e+2\n]\n[\n]\n", r#"2={"a": 1} 3=[2] 4=-3.5e+2"#),
        ("[{\"a\":1},\n{\"a\":2}]", r#"1={"a":1} 2={"a":2}"#),
        ("[\n{\"a\":1}\n,{\"a\":2}\n]", r#"2={"a":1} 3={"a":2}"#),
        ("{\"a\":[\n{\"b\":1}\n]}", r#"1={"a":[{"b":1}]}"#),
    ] {
        assert_eq!(parts(input, PLAIN), wanted, "{input}");
    }
    assert_eq!(parts("[1, {\"a\": [2]}][3]\n4\n[]", SPLIT), r#"1=1 1={"a": [2]} 1=3 2=4"#);
}

#[test]
fn a_torn_first_record_does_not_make_the_others_a_part_of_it() {
    for torn in ["{", "{\"a\":", "{\"a\":[", "{\"a\":1,", "{\"a\":\"b", "[", "[1,"] {
        assert_eq!(
            parts(format!("{torn}\n{{\"b\":1}}\n{{\"b\":2}}\n"), PLAIN),
            format!(r#"1={torn} 2={{"b":1}} 3={{"b":2}}"#)
        );
    }
}

#[test]
fn invalid_indented_json_gives_no_fragments() {
    for (input, wanted) in [
        ("{\n \"a\": NaN,\n \"b\": [\n  {\"c\":1}\n ]\n}\n{\n \"a\": 2\n}", r#"1! 7={"a":2}"#),
        ("{\n\"a\": 1,\n\"b\": [NaN,\n{\n\"c\": 1\n}\n]\n}\n{\n\"a\": 2\n}", r#"1! 9={"a":2}"#),
        ("[\n {\"a\":1},\n {\"a\":,\n {\"a\":3}\n]", r#"2={"a":1} 3! 4={"a":3}"#),
        ("[\n {\"a\":1},\n {\"a\":2}\n {\"a\":3},\n]", r#"2={"a":1} 3={"a":2} 4! 4={"a":3} 5!"#),
        ("[\n 1,\n 23", "2=1 3!"),
        ("[\n 1,\n {\"a\":2}", r#"2=1 3={"a":2} 3!"#),
        ("{\n \"a\": 1\n}\n404 not found\n", r#"1={"a":1} 4!"#),
    ] {
        assert_eq!(parts(input, PLAIN), wanted, "{input}");
    }
}

#[test]
fn the_values_after_an_invalid_or_torn_one_are_found_in_any_layout() {
    for invalid in
        ["NaN", "-Infinity", r#"{"a":NaN}"#, r#"{"l":[{"a":1},None,],}"#, r#"{"a":"C:\q"}"#, "{a:01}"]
    {
        let input = format!(r#"[{invalid},{{"b":2}}, {invalid} ,3]"#);
        assert_eq!(parts(&input, SPLIT), r#"1! 1={"b":2} 1! 1=3"#, "{input}");
        assert_eq!(parts(&input, [true, true]), format!(r#"1! ?{invalid} 1={{"b":2}} 1! ?{invalid} 1=3"#));
    }
    for torn in [r#"{"a":"x"#, r#"{"a"#, r#"{"a":12"#] {
        let input = format!(r#"[{{"a":1}},{torn}{{"a":3}},{torn}{{"a":5}},{{"a":6}}]"#);
        assert_eq!(parts(&input, SPLIT), r#"1={"a":1} 1! 1={"a":3} 1! 1={"a":5} 1={"a":6}"#, "{input}");
    }
    assert_eq!(parts("{\n\"a\":1\n}\n{\n\"a\":2,\n{\n\"a\":3\n}", PLAIN), r#"1={"a":1} 4! 6={"a":3}"#);
}

#[test]
fn objects_at_the_margin_of_a_damaged_record_are_not_records() {
    for (lines, wanted) in [
        (r#"[ {"a":1,"l":[{"n":1}]}, {"a":2,"l":[ {"n":2}, {"a":3} ]"#, r#"{"a":1,"l":[{"n":1}]} {"a":3}"#),
        (r#"[ {"a":1}, {"a":2,"l":[ {"x":1}, {"x":2} ],"m":"a"b"}, {"a":3} ]"#, r#"{"a":1} {"a":3}"#),
        (r#"[ {"a":1}, {"x":2}]}, {"a":3}], {"a":4} ]"#, r#"{"a":1} {"a":3} {"a":4}"#),
        (r#"[{"a":1}, {"a":NaN}, {"b":3}]"#, r#"{"a":1} {"b":3}"#),
        (r#"[{"a":NaN}, {"a":2}, {"b":3}]"#, r#"{"a":2} {"b":3}"#),
    ] {
        for flags in [PLAIN, SALVAGE] {
            let found = read(lines.replace(' ', "\n").as_bytes(), 7, 100, flags).into_iter();
            let values = found.filter_map(|it| {
                if let Parsed::Value(_, text) = it { String::from_utf8(text).ok() } else { None }
            });
            assert_eq!(values.collect::<Vec<_>>().join(" "), wanted, "{lines} {flags:?}");
        }
    }
}

#[test]
fn a_banner_does_not_change_the_form() {
    assert_eq!(parts("up\n {\"a\":1}\n{\"a\":2}\n", PLAIN), r#"1=up 2= {"a":1} 3={"a":2}"#);
    assert_eq!(parts("up\n  [\n    {\"a\":1},\n    {\"a\":2}\n  ]\n", PLAIN), r#"1=up 3={"a":1} 4={"a":2}"#);
}

#[test]
fn the_elements_in_a_value_that_is_too_long_are_not_records() {
    for padding in 0..16 {
        let input = format!(r#"[{{"{}":[{}]}}]"#, "x".repeat(padding), [r#"{"a":1}"#; 60].join(","));
        assert_eq!(parts(&input, SPLIT), "1!", "{input}");
    }
}

#[test]
fn text_that_has_lost_its_beginning_gives_no_fragments() {
    let records: Vec<_> = (0..3).map(|id| json!({"id": id, "items": [{"a": 1}, {"a": 2}]})).collect();
    let wanted: Vec<_> = records[1..].iter().map(Value::to_string).collect();
    for text in [format!("{:#}", json!(records)), records.iter().map(|it| format!("{it:#}\n")).collect()] {
        for cut in text.find("id").unwrap()..text.find("items").unwrap() + 5 {
            assert_eq!(salvaged(&text.as_bytes()[cut..], 4_000).0, wanted, "{}", &text[cut..]);
        }
    }
    let record = r#"{"id":2,"user":{"id":77},"tags":["a","b"]}"#;
    for cut in 1..record.len() {
        let text = format!("[\n{{\"id\":1}},\n{},\n{{\"id\":3}}\n]\n", &record[cut..]);
        assert_eq!(salvaged(text.as_bytes(), 4_000).0, [r#"{"id":1}"#, r#"{"id":3}"#], "{text}");
    }
}

#[test]
fn messages_around_indented_records_are_not_salvaged() {
    let input = "[1234] started\n{\n \"a\": 1\n}\n[5] up\n{\n \"a\": 2\n}\n{\"retry\":3} is not a function\n{\n \"a\": 3\n}";
    assert_eq!(salvaged(input.as_bytes(), 100).0, [r#"{"a":1}"#, r#"{"a":2}"#, r#"{"a":3}"#]);
    assert_eq!(parts("[\n{\"a\":NaN},\n{\"a\":2},\n{\"a\":3}\n]", PLAIN), r#"2! 3={"a":2} 4={"a":3}"#);
}

/// A search of the whole rest for each part would take hours.
#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn many_unfinished_or_short_values_are_read_soon() {
    for part in ["{\"a\":[\n", "{\"a\":1}{\"a\":[\n", "{\"a\":[NaN,\n", "[\n", "[1]", "\u{feff}"] {
        let input = format!("{{\n \"a\": 1\n}}\n{}", part.repeat(20_000));
        for flags in [PLAIN, SALVAGE] {
            assert_eq!(
                read(input.as_bytes(), 1 << 16, 1 << 24, flags)[0],
                Parsed::Value(1, br#"{"a":1}"#.into())
            );
        }
    }
}

#[test]
fn the_limit_applies_to_each_decoded_value() {
    let (long, spaces) = ("x".repeat(99), " ".repeat(300));
    assert_eq!(parts(gzip(format!("\"{long}\"\n1").as_bytes()), PLAIN), "1! 2=1");
    assert_eq!(
        parts(format!("[\n{{\"a\":1}},\n\"{long}\",\n{{\"a\":2}}]"), PLAIN),
        r#"2={"a":1} 3! 4={"a":2}"#
    );
    let array = format!("[{}]", ["7"; 200].join(","));
    assert_eq!(parts(&array, PLAIN), "1!");
    assert_eq!(parts(&array, SPLIT), ["1=7"; 200].join(" "));
    assert_eq!(parts(format!("[{spaces}"), SPLIT), "1!");
}

#[test]
fn encodings_and_compression_are_removed() {
    let (text, wanted) = ("{\"a\":\"ä😀\"}\r\n2\r\n", "1={\"a\":\"ä😀\"} 2=2");
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(order).collect();
        let (start, end) = utf16.split_at(7);
        for input in [utf16.clone(), [gzip(start), gzip(end)].concat()] {
            assert_eq!(parts(input, PLAIN), wanted);
        }
    }
    let half_a_pair = [0xfeff, 0x22, 0xd83d, 0x22, 0x0a, 0x31].map(u16::to_le_bytes).concat();
    assert_eq!(
        read(&half_a_pair, 9, 9, PLAIN),
        [Parsed::Value(1, b"\"\xff\"".into()), Parsed::Value(2, b"1".into())]
    );
}

#[test]
fn other_bytes_after_gzip_are_reported_after_its_values() {
    let members = [gzip(b"1\n"), gzip(b""), gzip(b"2\n")].concat();
    assert_eq!(parts(&members, PLAIN), "1=1 2=2");
    for rest in [vec![0], vec![0; 512], b"3\n".to_vec(), [vec![0; 30], gzip(b"3\n")].concat()] {
        let found = parts([members.clone(), rest].concat(), PLAIN);
        assert!(found.starts_with("1=1 2=2 the gzip data "), "{found}");
    }
}

#[test]
fn the_nul_bytes_of_a_crash_do_not_make_an_input_binary() {
    for start in ["\0\0\0\0", "\0\0\0\0\n", "{\"a\":\0\0\0\n", "end\"}\0\0\0\n", "\u{1b}[1mstarted\n"] {
        let (records, _) = salvaged(format!("{start}{{\"a\":1}}\n").as_bytes(), 100);
        assert_eq!(records, [r#"{"a":1}"#], "{start:?}");
    }
}

#[test]
fn the_cut_end_of_compressed_input_is_not_a_value() {
    let whole = gzip(b"1\n23");
    let cut = &whole[..whole.len() - 4];
    assert_eq!(
        parts(cut, PLAIN),
        "1=1 the gzip data ends too early, or other bytes follow it; check it with `gzip -t`, and get a complete copy"
    );
    assert_eq!(
        parts(cut, SALVAGE),
        "1=1 ?23 the gzip data ends too early, or other bytes follow it; check it with `gzip -t`, and get a complete copy"
    );
}

#[test]
fn a_record_after_any_amount_of_damage_is_salvaged() {
    for len in 80..320 {
        for filler in ["\0", "x"] {
            let input = format!("{{\"a\":1}}\n{}{{\"a\":22}}\n", filler.repeat(len));
            let (records, rest) = salvaged(input.as_bytes(), 100);
            assert_eq!(records, [r#"{"a":1}"#, r#"{"a":22}"#], "{len}");
            assert_eq!(rest, filler.repeat(len).replace('\0', "").as_bytes(), "{len}");
        }
    }
}

/// Returns the records, and the contents of the salvage file.
fn salvaged(input: &[u8], bytes_max: usize) -> (Vec<String>, Vec<u8>) {
    let (mut records, mut rest) = (Vec::new(), Vec::new());
    for found in read(input, 61, bytes_max, SALVAGE) {
        match found {
            Parsed::Value(_, text) => records.push(String::from_utf8(text).unwrap()),
            Parsed::Unreadable(text) => rest.extend(text),
            Parsed::Bad(_) => {}
            Parsed::Failure(reason) => panic!("{reason}"),
        }
    }
    (records, rest)
}

/// Returns a record whose parts look like records: nested objects begin with the same name, and texts have braces.
fn record(id: usize, random: &mut Rng) -> Value {
    let note = ["café ☕", "{}", "bad {\"id\":5} \\", "} {", "\u{1}"][random.usize(..5)];
    let items: Vec<_> = (0..random.usize(..3)).map(|item| json!({"id": item, "price": 1.5})).collect();
    json!({"id": id, "user": {"id": 77}, "note": note, "items": items, "paid": true, "extra": {}})
}

/// Returns what a fault leaves of a record and its separator `end`: damaged text, and the record if it is whole.
fn damage(text: &[u8], end: &[u8], random: &mut Rng) -> (Vec<u8>, Option<Vec<u8>>) {
    let (len, whole) = (text.len(), Some([text, end].concat()));
    let (start, zeros) = (len - text.trim_ascii_start().len(), vec![0; random.usize(1..50)]);
    let cut = random.usize(start + 1..len);
    let trace = b"TypeError: bad options {} at {\"id\":9}\n    {\"id\":9}\n[]\n404\n";
    match random.u8(..14) {
        0 | 1 => (text[..cut].to_vec(), None),
        2 => ([&text[..cut], b"\n"].concat(), None),
        3 => ([&text[..cut], &zeros].concat(), None),
        4 => ([&zeros, &text[cut..], end].concat(), None),
        5 => ([&text[..cut], &zeros, &text[random.usize(cut..len)..], end].concat(), None),
        6 => (zeros, whole),
        7 => (trace.to_vec(), whole),
        8 => (Vec::new(), Some(text.to_vec())),
        _ => (Vec::new(), whole),
    }
}

#[test]
fn a_salvage_returns_exactly_the_whole_records_and_keeps_the_rest() {
    for seed in 0..1_200 {
        let mut random = Rng::with_seed(seed);
        let (is_indented, is_array) = (seed % 4 >= 2, seed % 2 == 1);
        let (mut input, mut whole, mut broken) =
            (if is_array { b"[\n".to_vec() } else { Vec::new() }, Vec::new(), Vec::new());
        for id in 0..12 {
            let record = record(id, &mut random);
            let text = if is_indented { format!("{record:#}") } else { record.to_string() };
            let text = if is_array { format!("  {}", text.replace('\n', "\n  ")) } else { text };
            let end = match (is_array, id) {
                (true, 11) => "\n]\n",
                (true, _) => ",\n",
                (false, _) => "\n",
            };
            let (damaged, left) = match id {
                0 | 11 => (Vec::new(), Some([&text, end].concat().into_bytes())),
                _ => damage(text.as_bytes(), end.as_bytes(), &mut random),
            };
            whole.extend(left.is_some().then(|| record.to_string()));
            input.extend(damaged.iter().chain(left.iter().flatten()));
            broken.extend(damaged);
        }
        let (records, rest) = salvaged(&input, 4_000);
        let shown = String::from_utf8_lossy(&input);
        let differing: Vec<_> =
            records.iter().chain(&whole).filter(|it| records.contains(it) != whole.contains(it)).collect();
        assert!(records == whole, "seed {seed}: {differing:?} in\n{shown}");
        let tokens = |text: &[u8]| -> Vec<u8> {
            text.iter().copied().filter(|byte| !b"\0 \n,".contains(byte)).collect()
        };
        assert!(
            tokens(&rest) == tokens(&broken),
            "seed {seed}: {} of\n{shown}",
            String::from_utf8_lossy(&rest)
        );
    }
}
