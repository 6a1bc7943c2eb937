//! A typed value comes back as it was stored, or is refused. Plain serde is the reference.

use std::collections::BTreeMap;
use std::fmt::Debug;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use strandline::{DecodeError, Event, OwnedDraft, Seq, Tags, Timestamp, TypedEvent};

trait Field: Clone + Debug + PartialEq + Serialize + DeserializeOwned {}

impl<T: Clone + Debug + PartialEq + Serialize + DeserializeOwned> Field for T {}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Holder<T> {
    #[serde(rename = "held")]
    Held(T),
}

impl<T: Field> TypedEvent for Holder<T> {
    const SOURCE: &str = "/test";

    fn tags(&self) -> Vec<String> {
        Vec::new()
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Plain<T> {
    value: T,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Flat<T> {
    #[serde(flatten)]
    inner: Plain<T>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Newtype<T>(T);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum External<T> {
    One(T),
    Pair(u8, T),
    Named { value: T },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged<T> {
    Named { value: T },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged<A, B> {
    First(A),
    Second(B),
}

fn decode<E: DeserializeOwned>(event_type: &str, payload: &str) -> Result<E, DecodeError> {
    let event = Event {
        seq: Seq::new(1),
        timestamp: Timestamp::default(),
        domain: 1,
        event_type,
        source: "/test",
        tags: Tags::NONE,
        payload: payload.as_bytes(),
    };
    event.decode()
}

fn payload<T: Field>(json: &str) -> Result<T, DecodeError> {
    decode("held", json).map(|Holder::Held(value)| value)
}

fn field<T: Field>(json: &str) -> Result<T, DecodeError> {
    payload(&format!(r#"{{"value":{json}}}"#)).map(|Plain { value }| value)
}

/// What plain serde reads back is also what 0.7.0 has stored, so these events must stay readable.
fn assert_agrees_with_serde<T: Field>(value: T) {
    let json = serde_json::to_string(&value).unwrap();
    let is_readable = serde_json::from_str::<T>(&json).is_ok_and(|read| read == value);
    let encoded = Holder::Held(value.clone()).encode();
    if is_readable {
        assert_eq!(payload(&json), Ok(value), "{json}");
        assert_eq!(encoded.unwrap(), OwnedDraft::new("held", "/test", json));
    } else if encoded.is_ok() {
        assert_eq!(payload(&json), Ok(value), "{json}");
    }
}

fn assert_agrees_in_each_shape<T: Field>(value: &T) {
    let value = || value.clone();
    assert_agrees_with_serde(Plain { value: value() });
    assert_agrees_with_serde(Flat { inner: Plain { value: value() } });
    assert_agrees_with_serde(Plain { value: BTreeMap::from([(7, vec![Some(Newtype(value())), None])]) });
    let variants = [External::One(value()), External::Pair(1, value()), External::Named { value: value() }];
    assert_agrees_with_serde(Plain { value: variants });
    assert_agrees_with_serde(Plain { value: Tagged::Named { value: value() } });
}

#[test]
fn generated_values_in_each_shape_agree_with_plain_serde() {
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..100 {
        let shift = random.random_range(0..64);
        let integer = random.random::<i64>() >> shift;
        // Quarters near 2^50 have two shortest notations.
        let quarters = (random.random::<u64>() >> 11) as f64 / 4.0;
        for float in [f64::from_bits(random.random()), integer as f64, quarters] {
            assert_agrees_in_each_shape(&float);
            assert_agrees_in_each_shape(&Value::from(float));
        }
        assert_agrees_in_each_shape(&f32::from_bits(random.random()));
        assert_agrees_in_each_shape(&(random.random::<i128>() >> (2 * shift)));
        assert_agrees_in_each_shape(&Decimal::from_i128_with_scale(
            random.random::<i128>() >> 32,
            shift % 29,
        ));
        assert_agrees_in_each_shape(&format!("\\\"{integer}.{shift}e9 {}", random.random::<char>()));
    }
}

#[test]
fn a_generated_decimal_is_read_exactly_or_refused() {
    let mut random = StdRng::seed_from_u64(2);
    for _ in 0..3_000 {
        let digits = random.random::<i128>() >> random.random_range(32..127);
        let exact = Decimal::from_i128_with_scale(digits, random.random_range(0..9));
        let text = exact.to_string();
        assert_eq!(field(&format!("\"{text}\"")), Ok(exact));
        match field::<Decimal>(&text) {
            Ok(read) => assert_eq!(read, exact),
            Err(error) => assert!(digits.abs() >= 10_i128.pow(15), "{text}: {error}"),
        }
        if exact.scale() > 0 {
            assert_eq!(field::<f64>(&text), Ok(text.parse().unwrap()));
        }
    }
}

#[test]
fn a_number_that_would_be_rounded_is_refused() {
    let long = "1.123456789012345678";
    for error in [
        field::<Decimal>(long).unwrap_err(),
        field::<Decimal>("1125899906842624.2").unwrap_err(),
        field::<Decimal>("1e-30").unwrap_err(),
        field::<Decimal>(r#""0.12345678901234567890123456789012""#).unwrap_err(),
        field::<Decimal>(r#""12345678901234567890.1234567890123""#).unwrap_err(),
        field::<Vec<External<Option<Decimal>>>>(&format!(r#"[{{"Pair":[1,{long}]}}]"#)).unwrap_err(),
        payload::<Flat<Decimal>>(&format!(r#"{{"note":"\"","value":{long}}}"#)).unwrap_err(),
        field::<f64>("9007199254740993").unwrap_err(),
        field::<f64>("18446744073709551617").unwrap_err(),
        field::<f64>("1e-400").unwrap_err(),
        field::<f32>("-16777217").unwrap_err(),
    ] {
        assert!(error.reason().starts_with("a number would be rounded"), "{error}");
    }
}

#[test]
fn a_float_takes_the_nearest_value_of_a_fraction_and_leaves_other_fields_alone() {
    let read = field::<(f64, Decimal, f64, f64)>(
        "[0.10000000000000001,19.90,1152921504606846976,1152921504606847000]",
    );
    assert_eq!(read, Ok((0.1, Decimal::new(199, 1), (1_u64 << 60) as f64, (1_u64 << 60) as f64)));
    assert_eq!(field::<Value>("0.10000000000000001").unwrap().as_f64(), Some(0.1));
    let ignored = payload(r#"{"newer":1.123456789012345678,"value":1.5}"#);
    assert_eq!(ignored, Ok(Plain { value: Decimal::new(15, 1) }));
}

/// Plain serde fails here with `--features serde_json/arbitrary_precision`.
#[test]
fn a_float_is_read_through_a_buffer_with_any_features_of_serde_json() {
    assert_eq!(payload(r#"{"value":19.90}"#), Ok(Flat { inner: Plain { value: 19.9 } }));
    assert_eq!(field(r#"{"kind":"Named","value":1e-7}"#), Ok(Tagged::Named { value: 1e-7 }));
    assert_eq!(field("0.5"), Ok(Untagged::<bool, f64>::Second(0.5)));
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Sale {
    seats: u32,
}

#[test]
fn a_struct_in_the_place_of_the_enum_is_refused() {
    let json = r#"{"seats":4}"#;
    for error in [
        decode::<Sale>("sold", json).unwrap_err(),
        decode::<Flat<Option<u8>>>("sold", json).unwrap_err(),
        decode::<Newtype<Sale>>("sold", json).unwrap_err(),
        decode::<Untagged<bool, Sale>>("sold", json).unwrap_err(),
    ] {
        assert!(error.reason().starts_with("the type to decode is not an enum"), "{error}");
        assert!(!error.is_unknown_type());
    }
}

#[test]
fn a_variant_that_holds_an_enum_is_not_encoded_but_still_decoded() {
    let inner = External::Named { value: 2 };
    let error = Holder::Held(inner.clone()).encode().unwrap_err();
    assert!(error.to_string().contains("its variant holds an enum"), "{error}");
    assert_eq!(payload(r#"{"Named":{"value":2}}"#), Ok(inner));
}

#[test]
fn an_unknown_type_differs_from_an_unknown_variant_in_the_payload() {
    assert!(decode::<Holder<Sale>>("other", "{}").unwrap_err().is_unknown_type());
    assert!(!field::<External<u8>>(r#"{"Other":1}"#).unwrap_err().is_unknown_type());
    assert!(!payload::<Sale>("{").unwrap_err().is_unknown_type());
}

#[test]
fn an_error_has_no_part_of_the_payload() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Closed {}

    for error in [
        field::<Closed>(r#"{"x, expected secret":1}"#).unwrap_err(),
        field::<jiff::civil::Date>(r#""secret""#).unwrap_err(),
        field::<jiff::ZonedDateTime>(r#""2027-01-04T10:30:00Z[secret]""#).unwrap_err(),
        field::<External<u8>>(r#"{"x, expected secret":1}"#).unwrap_err(),
        field::<BTreeMap<u8, u8>>(r#"{"secret":1}"#).unwrap_err(),
        field::<Decimal>(r#""secret""#).unwrap_err(),
    ] {
        assert!(!format!("{error} {error:?}").contains("secret"), "{error}");
    }
}
