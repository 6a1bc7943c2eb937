//! What one pass over a payload has seen, and which numbers a type keeps.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString as _};
use core::any::type_name;
use core::cell::{Cell, OnceCell};
use core::fmt::Display;

use serde::de::Error;

use crate::base::content::json::is_same_value;
use crate::base::content::rounded_numbers;

pub(super) const INEXACT: &str =
    "a number would be rounded; store it as a string, and read it with a type that holds all its digits";
pub(super) const NOT_AN_ENUM: &str = "the type to decode is not an enum; use an enum with a variant for each type of event, without `serde(tag)` or `serde(untagged)`";

#[derive(Default)]
pub(super) struct Reading<'a> {
    json: &'a [u8],
    /// The numbers that a float changes, after the bits of that float. Most payloads never need them.
    rounded: OnceCell<BTreeSet<(u64, String)>>,
    /// Whether the variant has requested named fields.
    has_fields: Cell<bool>,
    /// Whether the type has recognised the name, or has requested the payload.
    pub(super) has_variant: Cell<bool>,
    /// Whether the variant holds an enum instead of fields.
    pub(super) holds_enum: Cell<bool>,
    /// Whether a type has got a number as a map, which it may not understand.
    pub(super) has_number_as_map: Cell<bool>,
    /// Whether it gets a float instead.
    pub(super) converts_numbers: bool,
}

impl<'a> Reading<'a> {
    pub(super) fn new(json: &'a [u8]) -> Self {
        Self { json, ..Self::default() }
    }

    /// Refuses another type in the place of the enum, because it could take the type of the event for an unknown field.
    pub(super) fn require_variant<E: Error>(&self) -> Result<(), E> {
        if self.has_variant.get() { Ok(()) } else { Err(E::custom(NOT_AN_ENUM)) }
    }

    pub(super) fn begin_struct<E: Error>(&self) -> Result<(), E> {
        self.has_fields.set(true);
        self.require_variant()
    }

    pub(super) fn begin_enum(&self) {
        if self.has_variant.get() && !self.has_fields.get() {
            self.holds_enum.set(true);
        }
    }

    /// Whether the target has the stored number if it gets this float.
    pub(super) fn keeps_float(&self, target: Target, value: f64) -> bool {
        match target {
            // A smaller integer arrives as an integer.
            Target::F32 | Target::F64 | Target::Json if value != 0.0 && value.abs() < i64::MAX as f64 => true,
            Target::F32 | Target::F64 | Target::Json => self.rounded_to(value).all(|text| {
                let is_fraction = text.contains(['.', 'e', 'E']);
                value != 0.0 && (is_fraction || prints_as(value, text))
            }),
            Target::Decimal => {
                self.rounded_to(value).next().is_none() && target.keeps_string(&value.to_string())
            }
            // If two notations are equally short and near, `serde_json` may write the other one.
            Target::Other => self.rounded_to(value).all(|text| {
                serde_json::to_vec(&value).is_ok_and(|written| is_same_value(&written, text.as_bytes()))
            }),
        }
    }

    /// Returns the stored numbers that the parser rounds to this float.
    fn rounded_to(&self, value: f64) -> impl Iterator<Item = &str> {
        let rounded = self.rounded.get_or_init(|| {
            let numbers = rounded_numbers(self.json).into_iter();
            numbers.map(|(nearest, text)| (nearest.to_bits(), text.into())).collect()
        });
        let bits = value.to_bits();
        let from_value = rounded.range((bits, String::new())..);
        from_value.map_while(move |(nearest, text)| (*nearest == bits).then_some(text.as_str()))
    }
}

/// The type that gets a value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    F32,
    F64,
    /// A `serde_json::Value`, which holds a fraction as a float.
    Json,
    /// A `rust_decimal::Decimal`, which rounds what it cannot hold.
    Decimal,
    /// This includes the buffer of `serde(flatten)` and of tagged or untagged enums, which hides the real type.
    Other,
}

impl Target {
    /// Recognises a type by its visitor. If a name changes, the type counts as `Other`, and a test fails.
    #[inline]
    pub(super) fn of<V>() -> Self {
        match type_name::<V>() {
            name if name.starts_with("serde_json::") => Self::Json,
            name if name.starts_with("rust_decimal::") => Self::Decimal,
            _ => Self::Other,
        }
    }

    #[inline]
    pub(super) fn keeps_integer(self, size: u64) -> bool {
        match self {
            Self::F32 if size > 1 << f32::MANTISSA_DIGITS => prints_as(size as f32, &size.to_string()),
            Self::F64 if size > 1 << f64::MANTISSA_DIGITS => prints_as(size as f64, &size.to_string()),
            _ => true,
        }
    }

    #[inline]
    pub(super) fn keeps_string(self, text: &str) -> bool {
        self != Self::Decimal || text.len() <= DECIMAL_PLACES_MAX || fits_decimal(text)
    }
}

const DECIMAL_PLACES_MAX: usize = 28;
const DECIMAL_BITS: u32 = 96;

fn fits_decimal(text: &str) -> bool {
    let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let fraction = fraction.trim_end_matches('0');
    let digits: String = format!("0{whole}{fraction}").chars().filter(char::is_ascii_digit).collect();
    fraction.len() <= DECIMAL_PLACES_MAX
        && digits.parse().is_ok_and(|digits: u128| digits >> DECIMAL_BITS == 0)
}

/// Whether an integer is the exact value of a float, or its shortest notation, which JavaScript writes.
fn prints_as(float: impl Display, integer: &str) -> bool {
    format!("{float:.0}") == integer || float.to_string() == integer
}
