//! Typed events return unchanged, or fail with the number of the event.

use std::collections::BTreeMap;
use std::process::Command;

use serde::{Deserialize, Serialize};
use strandline::{
    Config, DecodeError, Directory, EventStore, Filter, OwnedDraft, Seq, StoreError, TypedEvent,
};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Contact {
    mail: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Bank {
    Registered(Option<Contact>),
    #[serde(alias = "deposited")]
    Paid {
        cents: i64,
        #[serde(default)]
        note: String,
    },
    #[serde(skip_serializing)]
    PaidEuros {
        euros: i64,
    },
    Rated {
        rate: f64,
        cap: Option<f64>,
    },
    Listed {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        items: Vec<u8>,
    },
    Wide {
        amount: u128,
        seats: BTreeMap<u32, u8>,
    },
    Hook(serde_json::Value),
    Closed {},
    Unit,
}

impl TypedEvent for Bank {
    const SOURCE: &str = "/bank";

    fn tags(&self) -> Vec<String> {
        vec!["account:7".into()]
    }
}

/// Stores the event as number 2, and decodes it.
fn stored(draft: OwnedDraft) -> Result<Bank, DecodeError> {
    let store = EventStore::open_with(&Directory::in_memory(), Config::default()).unwrap();
    store.append(&[raw("earlier", ""), draft]).unwrap();
    store.select(Filter::all()).load().unwrap()[1].decode()
}

fn raw(event_type: &str, payload: &str) -> OwnedDraft {
    OwnedDraft::new(event_type, "/bank", payload)
}

#[test]
fn the_variant_is_the_type_and_its_fields_are_the_payload() {
    let encoded = Bank::Paid { cents: 5, note: "ä".into() }.encode().unwrap();
    assert_eq!(encoded, raw("paid", r#"{"cents":5,"note":"ä"}"#).tag("account:7"));
}

#[test]
fn values_return_unchanged() {
    let registered = Bank::Registered(Some(Contact { mail: "a@example.org".into() }));
    let wide = Bank::Wide { amount: u128::MAX, seats: [(1, 2)].into() };
    for event in [registered, wide, Bank::Closed {}, Bank::Rated { rate: 0.1 + 0.2, cap: None }] {
        assert_eq!(stored(event.encode().unwrap()).unwrap(), event);
    }
    for divisor in 1..5_000 {
        Bank::Rated { rate: 1000.0 / f64::from(divisor), cap: None }.encode().unwrap();
    }
}

#[test]
fn older_and_newer_shapes_and_cloud_events_are_read() {
    let cloud_event = r#"{"specversion":"1.0","id":"1","source":"/s","type":"paid","data":{"cents":5}}"#;
    for draft in [
        raw("deposited", r#"{"cents":5}"#),
        raw("paid", r#"{"cents":5,"newer":1}"#),
        raw("paid", cloud_event),
    ] {
        assert_eq!(stored(draft).unwrap(), Bank::Paid { cents: 5, note: String::new() });
    }
    assert_eq!(stored(raw("paid_euros", r#"{"euros":5}"#)).unwrap(), Bank::PaidEuros { euros: 5 });
    assert_eq!(stored(raw("closed", "")).unwrap(), Bank::Closed {});
}

#[test]
fn an_unknown_type_or_a_bad_payload_fails_with_the_number_of_the_event() {
    for (event_type, payload, reason) in [
        ("mail.sent", "", "unknown variant `mail.sent`, expected one of `registered`, "),
        ("paid", r#"{"cnets":5}"#, "missing field `cents`"),
        ("paid", r#"{"cents":1.5}"#, "a field has an invalid value, expected i64 at line 1 column 12"),
        ("paid", r#"{"cents":"secret"}"#, "a field has an invalid value, expected i64"),
        ("paid", r#"{"cents":5} x"#, "trailing characters"),
        ("registered", "null", "its content is `null`, but it is not erased"),
    ] {
        let error = stored(raw(event_type, payload)).unwrap_err();
        assert_eq!(error.seq(), Seq::new(2));
        let start = format!("cannot decode event 2 of type `{event_type}`: {reason}");
        assert!(error.to_string().starts_with(&start), "{error}");
    }
}

#[test]
fn a_value_that_cannot_be_read_back_is_refused() {
    let cloud_event =
        serde_json::json!({"specversion": "1.0", "id": "1", "source": "/s", "type": "t", "data": {}});
    for event in [
        Bank::Rated { rate: f64::NAN, cap: None },
        Bank::Rated { rate: 1.0, cap: Some(f64::INFINITY) },
        Bank::Listed { items: vec![] },
        Bank::Hook(cloud_event),
        Bank::PaidEuros { euros: 1 },
        Bank::Registered(None),
        Bank::Unit,
    ] {
        assert!(matches!(event.encode(), Err(StoreError::Invalid { .. })), "{event:?}");
    }
}

#[test]
fn an_erased_event_is_none_or_an_error_that_says_so() {
    let root = tempfile::tempdir().unwrap();
    let store = EventStore::open(root.path()).unwrap();
    let registered = Bank::Registered(Some(Contact { mail: "a@example.org".into() }));
    store
        .append(&[registered.encode().unwrap(), Bank::Closed {}.encode().unwrap(), raw("other", "{}")])
        .unwrap();
    store.close().unwrap();
    drop(store);
    let mut erase = Command::new(env!("CARGO_BIN_EXE_strandline-for-tests"));
    let erased = erase
        .arg("erase")
        .arg(root.path())
        .args(["--event", "1", "--event", "2", "--event", "3", "--yes"])
        .output()
        .unwrap();
    assert!(erased.status.success(), "{erased:?}");

    let events = EventStore::open(root.path()).unwrap().select(Filter::all()).load().unwrap();
    assert_eq!(events[0].decode(), Ok(Bank::Registered(None)));
    let reason = |index: usize| events[index].decode::<Bank>().unwrap_err().to_string();
    assert!(reason(1).starts_with("cannot decode event 2 of type `closed`: it is erased"), "{}", reason(1));
    assert!(reason(2).contains("unknown variant `other`"), "{}", reason(2));
}
