//! The first inputs with tags, for all targets that read them.

use std::path::Path;

use super::{EVENTS, Outcome, write};

/// The settings for events of format version 4.
const VERSION_4: [u8; 4] = [EVENTS | 128, 0, 9, 129];

pub(super) fn all(root: &Path) -> Outcome {
    let event = |version: u8, source: &[u8]| {
        let len = u8::try_from(source.len()).unwrap_or_default();
        [&b"PCPJ"[..], &[version, 1, 1, 0, len, 0, 1, 0, 0, 0], &[1; 20], b"t", source, b"1"].concat()
    };
    for (name, control, frame) in [
        ("two", 31, event(4, "/\x1fb\x1fä 1".as_bytes())),
        ("none", 31, event(4, b"/")),
        ("empty", 31, event(4, b"\x1f\x1fa\x1f")),
        ("in-version-3", 15, event(3, b"/\x1fa")),
        ("in-a-file-of-version-3", 15, event(4, b"/\x1fa")),
    ] {
        write(&root.join("frames"), &format!("pcpj-tags-{name}-to-be-sealed"), &[&[control], &frame])?;
    }
    let frames = [event(4, b"/\x1fa\x1fb"), event(4, b"/"), event(4, b"/\x1f")].concat();
    write(&root.join("journal_bytes"), "events-tags", &[&VERSION_4, &[255, 255, 0], &[0; 58], &frames])?;

    let (batch, record, mark, seal) = ([20, 9, 1], [0, 9, 7], [4, 0, 0], [10, 0, 0]);
    let (tags, version) = (|bits: u8| [28, bits, 0], |version: u8| [27, version - 1, 0]);
    for (name, script) in [
        ("commits", vec![record, tags(3), batch, mark, tags(6), record, seal, record]),
        ("torn", vec![tags(7), record, mark, batch, [9, 12, 0]]),
        ("empty", vec![tags(9), record, mark]),
        ("after-version-2", vec![version(2), seal, record, version(4), seal, tags(1), record]),
        ("in-version-3", vec![version(3), seal, tags(1), record, version(4), record]),
        ("before-version-5", vec![tags(1), record, version(5), seal, record]),
    ] {
        write(
            &root.join("journal_pieces"),
            &format!("events-tags-{name}"),
            &[&VERSION_4, script.as_flattened()],
        )?;
    }

    let written = [[0, 5, b'g', 10], [6, 0, 0, 0], [3, 5, b'c', 20], [0, 5, b'h', 30], [0, 5, b'e', 30]];
    for (name, step) in [
        ("sound", [6, 0, 0, 0]),
        ("flipped-separator", [11, 94, 0, 0]),
        ("flipped-version", [11, 4, 0, 0]),
        ("zeroed", [13, 200, 0, 9]),
    ] {
        let parts: &[&[u8]] = &[&[2, 1, 0], &VERSION_4, written.as_flattened(), &step];
        write(&root.join("salvage"), &format!("events-tags-{name}"), parts)?;
    }
    let newer = [tags(1), record, version(5), seal, record];
    write(
        &root.join("salvage"),
        "events-tags-before-version-5",
        &[&[1, 1, 0], &VERSION_4, newer.as_flattened()],
    )?;
    for (name, tags) in [("valid", r#"["b","\u00e4 1"]"#), ("invalid", r#"["a\u001fb"]"#)] {
        let line = format!(
            r#"{{"sequence":1,"domain":1,"type":"t","source":"s","time":"2026-01-02","tags":{tags},"data":1}}"#
        );
        write(&root.join("import"), &format!("exported-tags-{name}"), &[&[0], line.as_bytes()])?;
    }
    Ok(())
}
