//! Valid request bodies with one field set, built from the types of the fields and from
//! `samples.txt`.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::{Objects, data, lines};

/// A field below another one: the object that has it, its name and its type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) object: String,
    pub(super) field: String,
    pub(super) kind: String,
}

/// The type in a list or a map, or the type itself.
fn element(kind: &str) -> &str {
    kind.trim_matches(['[', ']', '{', '}'])
}

/// The way to each field of an object that has no fields of its own. An object is not entered again
/// below itself.
pub(super) fn leaves(objects: &Objects, object: &str) -> Vec<Vec<Step>> {
    fn walk(objects: &Objects, object: &str, way: &mut Vec<Step>, found: &mut Vec<Vec<Step>>) {
        let fields = objects
            .get(object)
            .unwrap_or_else(|| panic!("objects.txt has no {object}"));
        for (field, kind) in fields {
            way.push(Step {
                object: object.to_owned(),
                field: field.clone(),
                kind: kind.clone(),
            });
            let below = element(kind);
            match objects.contains_key(below) {
                true if way.iter().all(|step| step.object != below) => {
                    walk(objects, below, way, found);
                }
                true => {}
                false => found.push(way.clone()),
            }
            way.pop();
        }
    }
    let mut found = Vec::new();
    walk(objects, object, &mut Vec::new(), &mut found);
    found
}

/// The valid objects of `samples.txt`: by the name of the object, or of the object and the field
/// that it shows.
pub(super) struct Samples(BTreeMap<String, String>);

impl Samples {
    pub(super) fn read() -> Self {
        let parse = |line: &str| {
            let (name, value) = line.split_once(' ').expect("a sample has a value");
            (name.to_owned(), value.to_owned())
        };
        Self(lines(&data("samples.txt")).map(parse).collect())
    }

    /// The object that shows a field, or a valid one without it. `%` stands for the number of the
    /// request.
    fn object(&self, object: &str, field: &str, number: usize) -> Map<String, Value> {
        let text = self
            .0
            .get(&format!("{object}.{field}"))
            .or_else(|| self.0.get(object))
            .map_or("{}", String::as_str);
        let text = text.replace("%uuid", &format!("00000000-0000-4000-8000-{number:012}"));
        let text = text.replace('%', &number.to_string());
        serde_json::from_str(&text)
            .unwrap_or_else(|error| panic!("sample of {object}.{field}: {error}: {text}"))
    }

    /// A valid object without further fields.
    pub(super) fn plain(&self, object: &str, number: usize) -> Value {
        self.object(object, "", number).into()
    }

    /// A valid body in which the last field of a way is set, and the value of this field.
    pub(super) fn body(&self, way: &[Step], number: usize) -> (Value, Value) {
        let mut inner = None;
        let mut value = Value::Null;
        for step in way.iter().rev() {
            let mut object = self.object(&step.object, &step.field, number);
            match inner.take() {
                None => {
                    let field = object
                        .entry(step.field.clone())
                        .or_insert_with(|| any(&step.kind));
                    value = field.clone();
                }
                Some(below) => {
                    object.insert(step.field.clone(), within(&step.kind, below));
                }
            }
            inner = Some(Value::Object(object));
        }
        (inner.expect("a way has a step"), value)
    }
}

/// The value, in a list or a map if the type is one.
fn within(kind: &str, value: Value) -> Value {
    match kind.as_bytes().first() {
        Some(b'[') => json!([value]),
        Some(b'{') => json!({"k": value}),
        _ => value,
    }
}

/// A value of a type, unlike any default.
fn any(kind: &str) -> Value {
    match kind {
        "text" => json!("x1"),
        "number" => json!(7),
        "bool" => json!(true),
        "duration" => json!("70s"),
        "time" => json!("2030-01-02T03:04:05Z"),
        "bytes" => json!("eDE="),
        "any" => json!({"k": "x1"}),
        _ => within(kind, any(&kind[1..kind.len() - 1])),
    }
}

/// Removes the last field of a way from a body.
pub(super) fn without(body: &mut Value, way: &[Step]) {
    let Some((step, below)) = way.split_first() else {
        return;
    };
    let Value::Object(fields) = body else { return };
    if below.is_empty() {
        fields.remove(&step.field);
        return;
    }
    match fields.get_mut(&step.field) {
        Some(Value::Array(list)) => list.iter_mut().for_each(|entry| without(entry, below)),
        Some(Value::Object(map)) if step.kind.starts_with('{') => {
            map.values_mut().for_each(|entry| without(entry, below));
        }
        Some(object) => without(object, below),
        None => {}
    }
}
