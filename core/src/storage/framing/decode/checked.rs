//! Passes each call between a type and `serde_json` on, and shows it to a [`Reading`]. serde has no other way to learn
//! which type gets a number.

use alloc::string::String;
use core::any::type_name;
use core::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, IgnoredAny, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

use super::reading::{INEXACT, Reading, Target};

type Names = &'static [&'static str];

/// Wraps a deserializer, and then everything that it gets or hands out.
pub(super) struct Checked<'a, T> {
    inner: T,
    reading: &'a Reading<'a>,
    /// The type that gets the value, if this wraps its visitor.
    target: Target,
}

impl<'a> Reading<'a> {
    pub(super) const fn check<T>(&'a self, inner: T) -> Checked<'a, T> {
        Checked { inner, reading: self, target: Target::Other }
    }
}

fn exact<T, E: Error>(value: T, is_exact: bool) -> Result<T, E> {
    if is_exact { Ok(value) } else { Err(E::custom(INEXACT)) }
}

/// Defines methods of a deserializer that read a value for a target.
macro_rules! read_values {
    ($target:expr => $($method:ident($($name:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value, D::Error> {
            self.inner.$method($($name,)* Checked { inner: visitor, reading: self.reading, target: $target })
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Checked<'_, D> {
    type Error = D::Error;

    read_values!(Target::F32 => deserialize_f32());
    read_values!(Target::F64 => deserialize_f64());
    read_values!(Target::of::<V>() =>
        deserialize_bool() deserialize_char() deserialize_str() deserialize_string()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_bytes() deserialize_byte_buf() deserialize_option() deserialize_unit() deserialize_seq()
        deserialize_unit_struct(name: &'static str) deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(len: usize) deserialize_tuple_struct(name: &'static str, len: usize)
    );

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.reading.require_variant()?;
        self.inner.deserialize_any(Checked {
            inner: visitor,
            reading: self.reading,
            target: Target::of::<V>(),
        })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.reading.begin_struct()?;
        self.inner.deserialize_map(self.reading.check(visitor))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.reading.begin_struct()?;
        self.inner.deserialize_struct(name, fields, self.reading.check(visitor))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.reading.begin_enum();
        self.inner.deserialize_enum(name, variants, self.reading.check(visitor))
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.inner.deserialize_identifier(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.inner.deserialize_ignored_any(visitor)
    }
}

/// Defines methods of a visitor that need no check.
macro_rules! pass_on {
    ($($method:ident($($name:ident: $type:ty)?))*) => {$(
        fn $method<E: Error>(self, $($name: $type)?) -> Result<V::Value, E> {
            self.inner.$method($($name)?)
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Checked<'_, V> {
    type Value = V::Value;

    pass_on!(
        visit_none() visit_unit() visit_bool(value: bool) visit_i128(value: i128) visit_u128(value: u128)
        visit_bytes(value: &[u8]) visit_borrowed_bytes(value: &'de [u8])
    );

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<V::Value, E> {
        exact(self.inner.visit_i64(value)?, self.target.keeps_integer(value.unsigned_abs()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<V::Value, E> {
        exact(self.inner.visit_u64(value)?, self.target.keeps_integer(value))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<V::Value, E> {
        exact(self.inner.visit_f64(value)?, self.reading.keeps_float(self.target, value))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<V::Value, E> {
        exact(self.inner.visit_str(value)?, self.target.keeps_string(value))
    }

    fn visit_borrowed_str<E: Error>(self, value: &'de str) -> Result<V::Value, E> {
        exact(self.inner.visit_borrowed_str(value)?, self.target.keeps_string(value))
    }

    fn visit_some<D: Deserializer<'de>>(self, value: D) -> Result<V::Value, D::Error> {
        self.inner.visit_some(self.reading.check(value))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, value: D) -> Result<V::Value, D::Error> {
        self.inner.visit_newtype_struct(self.reading.check(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<V::Value, A::Error> {
        self.inner.visit_seq(self.reading.check(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<V::Value, A::Error> {
        // With its feature `arbitrary_precision`, `serde_json` presents the text of a number as a map.
        let is_number = type_name::<A>() == "serde_json::number::NumberDeserializer";
        if is_number && self.target != Target::Json {
            self.reading.has_number_as_map.set(true);
            if self.reading.converts_numbers {
                let (IgnoredAny, text): (_, String) = members.next_entry()?.unwrap_or_default();
                return self.visit_f64(text.parse().map_err(A::Error::custom)?);
            }
        }
        self.inner.visit_map(self.reading.check(members))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, variant: A) -> Result<V::Value, A::Error> {
        self.inner.visit_enum(self.reading.check(variant))
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Checked<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<S::Value, D::Error> {
        self.inner.deserialize(self.reading.check(value))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Checked<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.inner.next_element_seed(self.reading.check(seed))
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Checked<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.inner.next_key_seed(self.reading.check(seed))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.next_value_seed(self.reading.check(seed))
    }
}

impl<'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for Checked<'a, A> {
    type Error = A::Error;
    type Variant = Checked<'a, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        let (name, variant) = self.inner.variant_seed(seed)?;
        self.reading.has_variant.set(true);
        Ok((name, self.reading.check(variant)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Checked<'_, A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.inner.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.newtype_variant_seed(self.reading.check(seed))
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, A::Error> {
        self.inner.tuple_variant(len, self.reading.check(visitor))
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, A::Error> {
        self.reading.begin_struct()?;
        self.inner.struct_variant(fields, self.reading.check(visitor))
    }
}
