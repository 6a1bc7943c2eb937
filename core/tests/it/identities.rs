//! The texts that name a store, a server and a call.

use std::fmt::{Debug, Display};
use std::str::FromStr;

use strandline_core::remote::{Expectation, Statement, StoreHost, StoreIdentity};
use strandline_core::storage::{CallId, HistoryId, Position};
use strandline_core::store::StoreId;

const SINGLE: &str = "0000000000000001/0000000000000002/0000000000000003";
const CURSOR: &str = "5@c0de000000000001";

pub(crate) fn history(number: u64) -> HistoryId {
    format!("{number:016x}").parse().unwrap()
}

pub(crate) fn identity(host: StoreHost) -> StoreIdentity {
    StoreIdentity { store: history(1), history: history(2), run: 3, host }
}

fn assert_text<T: Display + FromStr + PartialEq + Debug>(value: T, text: &str) {
    assert_eq!(value.to_string(), text);
    assert_eq!(text.parse().ok(), Some(value));
}

#[test]
fn identities_and_headers_have_fixed_texts() {
    assert_text(StoreId::Unknown, "unknown");
    assert_text(StoreId::Cluster, "cluster");
    assert_text(StoreId::Directory(history(1)), "0000000000000001");
    assert_text(identity(StoreHost::Node(4)), &format!("{SINGLE}/node/0000000000000004"));
    assert_text(identity(StoreHost::Alone(4)), &format!("{SINGLE}/alone/0000000000000004"));

    let identity = identity(StoreHost::Single);
    let cursors = vec![CURSOR.parse().unwrap()];
    assert_text(Expectation::Store(history(1)), "0000000000000001");
    assert_text(Expectation::Exactly { identity, cursors: cursors.clone() }, &format!("{SINGLE} {CURSOR}"));
    let statement = Statement { identity, has: cursors, lacks: vec![Position::START] };
    assert_text(statement, &format!("{SINGLE} {CURSOR} !0@0000000000000000"));
}

#[test]
fn a_header_has_a_whole_identity_and_at_most_16_cursors() {
    let cursors = |count| format!(" {CURSOR}").repeat(count);
    assert!(format!("{SINGLE}{}", cursors(16)).parse::<Expectation>().is_ok());
    for end in ["0", "/node", "/alone/4", "/other/0000000000000004", " 5", " !5", &cursors(17)] {
        let header = format!("{SINGLE}{end}");
        assert!(header.parse::<Expectation>().is_err(), "{header}");
        assert!(header.parse::<Statement>().is_err(), "{header}");
    }
}

#[test]
fn the_id_of_a_call_has_exactly_32_lower_case_digits() {
    let digits = "000000000000000000000000000009af";
    let id = CallId(0x9af);
    assert_eq!(id.tag(), format!("strandline.call:{digits}"));
    assert_eq!(CallId::of_tag(&id.tag()), Some(id));
    assert_eq!(CallId::of_tag(digits), None);
    for text in ["9af", &format!("0{digits}"), &digits.to_uppercase(), &digits.replacen('0', "+", 1)] {
        assert_eq!(CallId::parse(text), None, "{text}");
    }
}
