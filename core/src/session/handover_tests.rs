use alloc::vec;

use roxmltree::Document;

use super::*;

fn handover() -> Handover {
    let mut digest = EventDigest::default();
    digest.update_encoded(b"abc");
    let position = Position { command: Seq::new(9), next_event: Seq::new(12), digest };
    Handover {
        previous: "a/1".into(),
        engine: "a/2".into(),
        from: Seq::new(5),
        position,
        differing: 2,
        computed: [7; 32],
    }
}

#[test]
fn the_golden_bytes_of_a_handover_stay_the_same() {
    let initial_hash: [u32; 8] = [
        0x6a09_e667,
        0xbb67_ae85,
        0x3c6e_f372,
        0xa54f_f53a,
        0x510e_527f,
        0x9b05_688c,
        0x1f83_d9ab,
        0x5be0_cd19,
    ];
    let golden = [
        &b"\0\0\x06\0\x86\x1c\x03\0"[..], // no fixed fields, message 6, schema 7302, version 3
        &[104, 0, 1, 0],                  // one entry
        &[9_u64, 12, 5, 2].map(u64::to_le_bytes).concat(),
        &initial_hash.map(u32::to_le_bytes).concat(),
        &3_u64.to_le_bytes(),
        &[7; 32],
        b"\x03\0abc\x03\0a/1\x03\0a/2",
    ]
    .concat();
    assert_eq!(Handover::encode(&[handover()]).unwrap(), golden);
    assert_eq!(Handover::decode(&golden), Ok(vec![handover()]));
    assert!((0..golden.len()).all(|len| Handover::decode(&golden[..len]).is_err()));
    assert_eq!(Handover::encode(&[]), None);
}

#[test]
fn a_handover_that_begins_after_its_boundary_is_refused() {
    let record = Handover::encode(&[Handover { from: Seq::new(10), ..handover() }]).unwrap();
    assert_eq!(Handover::decode(&record), Err(SbeError::TooHigh("start of a handover")));
}

#[test]
fn the_offsets_of_a_handover_match_the_schema() {
    let document = Document::parse(include_str!("../../schema/session.xml")).unwrap();
    let message = document.descendants().find(|node| node.attribute("name") == Some("Handovers")).unwrap();
    assert_eq!(message.attribute("id").unwrap().parse(), Ok(HANDOVERS.id));
    let mut offset = 0;
    for field in message.descendants().filter(|node| node.has_tag_name("field")) {
        assert_eq!(field.attribute("offset").unwrap().parse(), Ok(offset));
        offset += match field.attribute("type").unwrap() {
            "uint32" => 4,
            "uint64" => 8,
            "sha256" => 32,
            other => panic!("{other}"),
        };
    }
    assert_eq!(offset, ENTRY_LEN);
}
