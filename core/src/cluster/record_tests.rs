use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;

use roxmltree::{Document, Node};

use super::super::bus_record::{ACKNOWLEDGED, EVENT, EVENTS, REMOVED, SUBSCRIBED, SubscriptionChange};
use super::super::bus_record::{decode_event, encode_event};
use super::super::numbered::CLIENTS;
use super::*;
use crate::Timestamp;
use crate::storage::{EventDraft, Filter};

const XML: &str = include_str!("../../schema/cluster.xml");

fn command() -> NumberedCommand<'static> {
    NumberedCommand { client: "shop", number: 7, command: b"buy" }
}

fn records() -> [LogRecord<'static>; 4] {
    let checked = Checked { command: Seq::new(4), digest: 5 };
    let commands = vec![Bytes::from_static(b"a"), Bytes::new(), Bytes::from_static(b"bc")];
    [
        LogRecord::Start { next_command: Seq::new(1), setup: b"setup" },
        LogRecord::Lead { previous: 9, epoch: 2, next_command: Seq::new(3), instance: 8, node: "a" },
        LogRecord::Block(Block { previous: 9, epoch: 2, first: Seq::new(6), checked, commands }),
        LogRecord::Events(EventBlock {
            previous: 9,
            instance: 8,
            first: Seq::new(6),
            events: vec![Bytes::from_static(b"a")],
            changes: vec![Bytes::from_static(b"bc"), Bytes::new()],
        }),
    ]
}

fn status() -> Status {
    Status {
        node: "a".into(),
        instance: 1,
        epoch: 2,
        role: Role::Leader,
        position: Seq::new(3),
        journal_end: Seq::new(4),
        checked: Checked { command: Seq::new(5), digest: 6 },
    }
}

#[test]
fn the_golden_bytes_stay_the_same() {
    assert_eq!(command().encode(), &b"\x08\0\x01\0\x87\x1c\0\0\x07\0\0\0\0\0\0\0\x04\0shop\x03\0\0\0buy"[..]);
    let [start, lead, block, events] = records().map(|record| record.encode());
    assert_eq!(start, &b"\x08\0\x02\0\x87\x1c\0\0\x01\0\0\0\0\0\0\0\x05\0\0\0setup"[..]);
    assert_eq!(
        lead,
        &b"\x1c\0\x03\0\x87\x1c\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\0\x09\0\0\0\x01\0a"[..]
    );
    let expected = [
        &b"\x24\0\x04\0\x87\x1c\0\0\x02\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0"
            [..],
        b"\x09\0\0\0\0\0\x03\0\x01\0\0\0a\0\0\0\0\x02\0\0\0bc",
    ];
    assert_eq!(block, expected.concat());
    assert_eq!(
        events,
        &b"\x14\0\x07\0\x87\x1c\0\0\x08\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0\x09\0\0\0\0\0\x01\0\x01\0\0\0a\0\0\x02\0\x02\0\0\0bc\0\0\0\0"[..]
    );
}

#[test]
fn events_and_changes_are_decoded_as_they_were_encoded() {
    let draft = EventDraft { domain: 3, ..EventDraft::new("placed", "/shop", b"7") };
    let encoded = encode_event(draft, Timestamp::from_millis(5));
    assert_eq!(decode_event(&encoded), Ok(draft.at(Timestamp::from_millis(5))));
    let later = encode_event(draft.at(Timestamp::from_millis(5)), Timestamp::from_millis(6));
    assert_eq!(encoded, later, "an event keeps its own time");
    let filter = Filter::all().source("/shop").event_type("placed").event_type("paid").domain(3);
    let changes = [
        SubscriptionChange::Subscribed {
            name: "billing".into(),
            filter,
            after: Some(Seq::new(4)),
            connects: true,
        },
        SubscriptionChange::Subscribed {
            name: "billing".into(),
            filter: Filter::all(),
            after: None,
            connects: false,
        },
        SubscriptionChange::Acknowledged { name: "billing".into(), sequence: Seq::new(5) },
        SubscriptionChange::Removed { name: "billing".into() },
    ];
    for change in changes {
        assert_eq!(SubscriptionChange::decode(&change.encode()), Ok(change));
    }
}

#[test]
fn records_are_decoded_as_they_were_encoded() {
    assert_eq!(NumberedCommand::decode(&command().encode()), Ok(command()));
    assert_eq!(Status::decode(&status().encode()), Ok(status()));
    for record in records() {
        let encoded = record.encode();
        assert_eq!(LogRecord::decode(&encoded), Ok(record));
        for len in 0..encoded.len() {
            assert!(matches!(LogRecord::decode(&encoded.slice(..len)), Err(SbeError::Short(_))), "{len}");
        }
    }
    let mut unknown = status().encode().to_vec();
    unknown[56] = 4;
    assert_eq!(Status::decode(&unknown), Err(SbeError::Value { field: "role", value: 4 }));
    assert!(LogRecord::decode(&command().encode()).is_err());
}

#[test]
fn ids_offsets_and_lengths_match_the_schema() {
    let document = Document::parse(XML).unwrap();
    let root = document.root_element();
    let number = |node: &Node<'_, '_>, name: &str| node.attribute(name).unwrap().parse::<u64>().unwrap();
    assert_eq!((number(&root, "id"), number(&root, "version")), (SCHEMA.id.into(), SCHEMA.version.into()));
    let templates = [
        ("Command", COMMAND),
        ("Start", START),
        ("Lead", LEAD),
        ("Block", BLOCK),
        ("Status", STATUS),
        ("Clients", CLIENTS),
        ("Events", EVENTS),
        ("Event", EVENT),
        ("Subscribed", SUBSCRIBED),
        ("Acknowledged", ACKNOWLEDGED),
        ("Removed", REMOVED),
        ("Health", super::super::health::HEALTH),
        ("Membership", super::super::membership::MEMBERSHIP),
        ("ContinuedEvent", super::super::bus_record::CONTINUED_EVENT),
        ("Features", super::super::health::FEATURES),
        ("TaggedEvent", super::super::bus_record::TAGGED_EVENT),
        ("Lineage", super::super::lineage::LINEAGE),
        ("Register", super::super::register::REGISTER),
        ("StoredSeat", super::super::register::STORED_SEAT),
        ("Mark", super::super::register::MARK),
        ("Answer", super::super::register::ANSWER),
        ("Closed", super::super::register::CLOSED),
        ("Served", super::super::register::SERVED),
        ("Outside", super::super::membership::OUTSIDE),
    ];
    let messages: Vec<_> = root.children().filter(|node| node.tag_name().name() == "message").collect();
    assert_eq!(messages.len(), templates.len());
    for (message, (name, template)) in messages.iter().zip(templates) {
        assert_eq!(message.attribute("name"), Some(name));
        assert_eq!(message.attribute("id"), Some(&*template.id.to_string()));
        assert_eq!(number(message, "blockLength"), u64::from(template.block_len));
        let mut offset = 0;
        for field in message.children().filter(|node| node.has_attribute("offset")) {
            assert_eq!(number(&field, "offset"), offset, "{name}");
            offset += match field.attribute("type") {
                Some("uint64" | "int64") => 8,
                Some("uint32") => 4,
                Some("uint8") => 1,
                other => panic!("{other:?}"),
            };
        }
        assert_eq!(offset, u64::from(template.block_len), "{name}");
    }
}
