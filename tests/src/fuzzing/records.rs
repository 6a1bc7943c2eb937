//! Decodes the records of subscriptions, sessions and clusters, manifests and switches. The input is a list
//! of records, with [`SEPARATOR`] between them.

use std::fmt::Debug;

use bytes::Bytes;
use strandline::core::cluster::{
    Label, LogRecord, Membership, Numbered, NumberedCommand, Report, Status, SubscriptionChange, continues,
    decode_event, encode_in_batch,
};
use strandline::core::directory::copy::Switch;
use strandline::core::sbe::SbeError;
use strandline::core::session::{Handover, Setup, StateRecord};
use strandline::core::storage::manifest::ManifestFile;
use strandline::core::{Engine, Part, Seq, Timestamp};
use strandline_exchange::{Exchange, ExchangeSetup, Instrument};

use super::subscription_records;

/// The bytes between two records in an input of the target `records`.
pub const SEPARATOR: &[u8] = b"\n--\n";

/// The length of the block, the message and the schema of a snapshot in version 1. A newer version has the format too.
const SNAPSHOT_WITHOUT_FORMAT: [u8; 6] = [72, 0, 3, 0, 0x86, 0x1c];

/// Decodes a record. Returns its fields as text, and its new encoding.
type Codec = fn(&[u8]) -> Result<(String, Bytes), SbeError>;

const CODECS: [Codec; 8] = [
    |bytes| Setup::decode(bytes).map(|it| described(&it, it.encode())),
    |bytes| NumberedCommand::decode(bytes).map(|it| described(&it, it.encode())),
    |bytes| Status::decode(bytes).map(|it| described(&it, it.encode())),
    |bytes| SubscriptionChange::decode(bytes).map(|it| described(&it, it.encode())),
    |bytes| {
        let continues = continues(bytes);

        decode_event(bytes)
            .map(|it| described(&(it, continues), encode_in_batch(it, Timestamp::default(), continues)))
    },
    |bytes| {
        let bytes = Bytes::copy_from_slice(bytes);
        LogRecord::decode(&bytes).map(|it| described(&(&it, it.next_number()), it.encode()))
    },
    recode_state,
    |bytes| Handover::decode(bytes).map(|it| described(&it, Handover::encode(&it).expect("never empty"))),
];

pub(super) fn run(mut bytes: &[u8]) {
    let mut records = Vec::new();
    while let Some(at) = bytes.windows(SEPARATOR.len()).position(|window| window == SEPARATOR) {
        records.push(&bytes[..at]);
        bytes = &bytes[at + SEPARATOR.len()..];
    }
    records.push(bytes);
    let accepted = CODECS.iter().filter(|codec| check_codec(**codec, records[0])).count();
    assert!(accepted <= 1, "{accepted} record types accept the same bytes");
    subscription_records::check(&records);
    check_saved_engine(&records);
    check_directory_files(records[0]);
    check_register(records[0]);
}

/// Decodes a report and a label. The label also gets the bytes as hexadecimal digits.
fn check_register(bytes: &[u8]) {
    if let Some(report) = Report::decode(bytes) {
        assert_eq!(Status::decode(&report.health.encode_after(&report.status)), Status::decode(bytes));
    }
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    for text in [&*String::from_utf8_lossy(bytes), &digits] {
        let label = Label::parse(1, Some(text));
        assert_eq!(Label::parse(1, Some(&label.text())), label);
    }
}

/// Decodes a manifest, a membership and a switch. They also get the right checksum, which a fuzzer would
/// rarely find.
fn check_directory_files(bytes: &[u8]) {
    let checksum = crc32c::crc32c(bytes);
    for file in [bytes, &[bytes, &checksum.to_le_bytes()].concat()] {
        let Some(membership) = Membership::decode(file) else { continue };
        assert_eq!(Membership::decode(&membership.encode()), Some(membership));
    }
    for file in [bytes, &[bytes, &checksum.to_le_bytes()].concat().repeat(2)] {
        let Ok(ManifestFile { manifest, .. }) = ManifestFile::decode(file) else { continue };
        assert_eq!(ManifestFile::decode(&manifest.encode_file()).map(|file| file.manifest), Ok(manifest));
    }
    for file in [bytes, &[bytes, format!("{checksum:08x}\n").as_bytes()].concat()] {
        let Some(switch) = Switch::decode(file) else { continue };
        let mut names = switch.changes().flat_map(|(file, to)| [Some(file), to]).flatten();
        assert!(
            names.all(|name| !name.contains('/') && !name.starts_with('.')),
            "a switch leaves its directory"
        );
    }
}

fn described(record: &dyn Debug, encoded: Bytes) -> (String, Bytes) {
    (format!("{record:?}"), encoded)
}

/// Returns whether the codec accepts the bytes.
fn check_codec(codec: Codec, bytes: &[u8]) -> bool {
    let Ok((fields, encoded)) = codec(bytes) else { return false };
    // A record of an older version may lack fixed fields.
    assert!(encoded.len() <= bytes.len() + 128, "{} bytes became {}", bytes.len(), encoded.len());
    let wanted = Ok((fields, encoded.clone()));
    assert_eq!(codec(&encoded), wanted, "the record changed");
    assert!(codec(&encoded[..encoded.len() - 1]).is_err(), "a record without its end was accepted");
    let block_len = u16::from_le_bytes([encoded[0], encoded[1]]);
    let (block, rest) = encoded[8..].split_at(block_len.into());
    let omitted: &[u8] = if encoded.starts_with(&SNAPSHOT_WITHOUT_FORMAT) { &[0; 4] } else { &[] };
    let block = [block, omitted, b"new"].concat();
    let block_len = u16::try_from(block.len()).expect("a short block");
    let newer = [&block_len.to_le_bytes(), &encoded[2..6], &[9, 0], &block, rest, b"new"];
    assert_eq!(codec(&newer.concat()), wanted, "the fields of a newer version were not skipped");
    true
}

fn recode_state(bytes: &[u8]) -> Result<(String, Bytes), SbeError> {
    Ok(match StateRecord::decode(bytes)? {
        StateRecord::Skipped(command) => described(&command, StateRecord::encode_skipped(command)),
        StateRecord::Snapshot(snapshot) => {
            let mut digest = snapshot.position.digest.clone();
            digest.update(Seq::new(1), b"the next event");
            described(&(&snapshot, digest.finish()), snapshot.encode())
        }
        StateRecord::Pieces(pieces) => {
            let pieces = pieces.collect::<Result<Vec<_>, _>>()?;
            let count = u16::try_from(pieces.len()).expect("a count has 16 bits");
            let mut encoded = [0, 2, 7302, 1, 0, count].map(u16::to_le_bytes).concat();
            for piece in &pieces {
                encoded.extend(u32::try_from(piece.len()).expect("a short input").to_le_bytes());
                encoded.extend(*piece);
            }
            described(&pieces, encoded.into())
        }
    })
}

/// Uses the records as the pieces of a snapshot: the clients of a cluster, then the lines of the exchange.
fn check_saved_engine(pieces: &[&[u8]]) {
    for part in [Part::Command, Part::Event, Part::Piece] {
        let _ = Numbered::<Exchange>::describe(part, pieces[0]);
    }
    let Some(saved) = restore_and_save(pieces) else { return };
    let again = restore_and_save(&saved).expect("a saved state can be restored");
    assert_eq!(again[1..], saved[1..], "the exchange changed");
    // Clients with the same last command have no fixed order. No session has such clients.
    let [again, saved] = [again, saved].map(|mut pieces| {
        pieces[0].sort_unstable();
        pieces.swap_remove(0)
    });
    assert_eq!(again, saved, "the clients changed");
}

fn restore_and_save(pieces: &[impl AsRef<[u8]>]) -> Option<Vec<Vec<u8>>> {
    let gold = Instrument { instrument: 1, reference: 1_000, band: 100, tick: 5, lot: 1, symbol: "G".into() };
    let setup = ExchangeSetup { time: 1, opens_at: 0, closes_at: 86_400, instruments: vec![gold] };
    let mut engine = Numbered::<Exchange>::start(&setup.to_bytes()).expect("a valid setup");
    pieces.iter().try_for_each(|piece| engine.restore(piece.as_ref())).ok()?;
    let mut saved = Vec::new();
    engine.save(&mut |piece| saved.push(piece.to_vec()));
    Some(saved)
}
