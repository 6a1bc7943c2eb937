//! Reads the input of `record`, `import` and `pub` in all its forms. The first byte sets the limit of a value, and
//! the second one the size of the pieces in which the input arrives.

use serde_json::Value;
use serde_json::value::RawValue;
use strandline_cli::fuzzing::{Parsed, read};

const PLAIN: [bool; 2] = [false, false];
const NO_LIMIT: usize = 1 << 20;

pub(super) fn run(bytes: &[u8]) {
    let Some(([limit, piece], input)) = bytes.split_first_chunk::<2>() else { return };
    let (limit, piece) =
        (if *limit < 128 { 8 + usize::from(*limit) } else { NO_LIMIT }, 1 + usize::from(*piece));
    for flags in [PLAIN, [true, false], [false, true], [true, true]] {
        for found in read(input, piece, limit, flags) {
            assert!(
                !matches!(found, Parsed::Value(_, text) if text.len() > limit + 4),
                "a value exceeds the limit"
            );
        }
    }
    // After this many line feeds, the input is not taken for gzip, UTF-16 or binary data.
    let text = [&[b'\n'; 512], input].concat();
    check_lines(&text, piece);
    check_salvage(&text, piece, limit);
    for flags in [PLAIN, [true, false], [false, true]] {
        assert_eq!(
            read(&text, piece, NO_LIMIT, flags),
            read(&text, NO_LIMIT, NO_LIMIT, flags),
            "pauses matter"
        );
    }
    let values = serde_json::Deserializer::from_slice(input).into_iter::<Value>();
    check_layouts(&values.map_while(Result::ok).collect::<Vec<_>>(), piece);
}

fn values(found: Vec<Parsed>) -> Vec<Vec<u8>> {
    let text = |found| match found {
        Parsed::Value(_, text) => text,
        other => panic!("valid input gave {other:?}"),
    };
    found.into_iter().map(text).collect()
}

/// Checks that valid JSON Lines are read byte for byte.
fn check_lines(text: &[u8], piece: usize) {
    let lines = text.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    let lines: Vec<_> = lines.filter(|line| !line.trim_ascii().is_empty()).collect();
    if lines.iter().all(|line| serde_json::from_slice::<&RawValue>(line).is_ok()) {
        assert_eq!(values(read(text, piece, NO_LIMIT, PLAIN)), lines);
        let trimmed: Vec<_> = lines.iter().map(|line| line.trim_ascii()).collect();
        assert_eq!(values(read(text, piece, NO_LIMIT, [false, true])), trimmed);
    }
}

/// Checks that a salvage returns only valid JSON as records, and drops only padding and the tokens of arrays.
fn check_salvage(text: &[u8], piece: usize, limit: usize) {
    let mut returned = Vec::new();
    for found in read(text, piece, limit, [false, true]) {
        match found {
            Parsed::Value(_, text) => {
                assert!(
                    serde_json::from_slice::<&RawValue>(String::from_utf8_lossy(&text).as_bytes()).is_ok()
                );
                returned.extend(text);
            }
            Parsed::Unreadable(text) => returned.extend(text),
            Parsed::Bad(_) => {}
            Parsed::Failure(reason) => panic!("{reason}"),
        }
    }
    let is_kept = |byte: &&u8| !byte.is_ascii_whitespace() && !b"\0[],\xef\xbb\xbf".contains(byte);
    assert!(returned.iter().filter(is_kept).eq(text.iter().filter(is_kept)), "text was lost or repeated");
}

/// Checks that indentation, an array and UTF-16 do not change values.
fn check_layouts(found: &[Value], piece: usize) {
    let objects: Vec<_> = found.iter().map(|value| serde_json::json!({ "value": value })).collect();
    let wanted: Vec<_> = objects.iter().map(|object| object.to_string().into_bytes()).collect();
    let indented: String = objects.iter().map(|object| format!("{object:#}\n")).collect();
    let array = Value::Array(objects);
    assert_eq!(values(read(array.to_string().as_bytes(), piece, NO_LIMIT, [true, false])), wanted);
    if !wanted.is_empty() {
        let utf16: Vec<_> = format!("\u{feff}{array:#}").encode_utf16().flat_map(u16::to_be_bytes).collect();
        for input in [indented.as_bytes(), &utf16] {
            assert_eq!(values(read(input, piece, NO_LIMIT, PLAIN)), wanted);
        }
    }
}
