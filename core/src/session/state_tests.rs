use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;

use roxmltree::{Document, Node};

use super::*;
use crate::session::handover::ENTRY_LEN;

const XML: &str = include_str!("../../schema/session.xml");

fn snapshot() -> Snapshot {
    let mut digest = EventDigest::default();
    digest.update_encoded(&[7; 70]);
    Snapshot {
        pieces: Seq::new(1)..Seq::new(2),
        position: Position { command: Seq::new(3), next_event: Seq::new(4), digest },
        skipped: vec![Seq::new(5), Seq::new(6)],
        setup: Bytes::from_static(b"setup"),
        format: 0,
    }
}

#[test]
fn records_are_decoded_as_they_were_encoded() {
    let snapshot = snapshot();
    assert_eq!(StateRecord::decode(&snapshot.encode()), Ok(StateRecord::Snapshot(snapshot.clone())));
    let skipped = StateRecord::encode_skipped(Seq::new(9));
    assert_eq!(&skipped[..], b"\x08\0\x04\0\x86\x1c\x01\0\x09\0\0\0\0\0\0\0");
    assert_eq!(StateRecord::decode(&skipped), Ok(StateRecord::Skipped(Seq::new(9))));
    for record in [snapshot.encode(), skipped] {
        for len in 0..record.len() {
            assert!(matches!(StateRecord::decode(&record[..len]), Err(SbeError::Short(_))), "{len}");
        }
    }
}

#[test]
fn pieces_are_packed_into_records_and_keep_their_order() {
    // The first record is full because of the number of its pieces, and the second one because of their size.
    let mut pieces: Vec<Vec<u8>> = (0..70_000).map(|n| vec![7; n % 2]).collect();
    pieces.extend([vec![1; 700_000], vec![2; 700_000]]);
    let mut packer = Packer::new();
    let mut records: Vec<_> = pieces.iter().filter_map(|piece| packer.add(piece)).collect();
    records.extend(packer.finish());
    assert_eq!(records.len(), 3);
    assert!(records.iter().all(|record| record.len() < PACK_BYTES));
    let mut found = Vec::new();
    for record in &records {
        let Ok(StateRecord::Pieces(pieces)) = StateRecord::decode(record) else { panic!("no pieces") };
        found.extend(pieces.map(|piece| piece.unwrap().to_vec()));
    }
    assert!(found == pieces);
    assert_eq!(packer.finish(), None);
}

/// Returns the fields of a message in the order in which they are encoded, with their lengths.
/// Variable-length data begins with a field for its size. For such data, only that field is counted.
fn fields(message: Node<'_, '_>) -> Vec<(String, usize)> {
    let len = |node: &Node<'_, '_>| match node.attribute("type") {
        Some("uint64") => 8,
        Some("uint32" | "varBytes") => 4,
        Some("varData16") => 2,
        None => 4, // the header of a group
        other => panic!("{other:?}"),
    };
    let children = message.children().filter(Node::is_element);
    children.map(|node| (node.attribute("name").unwrap().to_string(), len(&node))).collect()
}

#[test]
fn ids_offsets_and_lengths_match_the_schema() {
    let document = Document::parse(XML).unwrap();
    let root = document.root_element();
    let number = |node: &Node<'_, '_>, name: &str| node.attribute(name).unwrap().parse::<u64>().unwrap();
    assert_eq!((number(&root, "id"), number(&root, "version")), (SCHEMA.id.into(), SCHEMA_4.version.into()));
    for (name, template, count, encoded) in [
        ("Pieces", PIECES, 0, {
            let mut packer = Packer::new();
            packer.add(b"1234567");
            packer.finish().unwrap()
        }),
        ("Snapshot", SNAPSHOT_4, 14, Snapshot { format: 1, ..snapshot() }.encode()),
        ("Withdrawal", WITHDRAWAL, 1, Withdrawal { command: Seq::new(1) }.encode()),
        ("Skipped", SKIPPED, 1, StateRecord::encode_skipped(Seq::new(1))),
    ] {
        let message = root.children().find(|node| node.attribute("name") == Some(name)).unwrap();
        assert_eq!(number(&message, "id"), u64::from(template.id));
        assert_eq!(number(&message, "blockLength"), u64::from(template.block_len));
        assert_eq!(u16::from(encoded[0]), template.block_len);
        let mut offset = 0;
        let fixed: Vec<_> = message.children().filter(|node| node.has_attribute("offset")).collect();
        for (field, (name, len)) in fixed.iter().zip(fields(message)) {
            assert_eq!(number(field, "offset"), offset, "{name}");
            offset += len as u64;
        }
        assert_eq!(offset, u64::from(template.block_len), "{name}");
        assert_eq!(fixed.len(), count, "{name}");
    }
    let names: Vec<_> = root.descendants().filter(|node| node.has_tag_name("group")).collect();
    let entries: Vec<_> = names.iter().map(|group| number(group, "blockLength")).collect();
    assert_eq!(entries, [0, u64::from(SKIPPED_ENTRY_LEN), u64::from(ENTRY_LEN)]);
}

#[test]
fn the_golden_bytes_of_a_snapshot_stay_the_same() {
    let encoded = snapshot().encode();
    let expected = [
        &b"\x48\0\x03\0\x86\x1c\x01\0"[..],
        &[1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0],
        &[3, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0],
        &encoded[40..72],
        &[70, 0, 0, 0, 0, 0, 0, 0],
        &[8, 0, 2, 0, 5, 0, 0, 0, 0, 0, 0, 0, 6, 0, 0, 0, 0, 0, 0, 0],
        &[6, 0, 7, 7, 7, 7, 7, 7],
        &b"\x05\0\0\0setup"[..],
    ]
    .concat();
    assert_eq!(encoded, expected);
}

#[test]
fn a_format_follows_the_fixed_fields_of_version_1() {
    let plain = snapshot().encode();
    let named = Snapshot { format: 7, ..snapshot() };
    let expected = [&b"\x4c\0\x03\0\x86\x1c\x04\0"[..], &plain[8..80], &[7, 0, 0, 0], &plain[80..]].concat();
    assert_eq!(named.encode(), expected);
    assert_eq!(StateRecord::decode(&expected), Ok(StateRecord::Snapshot(named)));
}

#[test]
fn skipped_commands_without_bytes_are_refused() {
    let header = [SNAPSHOT.block_len, SNAPSHOT.id, SCHEMA.id, 0].map(u16::to_le_bytes).concat();
    let group = [0, 1_000].map(u16::to_le_bytes).concat();
    let record = [&header[..], &[0; 72], &group, &[0; 6]].concat();
    assert_eq!(StateRecord::decode(&record), Err(SbeError::Short("skipped command")));
}

#[test]
fn the_golden_bytes_of_a_withdrawal_stay_the_same() {
    let withdrawal = Withdrawal { command: Seq::new(9) };
    let encoded = withdrawal.encode();
    assert_eq!(&encoded[..], b"\x08\0\x05\0\x86\x1c\x02\0\x09\0\0\0\0\0\0\0");
    assert_eq!(Withdrawal::decode(&encoded), Some(withdrawal));
    assert!((0..encoded.len()).all(|len| Withdrawal::decode(&encoded[..len]).is_none()));
}
