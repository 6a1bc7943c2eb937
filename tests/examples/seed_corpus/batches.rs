//! The first inputs with atomic batches, for all targets that read them.

use std::path::Path;

use super::{EVENTS, Outcome, write};

/// The flag for format version 3 in the first byte of the settings.
const VERSION_3: u8 = 128;

pub(super) fn all(root: &Path) -> Outcome {
    let first = b"\x02\0\0\x40\x07\0\0\0\0\0\0\0hi\xa1\x3f\x4c\xd2";
    for (version, control) in [(1, 0), (2, 2), (3, 10)] {
        write(&root.join("frames"), &format!("pryj-batch-in-version-{version}"), &[&[control], first])?;
    }
    let event = b"PCPJ\x03\x01\x01\0\0\0\x01\0\0\x60";
    write(&root.join("frames"), "pcpj-batch-to-be-sealed", &[&[15], event, &[b'a'; 22]])?;
    let line =
        br#"{"sequence":1,"domain":1,"type":"t","source":"s","time":"2026-01-02","batch":[1,2],"data":1}"#;
    write(&root.join("import"), "exported-batch", &[&[0], line])?;
    for (framing, kind) in [("records", 0), ("events", EVENTS)] {
        let seed = |target, name: &str, parts: &[&[u8]]| {
            write(&root.join(target), &format!("{framing}-batch-{name}"), parts)
        };
        let settings = [kind | VERSION_3, 0, 9, 1];
        for (name, links) in [("whole", [0x40, 0x60, 0x20]), ("unfinished", [0x40, 0x60, 0x60])] {
            let (head, frames) = match kind {
                EVENTS => (58, links.map(|links| [&[0; 13][..], &[links], &[0; 21]].concat())),
                _ => (56, links.map(|links| [&[18, 0, 0, links][..], &[1; 30]].concat())),
            };
            seed("journal_bytes", name, &[&settings, &[255, 255, 0], &vec![0; head], &frames.concat()])?;
        }
        for (name, script) in pieces() {
            seed("journal_pieces", name, &[&settings, script.as_flattened()])?;
        }
        let (append, step, drain) = ([0, 9, 2], [12, 0, 0], [8, 0, 0]);
        let script = [append, drain, append, step, [21, 2, 1]];
        seed(
            "operations",
            "power-loss",
            &[&[1; 12], &[2, kind | 4, 2, 3, 2, 3, 1, 2], script.as_flattened()],
        )?;

        let written = [[3, 5, b'a', 10], [6, 0, 0, 0], [0, 5, b'b', 20], [2, 5, b'c', 30]];
        let end = if kind == EVENTS { [150, 1] } else { [210, 0] };
        for (name, step) in [
            ("flipped-link", [11, if kind == EVENTS { 71 } else { 59 }, 0, 6]),
            ("without-its-start", [13, 70, 0, 4]),
            ("without-its-middle", [13, if kind == EVENTS { 110 } else { 85 }, 0, 9]),
            ("torn", [14, end[0] - 20, end[1], 0]),
        ] {
            seed("salvage", name, &[&[2, 1, 0], &settings, &step, written.as_flattened()])?;
        }
    }
    Ok(())
}

/// Returns scripts for `journal_pieces`.
fn pieces() -> [(&'static str, Vec<[u8; 3]>); 12] {
    let (first, middle, last) = ([24, 9, 0], [24, 9, 1], [24, 9, 2]);
    let (batch, record, mark, seal) = ([20, 9, 1], [0, 9, 7], [4, 0, 0], [10, 0, 0]);
    let version = |version: u8| [27, version - 1, 0];
    [
        ("commits", vec![batch, record, mark, batch, seal, batch]),
        ("torn", vec![batch, mark, batch, [9, 3, 0]]),
        ("without-its-end", vec![record, first, middle]),
        ("before-zeros", vec![record, first, [6, 200, 0]]),
        ("without-its-start", vec![record, middle, last]),
        ("before-a-plain-record", vec![first, record]),
        ("with-a-mark-inside", vec![first, [4, 1, 255], last]),
        ("with-a-wrong-number", vec![first, [11, 0, 1], last]),
        ("across-segments", vec![first, seal, last]),
        ("rot-that-a-mark-proves", vec![batch, [8, 40, 0], mark]),
        ("in-version-2", vec![version(2), seal, batch]),
        ("larger-than-a-read", vec![[23, 25, 255], [9, 3, 0]]),
    ]
}
