//! The first inputs of the targets `access`, `content`, `forms`, `http`, `import`, `records` and `salvage`.

use std::path::Path;

use strandline_tests::fuzzing::SEPARATOR;

use super::{Outcome, write};

const EVENT: &str = r#"{"specversion":"1.0","id":"1","source":"/s","type":"t","time":"2026-01-02T03:04:05.6+01:00","n":1,"data":[1]}"#;

pub(super) fn access(folder: &Path) -> Outcome {
    let inputs = [
        ("roles", "a read 0123456789abcdef\nb write 0123456789abcdeg\nc admin 0123456789abcdeh\n"),
        ("decorated", "\u{feff}# a admin 0123456789abcdeg\r\n\r\n\tjosé\tread  0123456789#abcdef # old\r\n"),
        ("repeated", "a read 0123456789abcdef\nb admin 0123456789abcdef"),
    ];
    inputs.iter().try_for_each(|(name, input)| write(folder, name, &[input.as_bytes()]))
}

pub(super) fn checkpoints(folder: &Path) -> Outcome {
    let inputs = [
        (
            "held",
            r#"{"version":1,"state":"held","through":8,"holder":"c42b344a7317a2ed","patience_ms":30000,"landmarks":[[5,1],[8,4294967295]],"query":[{"types":["invoice.issued"]}]}"#,
        ),
        (
            "failed",
            r#"{"version":1,"state":"failed","through":8,"holder":"\"\u0000ä","patience_ms":500,"failed":9,"landmarks":[],"query":[{"tags":["b","a"],"domains":[2,1]},{"sources":["/s"]},{}]}"#,
        ),
        (
            "moved",
            r#"{"version":1,"state":"moved","through":0,"patience_ms":0,"landmarks":[],"unknown":{"a":[null]}}"#,
        ),
        (
            "inside-batch",
            r#"{"version":2,"state":"released","through":8,"patience_ms":500,"checkpoint_every":100,"landmarks":[]}"#,
        ),
        ("later-version", r#"{"version":3}"#),
        ("names", r#"{"version":1,"names":["mailer","a.b-c_9"],"complete":true}"#),
    ];
    inputs.iter().try_for_each(|(name, input)| write(folder, name, &[input.as_bytes()]))
}

pub(super) fn content(folder: &Path) -> Outcome {
    let inputs = [
        ("event", r#"{"specversion":"1.0","id":"1","source":"/s","type":"t","data":{"a":1}}"#),
        ("nested", r#" [{"a": [true, false, null], "b": {}}, [], -0.5e+10, 1E-2, "]"] "#),
        ("members", r#""datacontenttype":"a/b+JSON; c=d","dat\u0061":"x","data_base64":null"#),
        ("escapes", r#"ä\"\\\/\b\f\n\r\t\u00e4\ud83d\ude00"#),
        ("half-a-pair", r"\ud83d\u0061"),
        ("base64", "+/9hYg=="),
    ];
    inputs.iter().try_for_each(|(name, input)| write(folder, name, &[input.as_bytes()]))
}

pub(super) fn http(folder: &Path) -> Outcome {
    let binary = "\nce-specversion:1.0\nce-id:\"1\"\nce-source:/%C3%A4\nce-type:t\ncontent-type:";
    let gap = r#"{"specversion":"1.0","id":"1","source":"/v1/events","type":"strandline.gap","data":{"from":1,"to":2,"count":2,"reason":"expired","resume_after":2}"#;
    let query = r#"[{"tags":["a","b"],"domains":[1]},{"types":["t"],"sources":["s"]}]"#;
    let numbered = r#","strandlineseq":"2"}]"#;
    let inputs: &[(&str, u8, &[&str])] = &[
        ("structured", 0, &["domain=2\ncontent-type:application/cloudevents+json\n\n", EVENT]),
        ("batch", 0, &["\ncontent-type:application/cloudevents-batch+json\n\n[", EVENT, ",", EVENT, "]"]),
        ("binary-json", 0, &[binary, "application/json\n\n{\"a\":\n1}"]),
        ("binary-text", 0, &[binary, "text/plain; charset=utf-8\n\nhello"]),
        ("binary-bytes", 0, &[binary, "image/png\n\n\0\x01"]),
        ("plain", 0, &["type=a+b&source=%2Fs\ncontent-type:application/json\n\n{\"a\":1}"]),
        ("page-by-number", 2, &["after=3&before=9&limit=20&type=a%26b&source=s&domain=2"]),
        (
            "tagged",
            0,
            &[
                "unchanged_after=1&unchanged_query=",
                query,
                binary,
                "text/plain\nce-strandlinetags:a b~20c%20d",
            ],
        ),
        (
            "tagged-plain",
            0,
            &[
                "type=t&source=s&tag=a+b&tag=c&unchanged_tag=c&unchanged_after=0\ncontent-type:application/json\n\n1",
            ],
        ),
        ("page-by-tag", 2, &["last=2&tag=a+b&tag=c&type=t"]),
        ("page-by-query", 2, &["query=", query]),
        ("page-by-time", 2, &["since=1h&until=2026-01-02T03:04:05.0005Z"]),
        ("subscribe", 3, &["subscription=a&last_sequence=3&delivered=4&type=t"]),
        ("reconnect", 3, &["subscription=a&ack=auto\nlast-event-id:5"]),
        ("origin", 4, &["\nhost:[::1]:80\norigin:http://[::1]:80\nsec-fetch-site:same-origin"]),
        ("token", 4, &["\nhost:localhost\nauthorization:Bearer secret"]),
        ("acknowledge", 5, &[r#"{"sequence":1,"connection":2,"force":false}"#]),
        ("compact", 5, &[r#"{"max_size":2000000,"max_age_ms":1,"dry_run":true}"#]),
        ("stream", 6, &["retry: 9\n\nid: 7\nevent: t\ndata: ä\r\ndata\r\r: heartbeat\n\n"]),
        ("missed-event", 7, &["[", EVENT.trim_end_matches('}'), numbered]),
        ("missed-gap", 7, &["[", gap, numbered]),
    ];
    inputs
        .iter()
        .try_for_each(|(name, what, parts)| write(folder, name, &[&[*what], parts.concat().as_bytes()]))
}

pub(super) fn forms(folder: &Path) -> Outcome {
    let gzip = b"\x1f\x8b\x08\0\0\0\0\0\0\x03\x33\xe4\x02\0\x53\xfc\x51\x67\x02\0\0\0";
    let inputs: [(&str, &[u8]); 8] = [
        ("lines", b"\xef\xbb\xbf{\"a\":1}\r\n[1.5e3,null]\n\"\\u00e4\""),
        ("indented", b"{\n  \"a\": {\n    \"b\": [1]\n  }\n}\n{\n  \"a\": -2\n}\n"),
        ("array", b"[\n  {\"a\":1},\n  {\"a\":\"\\\\\"},\n  true\n]\n[1,2]"),
        ("torn-lines", b"{\"a\":1}\n{\"a\":{\"a\":2}\n\0\0{\"a\":\"x{\"a\":3}\nError {}\n"),
        ("torn-array", b"[\n  {\n    \"a\": 1\n  },\n  {\n    \"a\": tr  {\n    \"a\": 2\n  },\n  {\"a\":3}"),
        ("utf-16", b"\xff\xfe\"\0\x3d\xd8\"\0\n\x001\0"),
        ("gzip", gzip),
        ("csv", b"id,total\n1,2\n"),
    ];
    inputs.iter().try_for_each(|(name, input)| {
        write(folder, name, &[&[if input.len() > 50 { 30 } else { 200 }, 2], input])
    })
}

pub(super) fn import(folder: &Path) -> Outcome {
    let exported = r#"{"sequence":1,"domain":1,"type":"t","source":"s","time":"#;
    let inputs: &[(&str, u8, &[&str])] = &[
        ("exported-json", 0, &[exported, r#""2026-01-02T03:04:05.006Z","data":{"a":1.50}}"#]),
        ("exported-text", 0, &[exported, r#"null,"time_ms":1,"text":"a\nb"}"#]),
        ("exported-bytes", 0, &[exported, r#""2026-01-02","data_base64":"/w=="}"#]),
        ("cloud-event", 0, &[EVENT]),
        ("array", 0, &[r#"[1,"a",2,"b","c",null]"#]),
        ("time-in-words", 3, &["Tue, 05 Mar 2024 1:30:45,1 PM GMT+0100 (CET)"]),
        ("time-in-zone", 3, &["\nEurope/Berlin\n[27/Oct/2024:02:30:45 CEST]"]),
        ("time-by-pattern", 3, &["%d.%m.%Y %H:%M %z\n+09:00\n05.03.2024 13:30 +0100"]),
        ("time-by-unit", 3, &["excel\nUTC\n45356.5"]),
        ("date", 1, &[r#"{"kind":"a","at":"2026-01-02T03:04:05-08:00"}"#]),
        ("seconds", 1, &[r#"{"kind":7,"at":1767355200}"#]),
        ("torn-write", 2, &[r#"{"a":1,"b":{"c":2},"d{"a":3} {"e":4}"#, "\0\0{}"]),
        ("time", 3, &["2024-02-29T23:59:59.999+05:45"]),
        ("payload-json", 4, &["12345\0\0\0", "{\"a\":\n\"b\"}"]),
        ("payload-cloud-event", 4, &["12345678", EVENT]),
    ];
    inputs
        .iter()
        .try_for_each(|(name, what, parts)| write(folder, name, &[&[*what], parts.concat().as_bytes()]))
}

/// Writes one record for each message of `core/schema`, and lists of records that belong together.
pub(super) fn records(folder: &Path) -> Outcome {
    // Every fixed byte is 1. So enum values are valid, ids are equal, and a digest has one pending byte.
    let message = |schema: u16, template: u16, block_len: u16, rest: &[&[u8]]| {
        let header = [block_len, template, schema, 1].map(u16::to_le_bytes).concat();
        [header, vec![1; block_len.into()], rest.concat()].concat()
    };
    let [text, long, one]: [&[u8]; 3] = [b"\x01\0a", b"\x02\0\0\0ab", b"\0\0\x01\0"];
    let filter = [one, text, one, text, text, text];
    let subscription = message(7301, 2, 58, &filter);
    let clients = message(7303, 6, 48, &[b"\x20\0\x01\0", &[1; 32], text, text]);
    let register = message(7303, 18, 0, &[b"\x11\0\x01\0", &[1; 17], b"\x18\0\x01\0", &[1; 24], text]);
    let stored_seat = message(7303, 19, 8, &[&register]);
    let health = message(7303, 12, 9, &[one, text, text, text]);
    let answer = message(7303, 21, 8, &[&stored_seat]);
    let features = message(7303, 15, 8, &[&answer]);
    let lineage = message(7303, 17, 40, &[&stored_seat]);
    let exchange = b"exchange: time 5, open, closes 9, trades 12, rules 1";
    let market = b"market 1: reference 1000, last 1010, halted false";
    let order = b"order 17: buy 10 at 995, instrument 1, arrival 20, day, trader ann";
    let inputs: &[(&str, &[&[u8]])] = &[
        ("manifest", &[&[&b"SLMF\x01\0"[..], &[1; 134], b"\x01\0\0\0", &[1; 16], &[0; 4]].concat()]),
        (
            "manifest-4",
            &[&[
                &b"SLMF\x04\0"[..],
                &[1; 134],
                &[&b"\x01\0\0\0"[..], &[1; 16]].concat().repeat(4),
                &[1; 8],
                b"\x01\0b",
            ]
            .concat()],
        ),
        ("switch", &[b"strandline switch 1\na.manifest.copying a.manifest\ncopy-incomplete -\n"]),
        ("position", &[&subscription, &message(7301, 3, 24, &[])]),
        ("removed", &[&subscription, &message(7301, 4, 8, &[])]),
        ("counters", &[&message(7301, 1, 8, &[]), &message(7301, 5, 8, &[])]),
        ("setup", &[&message(7302, 1, 0, &[text, long])]),
        ("pieces", &[&message(7302, 2, 0, &[one, long])]),
        ("snapshot", &[&message(7302, 3, 72, &[b"\x08\0\x01\0", &[1; 8], text, long])]),
        ("skipped", &[&message(7302, 4, 8, &[])]),
        ("handovers", &[&message(7302, 6, 0, &[b"\x68\0\x01\0", &[1; 104], text, text, text])]),
        ("cluster-command", &[&message(7303, 1, 8, &[text, long])]),
        ("cluster-start", &[&message(7303, 2, 8, &[long])]),
        ("cluster-lead", &[&message(7303, 3, 28, &[text])]),
        ("cluster-block", &[&message(7303, 4, 36, &[one, long])]),
        ("cluster-status", &[&message(7303, 5, 49, &[text])]),
        ("cluster-report", &[&message(7303, 5, 49, &[text, &health, &features])]),
        ("cluster-label", &[&message(7303, 20, 16, &[&register])]),
        ("cluster-seat", &[&message(7303, 13, 8, &[one, text, one, text, text, &lineage])]),
        ("cluster-engine", &[&clients, exchange, market, order]),
        ("cluster-events", &[&message(7303, 7, 20, &[one, long, one, long])]),
        ("cluster-event", &[&message(7303, 8, 9, &[text, text, long])]),
        ("cluster-subscribed", &[&message(7303, 9, 9, &filter)]),
        ("cluster-acknowledged", &[&message(7303, 10, 8, &[text])]),
        ("cluster-removed", &[&message(7303, 11, 0, &[text])]),
        ("cluster-tagged-event", &[&message(7303, 16, 10, &[text, text, b"\x04\0\x1fa\x1fb", long])]),
    ];
    inputs.iter().try_for_each(|(name, records)| write(folder, name, &[&records.join(SEPARATOR)]))
}

pub(super) fn salvage(folder: &Path) -> Outcome {
    let (mark, rotate, trim) = ([6, 0, 0, 0], [9, 0, 0, 0], [10, 1, 0, 0]);
    let at = |time| [0, 5, b'r', time];
    let sound = [at(10), mark, at(30), at(15), mark, rotate, at(40), trim].concat();
    for (framing, flags) in [("records", 0), ("events", 1)] {
        for (name, step) in [
            ("sound", mark),
            ("long", [5, 255, b'l', 50]),
            ("flipped-bit", [11, 70, 0, 0]),
            ("zeros", [13, 70, 0, 60]),
            ("truncated", [14, 150, 0, 0]),
            ("repeated-bytes", [15, 58, 0, 99]),
        ] {
            write(folder, &format!("{framing}-{name}"), &[&[2, 1, 20, flags, 0, 0, 1], &step, &sound])?;
        }
    }
    Ok(())
}
