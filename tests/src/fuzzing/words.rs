//! Parses short texts from users and other programs: sizes, durations, names, positions and scripts.

use strandline::core::storage::names::FileName;
use strandline::core::{FileKind, JournalName, SegmentId};
use strandline::tools::files_of;
use strandline::{Disk as _, Position};
use strandline_cli::input::units::{parse_duration, parse_size};
use strandline_http::Origin;
use strandline_http::client::Client;
use strandline_sim::Script;
use strandline_sim::disk::SimDisk;

pub(super) fn run(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    sizes(&text);
    file_name(&text);
    address(&text);
    origin(&text);
    durations(&text);
    names(&text);
    files(&text);
    scripts(&text);
    event_numbers(&text);
    position(&text);
}

/// Checks that an accepted position loses no part of its text, and has a digest exactly in version 2.
fn position(text: &str) {
    let Ok(position) = text.parse::<Position>() else { return };
    let (number, ids) = text.split_once('@').expect("a position has a number");
    assert_eq!(position.to_string(), format!("{}@{}", position.seq(), ids.to_ascii_lowercase()));
    assert_eq!(number.parse(), Ok(position.seq().get()));
    assert_eq!(position.digest().is_some(), ids.starts_with("v2."), "{text:?}");
    let plain = position.with_digest(None);
    assert_eq!(plain.to_string().parse(), Ok(plain));
}

/// Checks that an accepted list is its numbers, and is not one number with separators.
fn event_numbers(text: &str) {
    let Ok(numbers) = strandline_cli::fuzzing::event_numbers(text) else { return };
    assert_eq!(numbers.len(), text.split(',').count());
    if let [thousands, rest] = numbers[..] {
        let is_grouped = (1..1_000).contains(&thousands.get()) && rest.get() < 1_000;
        assert!(!is_grouped || text != format!("{thousands},{:03}", rest.get()), "{text} is ambiguous");
    }
}

/// Checks that a size is parsed exactly, and that every plain number is accepted.
fn sizes(text: &str) {
    match parse_size(text) {
        Ok(bytes) => {
            assert_eq!(parse_size(&bytes.to_string()), Ok(bytes), "a plain number is a number of bytes");
            let (number, unit) = number_and_unit(text);
            let factor: u128 = match unit.as_str() {
                "" | "b" => 1,
                "k" | "kib" => 1 << 10,
                "kb" => 1_000,
                "m" | "mib" => 1 << 20,
                "mb" => 1_000_000,
                "g" | "gib" => 1 << 30,
                "gb" => 1_000_000_000,
                "t" | "tib" => 1 << 40,
                "tb" => 1_000_000_000_000,
                other => panic!("unknown unit {other:?}"),
            };
            assert_eq!(u128::from(bytes), number * factor, "{text:?}");
        }
        Err(reason) => {
            assert!(!reason.is_empty());
            assert!(
                text.parse::<u64>().is_err() || text.starts_with('+'),
                "the plain number {text:?} was refused"
            );
        }
    }
}

/// Checks durations that are sums of whole numbers with short units.
fn durations(text: &str) {
    let Ok(ms) = parse_duration(text) else { return };
    let text = text.trim();
    assert!(!text.ends_with('M') || text.contains(['T', 't']), "{text:?} can mean months");
    let term = |(number, unit): (&str, &str)| {
        let units =
            [("ms", 1), ("s", 1_000), ("m", 60_000), ("min", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
        let (_, factor) =
            units.iter().chain(&[("w", 604_800_000)]).find(|it| unit.trim().eq_ignore_ascii_case(it.0))?;
        Some(number.parse::<u128>().ok()? * factor)
    };
    let numbers = text.split(|c: char| !c.is_ascii_digit()).filter(|part| !part.is_empty());
    let units = text.split(|c: char| c.is_ascii_digit()).filter(|part| !part.is_empty());
    let sum: Option<u128> = numbers.zip(units).map(term).sum();
    assert!(sum.is_none_or(|sum| sum == u128::from(ms)), "{text:?}");
}

fn number_and_unit(text: &str) -> (u128, String) {
    let digits: String = text.trim().chars().take_while(char::is_ascii_digit).collect();
    let unit = text.trim()[digits.len()..].trim().to_ascii_lowercase();
    (digits.parse().expect("an accepted text starts with a number"), unit)
}

fn names(text: &str) {
    let is_name = (1..=64).contains(&text.len())
        && text.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '.' | '_' | '-'))
        && text.starts_with(|c: char| c.is_ascii_alphanumeric());
    match JournalName::parse(text) {
        Ok(name) => {
            assert!(is_name, "{text:?}");
            assert_eq!((name.as_str(), name.to_string().as_str()), (text, text));
        }
        Err(error) => assert!(!is_name && error.0 == text, "{text:?}"),
    }
}

/// Checks that only the exact file name of a segment is accepted as a segment.
fn files(text: &str) {
    let kind = FileKind::of(text);
    let printed = FileName::of(text).to_string();
    assert_eq!(FileName::of(&printed), FileName::of(text), "{text:?} is printed as {printed:?}");
    assert_eq!(matches!(FileName::of(text), FileName::Segment(..)), matches!(kind, FileKind::Segment { .. }));
    if let FileKind::Segment { journal, segment } = &kind {
        assert_eq!(journal.segment_file(*segment), text);
        assert!(*segment < SegmentId(u64::MAX.into()), "no record can have this number");
        assert!(!FileKind::is_doubtful(text, journal));
    }
    // Any valid journal name must also work in the names of its segments.
    if let Ok(name) = JournalName::parse(text) {
        let file = name.segment_file(SegmentId(7.into()));
        assert_eq!(FileKind::of(&file), FileKind::Segment { journal: name, segment: SegmentId(7.into()) });
    }
    if let Some((name, _)) = text.split_once('-')
        && let Ok(journal) = JournalName::parse(name)
        && text.ends_with(".seg")
    {
        let is_own = matches!(&kind, FileKind::Segment { .. });
        assert!(is_own || FileKind::is_doubtful(text, &journal), "{text:?} was ignored without a warning");
    }
}

fn scripts(text: &str) {
    if let Ok(script) = text.parse::<Script>() {
        assert_eq!(script.operations.len(), text.split_whitespace().count());
        assert_eq!(script.to_string().parse(), Ok(script), "the script changed");
    }
}

/// Lists a directory with a file whose name starts like that of a segment.
fn file_name(suffix: &str) {
    let (disk, journal) = (SimDisk::new(512), JournalName::parse("a").expect("a valid name"));
    let Ok(file) = disk.create(&format!("a-00000000000000000007.seg{suffix}")) else { return };
    disk.write_at(&file, 0, b"x").expect("the disk has space");
    // Recovery removes old copies of torn tails, so no other file may be taken for one.
    if files_of(&disk, &journal).is_ok_and(|files| files.torn_bytes > 0) {
        let place = suffix.strip_prefix(".torn-").expect("the name of a copy");
        assert!(place.splitn(2, '.').all(|number| number.parse::<u64>().is_ok()), "{suffix:?}");
    }
}

/// Creates a client, which does not connect yet.
fn address(text: &str) {
    let shown = strandline::core::remote::hide_secrets(&format!("http://u:\0@{text}?token=\0"));
    assert!(text.contains('\0') || !shown.contains('\0'), "{shown:?}");
    if Client::new(text).is_ok() && !text.starts_with("unix:") {
        let text = text.to_ascii_lowercase();
        let has_scheme = text.starts_with("http://") || text.starts_with("https://");
        assert!(has_scheme && !text.contains(['?', '#']), "{text:?}");
    }
    if let Ok(secure) = Client::new(&format!("https://{text}")) {
        assert!(secure.address().starts_with("https://") && Client::new(&format!("http://{text}")).is_ok());
    }
}

/// Checks that an accepted origin has the form in which a browser sends it.
fn origin(text: &str) {
    for text in [text.to_string(), format!("https://{text}")] {
        let Ok(origin) = text.parse::<Origin>() else { continue };
        let shown = origin.to_string();
        let is_plain = |c: char| matches!(c, 'a'..='z' | '0'..='9') || "+-._:/[]".contains(c);
        assert!(shown.chars().all(is_plain) && shown.matches('/').count() == 2, "{shown}");
        assert!(!(shown.starts_with("https://") && shown.ends_with(":443")), "{shown}");
        assert_eq!(shown.parse(), Ok(origin));
    }
}
