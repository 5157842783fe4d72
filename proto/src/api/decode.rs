//! Parses request bodies as Consul does.
//!
//! Field names match without regard to case and underscores (`tls_skip_verify`, `TLSSkipVerify`),
//! whichever spelling the struct uses. Null means the zero value. The keys of free maps (Meta,
//! Header) are kept as written. An error contains the path of the field.

use std::borrow::Cow;
use std::cell::RefCell;
use std::fmt;

use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Error as _, IntoDeserializer, MapAccess, SeqAccess,
    Visitor,
};
use serde::{Deserialize, forward_to_deserialize_any};
use serde_json::{Map, Value};

pub(crate) use super::newer_fields::{FieldError, check_tenancy, is_same_field};
use super::{loose, newer_fields, synonyms, unused_fields};
use crate::json;
use crate::text::clip;

/// A value that is parsed and dropped, so that it can neither be stored nor logged.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Ignored;

/// A secret that is parsed and dropped.
pub type Secret = Ignored;

impl<'de> Deserialize<'de> for Ignored {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Ignored, D::Error> {
        de::IgnoredAny::deserialize(deserializer).map(|_| Ignored)
    }
}

/// How unknown fields are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unknown {
    /// They are an error, as on Consul's strict endpoints.
    Refuse,
    /// They are ignored.
    Ignore,
}

/// Why a body cannot be parsed. The text begins like Consul's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DecodeError {
    /// The names of the field and its parents, from the inside out.
    path: Vec<String>,
    message: String,
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Request decode failed: {}", self.detail())
    }
}

impl std::error::Error for DecodeError {}

impl DecodeError {
    /// The reason and the field, without Consul's prefix.
    #[must_use]
    pub fn detail(&self) -> String {
        let path: Vec<&str> = self.path.iter().rev().map(String::as_str).collect();
        if path.is_empty() {
            self.message.clone()
        } else {
            format!("{}: {}", path.join("."), self.message)
        }
    }

    fn new(message: impl Into<String>) -> DecodeError {
        DecodeError {
            path: Vec::new(),
            message: message.into(),
        }
    }

    /// Adds the name of the enclosing field, or the index in the enclosing list, to the path.
    fn below(mut self, part: &str) -> DecodeError {
        self.path.push(clip(part));
        self
    }
}

impl de::Error for DecodeError {
    fn custom<T: fmt::Display>(message: T) -> DecodeError {
        DecodeError::new(message.to_string())
    }
}

/// Parses a body.
///
/// # Errors
/// When it is not JSON, a value has the wrong type, or (with [`Unknown::Refuse`]) a field is
/// unknown.
pub fn from_slice<T: DeserializeOwned>(body: &[u8], unknown: Unknown) -> Result<T, DecodeError> {
    from_value(parse(body)?, unknown)
}

/// Parses a body as JSON of any form.
///
/// # Errors
/// When it is empty or not JSON.
pub fn parse(body: &[u8]) -> Result<Value, DecodeError> {
    if body.iter().all(u8::is_ascii_whitespace) {
        return Err(DecodeError::new(
            "the body is empty; expected a JSON object",
        ));
    }
    json::parse(body).map_err(DecodeError::custom)
}

/// Converts a JSON value that has been parsed already.
///
/// # Errors
/// Like [`from_slice`], except for invalid JSON.
pub fn from_value<T: DeserializeOwned>(value: Value, unknown: Unknown) -> Result<T, DecodeError> {
    T::deserialize(Loose {
        value,
        unknown: &UnknownFields {
            handling: unknown,
            paths: RefCell::default(),
        },
    })
}

/// As [`from_value`] with [`Unknown::Ignore`]. Also returns the paths of the fields that neither
/// Consul nor its clients know, such as `Service.Tag`.
///
/// # Errors
/// When a value has the wrong type.
pub fn with_unknown_fields<T: DeserializeOwned>(
    value: Value,
) -> Result<(T, Vec<String>), DecodeError> {
    let unknown = UnknownFields {
        handling: Unknown::Ignore,
        paths: RefCell::default(),
    };
    let decoded = T::deserialize(Loose {
        value,
        unknown: &unknown,
    })?;
    Ok((decoded, unknown.paths.into_inner()))
}

/// The unknown fields of one body.
struct UnknownFields {
    handling: Unknown,
    paths: RefCell<Vec<String>>,
}

impl UnknownFields {
    fn count(&self) -> usize {
        self.paths.borrow().len()
    }

    /// Refuses, records or skips a field that the struct named `structure` does not have.
    fn handle(&self, structure: &str, name: &str) -> Result<(), DecodeError> {
        let name = clip(name);
        if self.handling == Unknown::Refuse {
            return Err(DecodeError::new(format!("json: unknown field {name:?}")));
        }

        if !unused_fields::contains(structure, &name) {
            self.paths.borrow_mut().push(name);
        }
        Ok(())
    }

    /// Puts the name of a parent before the paths that were recorded since [`Self::count`] returned
    /// `earlier`.
    fn add_parent(&self, earlier: usize, parent: &dyn fmt::Display) {
        for path in &mut self.paths.borrow_mut()[earlier..] {
            *path = format!("{parent:.64}.{path}");
        }
    }
}

/// A deserializer of a JSON value that follows the rules of this module.
struct Loose<'a> {
    value: Value,
    unknown: &'a UnknownFields,
}

impl<'a> Loose<'a> {
    fn mismatch(&self, expected: &dyn de::Expected) -> DecodeError {
        let found = match &self.value {
            Value::Null => "null".to_owned(),
            Value::Bool(value) => format!("boolean {value}"),
            Value::Number(number) => format!("number {number}"),
            Value::String(text) => {
                format!("string {:?}", text.chars().take(32).collect::<String>())
            }
            Value::Array(_) => "array".to_owned(),
            Value::Object(_) => "object".to_owned(),
        };
        DecodeError::new(format!("{found} found, {expected} expected"))
    }

    /// Prepares a JSON object for serde's derived code, which knows only exact field names, while
    /// Consul accepts any case and underscores. Each key is renamed to its match in `fields`, the
    /// field names of the Rust struct named `structure`.
    ///
    /// This is not a part of the generic `deserialize_struct`, so that it is compiled only once.
    fn struct_entries(
        self,
        structure: &'static str,
        fields: &'static [&'static str],
    ) -> Result<Entries<'a>, DecodeError> {
        let unknown = self.unknown;
        // The only other value that the caller passes is null, which counts as an empty object.
        let mut map = match self.value {
            Value::Object(map) => map,
            _ => Map::new(),
        };

        // Refuses a `SourcePeer`, and namespaces and partitions other than `default`.
        check_tenancy(&map).map_err(DecodeError::custom)?;
        // Newer API fields that the struct lacks, such as `Ports`, move into fields that it has.
        newer_fields::map_to_existing(structure, &mut map).map_err(DecodeError::custom)?;

        let mut entries: Vec<Entry> = Vec::with_capacity(map.len());
        for (spelling, mut value) in map {
            let Some(&field) = fields.iter().find(|field| is_same_field(field, &spelling)) else {
                // An unknown key is an error on strict endpoints, and is skipped on the others.
                unknown.handle(structure, &spelling)?;
                continue;
            };

            // The last spelling of a field wins, as with any repeated key.
            entries.retain(|entry| entry.name != field);

            // Some clients send placeholders for "no value", such as a null tag or an empty check.
            loose::drop_absent(structure, field, &mut value);
            // A null field is left out, so that it gets its default.
            if !value.is_null() {
                entries.push(Entry {
                    name: Cow::Borrowed(field),
                    spelling,
                    value,
                });
            }
        }

        // Some fields have two names, such as `ID` and `CheckID`. Serde would refuse a body that
        // has both, so only one is kept.
        synonyms::keep_one(structure, &mut entries, |entry| {
            (&*entry.name, &entry.value)
        });
        Ok(Entries {
            entries: entries.into_iter(),
            current: None,
            unknown,
        })
    }
}

impl<'de> de::Deserializer<'de> for Loose<'_> {
    type Error = DecodeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let unknown = self.unknown;
        match self.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(value),
            Value::Number(number) => match (number.as_u64(), number.as_i64(), number.as_f64()) {
                (Some(value), ..) => visitor.visit_u64(value),
                (_, Some(value), _) => visitor.visit_i64(value),
                (.., Some(value)) => visitor.visit_f64(value),
                _ => Err(DecodeError::new(format!("number {number} does not fit"))),
            },
            Value::String(text) => visitor.visit_string(text),
            Value::Array(items) => visitor.visit_seq(Items {
                items: items.into_iter().enumerate(),
                unknown,
            }),
            Value::Object(map) => visitor.visit_map(Entries::new(map, unknown)),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        if self.value.is_null() {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, DecodeError> {
        if self.value.is_null() {
            self.value = Value::Array(Vec::new());
        }
        if !self.value.is_array() {
            return Err(self.mismatch(&visitor));
        }
        self.deserialize_any(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, DecodeError> {
        if self.value.is_null() {
            self.value = Value::Object(Map::new());
        }
        if !self.value.is_object() {
            return Err(self.mismatch(&visitor));
        }
        self.deserialize_any(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        if !matches!(self.value, Value::Object(_) | Value::Null) {
            return Err(self.mismatch(&visitor));
        }
        visitor.visit_map(self.struct_entries(name, fields)?)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match self.value {
            Value::String(text) => visitor.visit_string(text),
            _ => Err(self.mismatch(&visitor)),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match self.value {
            Value::Bool(value) => visitor.visit_bool(value),
            _ => Err(self.mismatch(&visitor)),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        match self.value {
            Value::String(text) => visitor.visit_enum(text.into_deserializer()),
            _ => Err(self.mismatch(&visitor)),
        }
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char bytes byte_buf unit unit_struct
        tuple tuple_struct identifier ignored_any
    }
}

/// The elements of a list, with their indexes for error messages.
struct Items<'a> {
    items: std::iter::Enumerate<std::vec::IntoIter<Value>>,
    unknown: &'a UnknownFields,
}

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = DecodeError;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, DecodeError> {
        let Some((index, value)) = self.items.next() else {
            return Ok(None);
        };

        let earlier = self.unknown.count();
        let element = seed.deserialize(Loose {
            value,
            unknown: self.unknown,
        });
        self.unknown.add_parent(earlier, &index);
        element
            .map(Some)
            .map_err(|error| error.below(&index.to_string()))
    }
}

/// One key of an object with its value.
struct Entry {
    /// The name that serde expects.
    name: Cow<'static, str>,
    /// The name in the body, for error messages.
    spelling: String,
    value: Value,
}

/// The entries of an object.
struct Entries<'a> {
    entries: std::vec::IntoIter<Entry>,
    /// The spelling and the value of the key that serde has just read.
    current: Option<(String, Value)>,
    unknown: &'a UnknownFields,
}

impl<'a> Entries<'a> {
    fn new(map: Map<String, Value>, unknown: &'a UnknownFields) -> Entries<'a> {
        let entries: Vec<_> = map
            .into_iter()
            .map(|(spelling, value)| Entry {
                name: spelling.clone().into(),
                spelling,
                value,
            })
            .collect();
        Entries {
            entries: entries.into_iter(),
            current: None,
            unknown,
        }
    }
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = DecodeError;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, DecodeError> {
        let Some(entry) = self.entries.next() else {
            return Ok(None);
        };
        self.current = Some((entry.spelling, entry.value));
        seed.deserialize(entry.name.into_deserializer()).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(
        &mut self,
        seed: V,
    ) -> Result<V::Value, DecodeError> {
        let Some((spelling, value)) = self.current.take() else {
            return Err(DecodeError::new("a value without its key"));
        };

        let earlier = self.unknown.count();
        let field = seed.deserialize(Loose {
            value,
            unknown: self.unknown,
        });
        self.unknown.add_parent(earlier, &spelling);
        field.map_err(|error| error.below(&spelling))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default)]
    struct Inner {
        tlsskipverify: bool,
        interval: crate::duration::GoDuration,
    }

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default)]
    struct Outer {
        #[serde(alias = "checkid")]
        id: String,
        port: u16,
        meta: BTreeMap<String, String>,
        checks: Vec<Inner>,
        flags: Option<u64>,
    }

    fn read(body: &str) -> Result<Outer, String> {
        from_slice(body.as_bytes(), Unknown::Refuse).map_err(|error| error.to_string())
    }

    #[test]
    fn spellings_and_nulls() {
        let body = r#"{"CheckID":"a","PORT":null,"Meta":{"Some_Key":"V"},"checks":[{"tls_skip_verify":true,"Interval":"10s"}],"Flags":18446744073709551615}"#;
        let outer = read(body).unwrap();
        assert_eq!(outer.id, "a");
        assert_eq!(outer.port, 0);
        assert_eq!(outer.meta["Some_Key"], "V");
        assert!(outer.checks[0].tlsskipverify);
        assert_eq!(outer.flags, Some(u64::MAX));
        assert_eq!(read(r#"{"checks":null,"meta":null}"#), Ok(Outer::default()));
    }

    #[test]
    fn errors_name_the_field() {
        let check = |body: &str, text: &str| {
            assert_eq!(
                read(body).unwrap_err(),
                format!("Request decode failed: {text}")
            );
        };
        check(r#"{"Nope":1}"#, r#"json: unknown field "Nope""#);
        check(
            r#"{"checks":[{"Nope":1}]}"#,
            r#"checks.0: json: unknown field "Nope""#,
        );
        check(
            r#"{"Checks":[{"Interval":"x"}]}"#,
            r#"Checks.0.Interval: invalid duration "x": expected numbers with units such as "10s", "1m30s" or "500ms""#,
        );
        check(r#"{"id":7}"#, "id: number 7 found, a string expected");
        assert!(read("").unwrap_err().contains("empty"));
        assert!(
            read("{")
                .unwrap_err()
                .starts_with("Request decode failed: EOF")
        );
        assert!(read("[]").unwrap_err().contains("array found"));
        assert!(
            read(r#"{"port":70000}"#)
                .unwrap_err()
                .starts_with("Request decode failed: port: ")
        );
    }

    #[test]
    fn unknown_fields_can_be_ignored() {
        let outer: Outer = from_slice(
            br#"{"WriteRequest":{"Token":"x"},"id":"a"}"#,
            Unknown::Ignore,
        )
        .unwrap();
        assert_eq!(outer.id, "a");
    }

    #[test]
    fn deep_bodies_do_not_exhaust_the_stack() {
        let body = "[".repeat(100_000);
        assert!(read(&body).is_err());
    }
}
