//! Checks a configuration file against the known keys and their types.
//!
//! The macro `keys!` declares a struct together with its table of keys, so that they cannot differ.
//! [`check`] normalizes a tree of JSON to this table: names in lower case, repeated blocks merged,
//! ignored keys collected with the reason.

use std::collections::BTreeMap;
use std::path::PathBuf;

use callboard_proto::api::loose;
use callboard_proto::duration::GoDuration;
use callboard_proto::spelling;
use callboard_proto::text::clip;
use serde_json::{Map, Value};

use super::merge::merge;

/// The type of a value.
#[derive(Debug)]
pub(super) enum Shape {
    Text,
    Flag,
    Whole,
    /// A non-negative integer.
    Count,
    /// A non-negative integer of 32 bits.
    Small,
    Decimal,
    Duration,
    /// Any value; validated later.
    Any,
    List(&'static Shape),
    /// An object with arbitrary names.
    Map(&'static Shape),
    /// An object with known names.
    Table(&'static [Key]),
    /// Accepted and ignored, for the reason given.
    Unneeded(&'static str),
}

/// A known key.
#[derive(Debug)]
pub(super) struct Key {
    pub(super) name: &'static str,
    pub(super) shape: Shape,
    /// The doc comment, of which the reference page is made. It may end with `Default: …`.
    #[cfg(test)]
    pub(super) about: &'static str,
}

/// A type that a file can contain.
pub(super) trait Shaped {
    const SHAPE: Shape;
}

macro_rules! shapes {
    ($($shape:ident: $($type:ty),*;)*) => { $($(impl Shaped for $type { const SHAPE: Shape = Shape::$shape; })*)* };
}

shapes! {
    Text: String, PathBuf;
    Flag: bool;
    Whole: i64;
    Count: u64, usize;
    Small: u32;
    Decimal: f64;
    Duration: GoDuration;
    Any: Value;
}

impl<T: Shaped> Shaped for Option<T> {
    const SHAPE: Shape = T::SHAPE;
}

impl<T: Shaped> Shaped for Vec<T> {
    const SHAPE: Shape = Shape::List(&T::SHAPE);
}

impl<T: Shaped> Shaped for BTreeMap<String, T> {
    const SHAPE: Shape = Shape::Map(&T::SHAPE);
}

/// Declares a struct with its table of keys, followed by the keys that are accepted and ignored.
macro_rules! keys {
    (
        $(#[$attribute:meta])*
        $vis:vis struct $name:ident {
            $($(#[doc = $doc:literal])* $field_vis:vis $field:ident: $type:ty,)*
        }
        $(unneeded { $($key:ident: $reason:expr,)* })?
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Default, PartialEq, serde::Deserialize)]
        #[serde(deny_unknown_fields, default)]
        $vis struct $name {
            $($(#[doc = $doc])* $field_vis $field: $type,)*
        }

        impl $crate::config::schema::Shaped for $name {
            const SHAPE: $crate::config::schema::Shape = $crate::config::schema::Shape::Table(&[
                $($crate::config::schema::Key {
                    name: stringify!($field),
                    shape: <$type as $crate::config::schema::Shaped>::SHAPE,
                    #[cfg(test)]
                    about: concat!($($doc),*),
                },)*
                $($($crate::config::schema::Key {
                    name: stringify!($key),
                    shape: $crate::config::schema::Shape::Unneeded($reason),
                    #[cfg(test)]
                    about: "",
                },)*)?
            ]);
        }
    };
}
pub(super) use keys;

/// What is wrong with a tree, and where.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum KeyError {
    /// The key is unknown.
    #[error("invalid config key {path}{}", suggestion(.nearest))]
    Unknown {
        path: String,
        nearest: Option<String>,
    },
    /// The value has the wrong type.
    #[error("{path}: expected {expected}, found {found}")]
    Kind {
        path: String,
        found: String,
        expected: &'static str,
    },
}

fn suggestion(nearest: &Option<String>) -> String {
    nearest
        .as_ref()
        .map(|key| format!("; did you mean {key}?"))
        .unwrap_or_default()
}

/// Ignored keys that were given, with the reason.
pub(super) type Unneeded = BTreeMap<String, &'static str>;

/// Checks and normalizes a tree against the keys of `T`.
pub(super) fn check<T: Shaped>(tree: Value, unneeded: &mut Unneeded) -> Result<Value, KeyError> {
    let mut walk = Walk {
        root: &T::SHAPE,
        unneeded,
    };
    Ok(walk
        .value(tree, &T::SHAPE, "")?
        .unwrap_or_else(|| Value::Object(Map::new())))
}

struct Walk<'a> {
    root: &'static Shape,
    unneeded: &'a mut Unneeded,
}

impl Walk<'_> {
    /// Checks a value against the shape of its key, and converts it to the form that serde reads.
    /// `path` is the dotted name of the key. `None` if the value sets nothing.
    fn value(
        &mut self,
        value: Value,
        shape: &'static Shape,
        path: &str,
    ) -> Result<Option<Value>, KeyError> {
        // A flag that was not given is null, and an empty text is no number, duration or list.
        if value.is_null() || (value == "" && !matches!(shape, Shape::Text)) {
            return Ok(None);
        }
        // A key without effect is accepted with any value, and reported later.
        if let Shape::Unneeded(reason) = shape {
            self.unneeded.insert(path.to_owned(), reason);
            return Ok(None);
        }

        let converted = match (shape, coerced(&value, shape, path).unwrap_or(value)) {
            (Shape::Any, value) => value,
            (Shape::Text, value @ Value::String(_)) | (Shape::Flag, value @ Value::Bool(_)) => {
                value
            }
            (Shape::Whole, Value::Number(number)) if number.is_i64() || number.is_u64() => {
                Value::Number(number)
            }
            (Shape::Count, Value::Number(number)) if number.is_u64() => Value::Number(number),
            (Shape::Small, Value::Number(number))
                if number.as_u64().is_some_and(|n| u32::try_from(n).is_ok()) =>
            {
                Value::Number(number)
            }
            (Shape::Decimal, value @ Value::Number(_)) => value,
            (Shape::Duration, Value::String(text)) if GoDuration::parse(&text).is_ok() => {
                Value::String(text)
            }

            (Shape::List(each), Value::Array(items)) => {
                Value::Array(self.items(items, each, path)?)
            }
            // A single block or text stands for a list of one.
            (Shape::List(each), item @ (Value::Object(_) | Value::String(_))) => {
                Value::Array(self.items(vec![item], each, path)?)
            }

            (Shape::Map(_) | Shape::Table(_), Value::Array(blocks))
                if blocks.iter().all(Value::is_object) =>
            {
                // Repeated blocks are merged.
                let mut joined = Value::Object(Map::new());
                for block in blocks {
                    if let Some(block) = self.value(block, shape, path)? {
                        merge(&mut joined, block);
                    }
                }
                joined
            }
            (Shape::Map(each), Value::Object(map)) => {
                let mut read = Map::new();
                for (name, value) in map {
                    if let Some(value) = self.value(value, each, &below(path, &name))? {
                        read.insert(name, value);
                    }
                }
                Value::Object(read)
            }
            (Shape::Table(keys), Value::Object(map)) => self.table(map, keys, path)?,

            (shape, value) => {
                return Err(KeyError::Kind {
                    path: if path.is_empty() {
                        "the file".to_owned()
                    } else {
                        path.to_owned()
                    },
                    found: describe(&value),
                    expected: shape.describe(),
                });
            }
        };
        Ok(Some(converted))
    }

    fn items(
        &mut self,
        items: Vec<Value>,
        each: &'static Shape,
        path: &str,
    ) -> Result<Vec<Value>, KeyError> {
        let mut read = Vec::with_capacity(items.len());
        for (place, item) in items.into_iter().enumerate() {
            read.extend(self.value(item, each, &below(path, &place.to_string()))?);
        }
        Ok(read)
    }

    fn table(
        &mut self,
        map: Map<String, Value>,
        keys: &'static [Key],
        path: &str,
    ) -> Result<Value, KeyError> {
        let mut read = Value::Object(Map::new());
        for (name, value) in map {
            let small = name.to_ascii_lowercase();
            let Some(key) = keys.iter().find(|key| key.name == small) else {
                let shown = clip(&name);
                let nearest = nearest(self.root, path, &small);
                return Err(KeyError::Unknown {
                    path: below(path, &shown),
                    nearest,
                });
            };
            if let Some(value) = self.value(value, &key.shape, &below(path, key.name))? {
                // Two spellings of one key in a file are merged like two files.
                merge(
                    &mut read,
                    Value::Object([(small, value)].into_iter().collect()),
                );
            }
        }
        Ok(read)
    }
}

impl Shape {
    fn describe(&self) -> &'static str {
        match self {
            Shape::Text => "a string",
            Shape::Flag => "true or false",
            Shape::Whole => "an integer",
            Shape::Count => "a non-negative integer",
            Shape::Small => "an integer from 0 to 4294967295",
            Shape::Decimal => "a number",
            Shape::Duration => "a duration such as \"10s\"",
            Shape::List(_) => "a list",
            Shape::Map(_) | Shape::Table(_) => "an object",
            Shape::Any | Shape::Unneeded(_) => "anything",
        }
    }
}

/// Names the type of a value without showing it, because it may be a secret.
fn describe(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(value) => format!("{value}"),
        Value::Number(number) => format!("the number {number}"),
        Value::String(_) => "a string".to_owned(),
        Value::Array(_) => "a list".to_owned(),
        Value::Object(_) => "an object".to_owned(),
    }
}

/// Converts a single value that is written as another type, such as `"8500"` for a number, as
/// Consul does. `None` leaves it as it is.
fn coerced(value: &Value, shape: &Shape, path: &str) -> Option<Value> {
    match shape {
        // A limit of -1 means what 0 means: no limit, or the default.
        Shape::Count => loose::number(value).map(|number| {
            if number == -1 && is_limit(path) {
                0.into()
            } else {
                number
            }
        }),
        Shape::Whole | Shape::Small | Shape::Decimal => loose::number(value),
        Shape::Flag => loose::flag(value),
        Shape::Duration if *value == 0 => Some("0s".into()),
        // A number does not show whether it was written in octal.
        Shape::Text if path != "unix_sockets.mode" => loose::text(value),
        _ => None,
    }
}

fn is_limit(path: &str) -> bool {
    path.starts_with("limits.")
        || ["_max", "_bytes", "a_record_limit"]
            .iter()
            .any(|end| path.ends_with(end))
}

fn below(path: &str, name: &str) -> String {
    if path.is_empty() {
        name.to_owned()
    } else {
        format!("{path}.{name}")
    }
}

/// The known key that was probably meant: the one with the most similar name, preferably in the
/// same section.
fn nearest(root: &'static Shape, table: &str, name: &str) -> Option<String> {
    let mut all = Vec::new();
    collect(root, "", &mut all);
    let far = |path: &str| {
        let (own, leaf) = path.rsplit_once('.').unwrap_or(("", path));
        let distance = spelling::distance(name, leaf);
        // A shared part of the name is a better hint than similar letters.
        let part = name.len() > 2 && (leaf.contains(name) || name.contains(leaf));
        (
            if part { distance.min(1) } else { distance },
            own != table,
            distance,
        )
    };
    let best = all.into_iter().min_by_key(|path| far(path))?;
    // No hint if the name differs in more than a third of its letters.
    (far(&best).0 <= name.len().div_ceil(3)).then_some(best)
}

/// The paths of all keys below a type.
pub(super) fn collect(shape: &'static Shape, path: &str, all: &mut Vec<String>) {
    match shape {
        Shape::Table(keys) => {
            for key in *keys {
                let path = below(path, key.name);
                collect(&key.shape, &path, all);
                all.push(path);
            }
        }
        Shape::List(each) => collect(each, path, all),
        _ => {}
    }
}
