//! The description of row types for filters: the names, kinds and values of fields.
//!
//! A row type implements [`Fields`]; the usual collections implement [`Many`] and [`Keyed`]. Values
//! are borrowed, never copied.

use crate::text::{Map, Tags, Text};

/// A type that can be filtered.
pub trait Fields {
    /// Returns the selectable fields, always the same.
    fn schema() -> &'static Schema
    where
        Self: Sized;

    /// Returns the value of the field with this index in the schema; it must have the kind given
    /// there.
    fn get(&self, field: usize) -> Value<'_>;
}

/// The selectable fields of a row type, in the order of [`Fields::get`].
#[derive(Debug)]
pub struct Schema {
    /// The fields.
    pub fields: &'static [Field],
}

/// One selectable field.
#[derive(Debug)]
pub struct Field {
    /// The name, spelt as in the JSON form of the row.
    pub name: &'static str,
    /// The kind of its value.
    pub kind: Kind,
}

/// The kind of a field.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// A value that can be compared.
    Leaf(Leaf),
    /// A structure with its own fields.
    Object(fn() -> &'static Schema),
    /// A list of structures; a comparison is true if it is true for any of them.
    Objects(fn() -> &'static Schema),
    /// Texts by name.
    Map,
    /// Structures by name.
    ObjectMap(fn() -> &'static Schema),
}

/// The kind of a comparable field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leaf {
    /// A text.
    Text,
    /// A whole number.
    Number,
    /// True or false.
    Bool,
    /// A list of texts.
    List,
}

/// The value of a field, borrowed from its row.
#[derive(Clone, Copy)]
pub enum Value<'a> {
    /// No value: a missing key of a map, or an optional structure that is not set. Treated as
    /// empty.
    Missing,
    /// A text.
    Text(&'a str),
    /// A whole number.
    Number(i64),
    /// True or false.
    Bool(bool),
    /// A list, of texts or of structures.
    Many(&'a dyn Many),
    /// A map to texts or to structures.
    Keyed(&'a dyn Keyed),
    /// A structure.
    Object(&'a dyn Fields),
    /// A structure in JSON form, or a part of one; omitted fields have the zero value of their
    /// kind.
    Json(&'a serde_json::Value),
}

/// A list whose elements are values.
pub trait Many {
    /// Returns whether the list is empty.
    fn is_empty(&self) -> bool;
    /// Returns whether the test is true for any element.
    fn any(&self, test: &mut dyn FnMut(Value<'_>) -> bool) -> bool;
}

/// A map from texts to values.
pub trait Keyed {
    /// Returns whether the map is empty.
    fn is_empty(&self) -> bool;
    /// Returns the value of a key, or [`Value::Missing`].
    fn at(&self, key: &str) -> Value<'_>;
}

/// An element of a list or a map.
pub trait Item {
    /// Borrows it as a value.
    fn value(&self) -> Value<'_>;
}

impl Item for Text {
    fn value(&self) -> Value<'_> {
        Value::Text(self)
    }
}

impl<T: Fields> Item for T {
    fn value(&self) -> Value<'_> {
        Value::Object(self)
    }
}

impl<T: Item> Many for Vec<T> {
    fn is_empty(&self) -> bool {
        Vec::is_empty(self)
    }

    fn any(&self, test: &mut dyn FnMut(Value<'_>) -> bool) -> bool {
        self.iter().any(|item| test(item.value()))
    }
}

impl Many for Tags {
    fn is_empty(&self) -> bool {
        <[Text]>::is_empty(self)
    }

    fn any(&self, test: &mut dyn FnMut(Value<'_>) -> bool) -> bool {
        self.iter().any(|item| test(item.value()))
    }
}

impl<T: Item> Keyed for Map<T> {
    fn is_empty(&self) -> bool {
        Map::is_empty(self)
    }

    fn at(&self, key: &str) -> Value<'_> {
        self.get(key).map_or(Value::Missing, Item::value)
    }
}
