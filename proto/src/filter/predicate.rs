//! The compiled form of a filter: tests on the fields of a row. They cannot fail and do not
//! allocate.
//!
//! Parts of a row may be JSON, such as the settings of a mesh proxy. A field that such an object
//! omits has the zero value of its kind, because Consul omits zero values: `Connect.Native ==
//! false` is true for `{}`. Built by `bind`.

use regex::Regex;
use serde_json::Value as Json;

use super::schema::{Fields, Value};

/// A compiled expression.
#[derive(Debug)]
pub(super) enum Predicate {
    Any(Vec<Predicate>),
    All(Vec<Predicate>),
    Not(Box<Predicate>),
    Compare {
        path: Vec<Step>,
        check: Check,
        negated: bool,
    },
}

/// One step on the path from a row to a value.
#[derive(Debug)]
pub(super) enum Step {
    /// The index of a field in its schema, and its name for values that are JSON.
    Field(usize, &'static str),
    Key(String),
}

/// The test of the value at the end of the path.
#[derive(Debug)]
pub(super) enum Check {
    Text(String),
    Number(i64),
    Bool(bool),
    /// The value has this part, element or key.
    Contains(String),
    Matches(Regex),
    Empty,
}

impl Predicate {
    pub(super) fn holds(&self, row: &dyn Fields) -> bool {
        match self {
            Self::Any(tests) => tests.iter().any(|test| test.holds(row)),
            Self::All(tests) => tests.iter().all(|test| test.holds(row)),
            Self::Not(test) => !test.holds(row),
            Self::Compare {
                path,
                check,
                negated,
            } => follow(Value::Object(row), path, check) != *negated,
        }
    }
}

/// Follows a path from a value, and returns whether the value at its end passes the check. In a
/// list on the way, one element that passes is enough.
fn follow(value: Value<'_>, path: &[Step], check: &Check) -> bool {
    let Some((step, rest)) = path.split_first() else {
        return check.holds(value);
    };

    // A list uses up no step, so its elements get the whole `path`.
    match (value, step) {
        (Value::Object(object), Step::Field(field, _)) => follow(object.get(*field), rest, check),
        (Value::Keyed(map), Step::Key(key)) => follow(map.at(key), rest, check),
        (Value::Json(Json::Array(list)), _) => list
            .iter()
            .any(|item| follow(Value::Json(item), path, check)),
        (Value::Json(object), Step::Field(_, name)) => {
            follow(Value::Json(member(object, name)), rest, check)
        }
        (Value::Json(object), Step::Key(key)) => follow(
            object.get(key).map_or(Value::Missing, Value::Json),
            rest,
            check,
        ),
        (Value::Many(list), _) => list.any(&mut |item| follow(item, path, check)),
        // A path that ends early means a missing value, as does a row that contradicts its schema.
        _ => check.holds(Value::Missing),
    }
}

impl Check {
    /// Returns whether a value passes the test. A missing value passes only `is empty`.
    fn holds(&self, value: Value<'_>) -> bool {
        match (self, value) {
            (Self::Text(wanted), Value::Text(text)) => wanted == text,
            (Self::Number(wanted), Value::Number(number)) => *wanted == number,
            (Self::Bool(wanted), Value::Bool(flag)) => *wanted == flag,
            (Self::Contains(part), Value::Text(text)) => text.contains(part.as_str()),
            (Self::Contains(key), Value::Keyed(map)) => !matches!(map.at(key), Value::Missing),
            (Self::Contains(wanted), Value::Many(list)) => {
                list.any(&mut |item| matches!(item, Value::Text(text) if text == wanted))
            }
            (Self::Matches(pattern), Value::Text(text)) => pattern.is_match(text),
            (_, Value::Json(found)) => json_holds(self, found),
            (Self::Empty, Value::Missing) => true,
            (Self::Empty, Value::Text(text)) => text.is_empty(),
            (Self::Empty, Value::Keyed(map)) => map.is_empty(),
            (Self::Empty, Value::Many(list)) => list.is_empty(),
            _ => false,
        }
    }
}

/// Returns a member of an object; null if it is missing.
pub(super) fn member<'a>(json: &'a Json, name: &str) -> &'a Json {
    json.get(name).unwrap_or(&Json::Null)
}

/// Returns whether a JSON value, present or omitted, passes the test.
fn json_holds(check: &Check, json: &Json) -> bool {
    let text = json.as_str().unwrap_or("");
    match check {
        Check::Text(wanted) => wanted == text,
        Check::Number(wanted) => json.as_i64().unwrap_or(0) == *wanted,
        Check::Bool(wanted) => json.as_bool().unwrap_or(false) == *wanted,
        Check::Contains(part) => match json {
            Json::Array(list) => list.iter().any(|item| item.as_str() == Some(part.as_str())),
            Json::Object(map) => map.contains_key(part),
            _ => text.contains(part.as_str()),
        },
        Check::Matches(pattern) => pattern.is_match(text),
        Check::Empty => match json {
            Json::Array(list) => list.is_empty(),
            Json::Object(map) => map.is_empty(),
            _ => text.is_empty(),
        },
    }
}
