//! Every documented field of a request body: sets it in a valid request and looks for its value in
//! a read.
//!
//! A field without an entry in `answers.txt` is stored, and a read has its value. `answers.txt` has
//! a reason for every other field, which the response of the node confirms. A field of a config
//! entry or a proxy is honoured only if `effects.txt` names a test of its effect.

use std::collections::{BTreeMap, BTreeSet};

use callboard_proto::duration::GoDuration;
use callboard_tests::conformance::Section;
use callboard_tests::description;
use callboard_tests::http::Http;
use serde_json::{Value, json};

use super::samples::{Samples, Step, leaves, without};
use super::{
    Answer, Answers, Operation, data, letters, lines, node, objects, operations, source_of, tests,
};

/// How to send a body of an operation and read what was stored. In paths, `{Field}` is a field of
/// the response or the body.
struct Exchange {
    operation: &'static str,
    /// The object to create first, with the path of its creation.
    first: Option<(&'static str, &'static str, &'static str)>,
    path: &'static str,
    /// Empty if the response shows what was stored.
    reads: &'static [&'static str],
}

const fn exchange(
    operation: &'static str,
    path: &'static str,
    reads: &'static [&'static str],
) -> Exchange {
    Exchange {
        operation,
        first: None,
        path,
        reads,
    }
}

const fn update(
    operation: &'static str,
    first: (&'static str, &'static str, &'static str),
    path: &'static str,
    reads: &'static [&'static str],
) -> Exchange {
    Exchange {
        operation,
        first: Some(first),
        path,
        reads,
    }
}

const NODE: &[&str] = &["/v1/catalog/node/{Node}", "/v1/health/node/{Node}"];

const EXCHANGES: &[Exchange] = &[
    exchange("PUT /v1/acl/token", "/v1/acl/token", &[]),
    update(
        "PUT /v1/acl/token/{accessor}",
        ("PUT", "/v1/acl/token", "Token"),
        "/v1/acl/token/{AccessorID}",
        &[],
    ),
    update(
        "PUT /v1/acl/token/{accessor}/clone",
        ("PUT", "/v1/acl/token", "Token"),
        "/v1/acl/token/{AccessorID}/clone",
        &[],
    ),
    exchange("PUT /v1/acl/policy", "/v1/acl/policy", &[]),
    update(
        "PUT /v1/acl/policy/{id}",
        ("PUT", "/v1/acl/policy", "Policy"),
        "/v1/acl/policy/{ID}",
        &[],
    ),
    exchange("PUT /v1/acl/role", "/v1/acl/role", &[]),
    update(
        "PUT /v1/acl/role/{id}",
        ("PUT", "/v1/acl/role", "Role"),
        "/v1/acl/role/{ID}",
        &[],
    ),
    exchange("PUT /v1/acl/auth-method", "/v1/acl/auth-method", &[]),
    update(
        "PUT /v1/acl/auth-method/{name}",
        ("PUT", "/v1/acl/auth-method", "AuthMethod"),
        "/v1/acl/auth-method/{Name}",
        &[],
    ),
    exchange("PUT /v1/acl/binding-rule", "/v1/acl/binding-rule", &[]),
    update(
        "PUT /v1/acl/binding-rule/{id}",
        ("PUT", "/v1/acl/binding-rule", "BindingRule"),
        "/v1/acl/binding-rule/{ID}",
        &[],
    ),
    exchange(
        "PUT /v1/agent/check/register",
        "/v1/agent/check/register",
        &["/v1/agent/checks?filter=CheckID==%22{CheckID}{ID}%22"],
    ),
    update(
        "PUT /v1/agent/check/update/{id}",
        ("PUT", "/v1/agent/check/register", "LocalCheck"),
        "/v1/agent/check/update/{CheckID}",
        &["/v1/agent/checks?filter=CheckID==%22{CheckID}%22"],
    ),
    exchange(
        "PUT /v1/agent/service/register",
        "/v1/agent/service/register",
        &[
            "/v1/agent/service/{ID}",
            "/v1/agent/checks?filter=ServiceID==%22{ID}%22",
        ],
    ),
    exchange(
        "POST /v1/agent/connect/authorize",
        "/v1/agent/connect/authorize",
        &[],
    ),
    exchange("PUT /v1/catalog/register", "/v1/catalog/register", NODE),
    exchange("PUT /v1/catalog/deregister", "/v1/catalog/deregister", &[]),
    exchange(
        "PUT /v1/config",
        "/v1/config",
        &["/v1/config/{Kind}/{Name}"],
    ),
    exchange(
        "PUT /v1/connect/ca/configuration",
        "/v1/connect/ca/configuration",
        &["/v1/connect/ca/configuration"],
    ),
    exchange(
        "POST /v1/connect/intentions",
        "/v1/connect/intentions",
        &["/v1/connect/intentions/{ID}"],
    ),
    update(
        "PUT /v1/connect/intentions/{id}",
        ("POST", "/v1/connect/intentions", "Intention"),
        "/v1/connect/intentions/{ID}",
        &["/v1/connect/intentions/{ID}"],
    ),
    exchange(
        "PUT /v1/connect/intentions/exact",
        "/v1/connect/intentions/exact?source={SourceName}&destination={DestinationName}",
        &["/v1/connect/intentions/exact?source={SourceName}&destination={DestinationName}"],
    ),
    exchange(
        "PUT /v1/coordinate/update",
        "/v1/coordinate/update",
        &["/v1/coordinate/node/{Node}"],
    ),
    exchange(
        "POST /v1/discovery-chain/{service}",
        "/v1/discovery-chain/web",
        &[],
    ),
    exchange(
        "PUT /v1/operator/autopilot/configuration",
        "/v1/operator/autopilot/configuration",
        &["/v1/operator/autopilot/configuration"],
    ),
    exchange("POST /v1/query", "/v1/query", &["/v1/query/{ID}"]),
    update(
        "PUT /v1/query/{id}",
        ("POST", "/v1/query", "Query"),
        "/v1/query/{ID}",
        &["/v1/query/{ID}"],
    ),
    exchange(
        "PUT /v1/session/create",
        "/v1/session/create",
        &["/v1/session/info/{ID}"],
    ),
    exchange("PUT /v1/txn", "/v1/txn", &[]),
];

/// Fills the fields in a path from the first object that has them.
fn filled(path: &str, sources: &[&Value]) -> String {
    let mut text = String::new();
    let mut rest = path;
    while let Some((before, after)) = rest.split_once('{') {
        let (field, after) = after.split_once('}').expect("a field ends");
        let value = sources.iter().find_map(|source| source[field].as_str());
        text.push_str(before);
        text.push_str(value.unwrap_or_default());
        rest = after;
    }
    text + rest
}

/// Whether a value that a node shows is the one that a request set. Durations have two forms.
fn is_shown(shown: &Value, set: &Value) -> bool {
    let duration = |value: &Value| match value {
        Value::String(text) => GoDuration::parse(text).ok().map(|duration| duration.0),
        Value::Number(number) => number.as_i64(),
        _ => None,
    };
    match (shown, set) {
        (Value::Array(shown), Value::Array(set)) => set
            .iter()
            .all(|set| shown.iter().any(|value| is_shown(value, set))),
        (Value::Object(shown), Value::Object(set)) => set.iter().all(|(name, set)| {
            shown
                .iter()
                .any(|(field, value)| letters(field) == letters(name) && is_shown(value, set))
        }),
        _ if shown.is_f64() || set.is_f64() => shown
            .as_f64()
            .is_some_and(|shown| set.as_f64() == Some(shown)),
        _ => shown == set || duration(shown).is_some_and(|shown| duration(set) == Some(shown)),
    }
}

/// Whether a refusal names a field. The source of an intention has its fields without the word
/// `Source`.
fn is_named(text: &str, field: &str) -> bool {
    let text = letters(text);
    let field = letters(field);
    text.contains(&field)
        || field
            .strip_prefix("source")
            .is_some_and(|field| text.contains(field))
}

/// How often a field with a value occurs.
fn occurrences(shown: &Value, field: &str, set: &Value) -> usize {
    match shown {
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| {
                usize::from(letters(name) == letters(field) && is_shown(value, set))
                    + occurrences(value, field, set)
            })
            .sum(),
        Value::Array(list) => list
            .iter()
            .map(|value| occurrences(value, field, set))
            .sum(),
        _ => 0,
    }
}

impl Exchange {
    /// Sends a body; returns what a read shows afterwards, or the text of the refusal.
    fn send(
        &self,
        http: &Http,
        method: &str,
        samples: &Samples,
        body: &Value,
        number: usize,
    ) -> Result<Value, String> {
        let mut made = Value::Null;
        if let Some((method, path, object)) = self.first {
            let plain = samples.plain(object, number);
            let reply = http
                .request(method, path, plain.to_string().as_bytes())
                .expect("the node answers");
            assert_eq!(
                reply.status,
                200,
                "{method} {path} {plain}: {}",
                reply.text()
            );
            made = serde_json::from_slice(&reply.body).unwrap_or(plain);
        }
        let path = filled(self.path, &[&made, body]);
        let sent = if path == "/v1/txn" {
            json!([body])
        } else {
            body.clone()
        };
        let reply = http
            .request(method, &path, sent.to_string().as_bytes())
            .expect("the node answers");
        if reply.status != 200 {
            return Err(reply.text());
        }
        let answer: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
        if self.reads.is_empty() {
            return Ok(answer);
        }
        let read = |path: &&str| {
            let reply = http.get(&filled(path, &[&answer, &made, body]));
            serde_json::from_slice(&reply.body).unwrap_or_default()
        };
        Ok(Value::Array(self.reads.iter().map(read).collect()))
    }
}

/// The results for the fields of one object.
#[derive(Default)]
struct Row {
    honoured: BTreeSet<String>,
    stored: BTreeSet<String>,
    refused: BTreeSet<String>,
    harmless: BTreeSet<String>,
}

/// The place of an object in a body.
fn place(way: &[Step]) -> String {
    let parts = way
        .iter()
        .take(way.len() - 1)
        .map(|step| match step.kind.as_bytes().first() {
            Some(b'[') => format!("{}[]", step.field),
            Some(b'{') => format!("{}.*", step.field),
            _ => step.field.clone(),
        });
    parts.collect::<Vec<_>>().join(".")
}

/// Whether the schema of a request body has a field.
fn is_described(document: &Value, schema: &Value, way: &[Step]) -> bool {
    if let Some(reference) = schema["$ref"].as_str() {
        let pointer = reference.trim_start_matches('#');
        return document
            .pointer(pointer)
            .is_some_and(|schema| is_described(document, schema, way));
    }
    let Some((step, below)) = way.split_first() else {
        return true;
    };
    let either = ["anyOf", "oneOf", "allOf"]
        .iter()
        .filter_map(|name| schema[name].as_array())
        .flatten();
    if either
        .into_iter()
        .any(|schema| is_described(document, schema, way))
    {
        return true;
    }
    if schema["items"].is_object() {
        return is_described(document, &schema["items"], way);
    }
    let Some(fields) = schema["properties"].as_object() else {
        return match &schema["additionalProperties"] {
            Value::Object(_) => is_described(document, &schema["additionalProperties"], way),
            other => *other != Value::Bool(false),
        };
    };
    fields.iter().any(|(name, schema)| {
        letters(name) == letters(&step.field) && is_described(document, schema, below)
    })
}

struct Comparison {
    http: Http,
    samples: Samples,
    answers: Answers,
    effects: BTreeMap<String, String>,
    description: Value,
    number: usize,
    /// What reads show after a request without the field, by operation and body.
    without: BTreeMap<String, Result<Value, String>>,
    rows: BTreeMap<(String, String), Row>,
    reasons: BTreeMap<String, (&'static str, String)>,
    wrong: Vec<String>,
}

impl Comparison {
    /// Sends a request with the field and one without it.
    fn observe(
        &mut self,
        exchange: &Exchange,
        method: &str,
        way: &[Step],
        shown_as: &str,
    ) -> Result<bool, String> {
        // Fields of one object share the request without them.
        let (mut plain, value) = self.samples.body(way, 0);
        without(&mut plain, way);
        let known = format!("{} {plain}", exchange.operation);
        if !self.without.contains_key(&known) {
            self.number += 1;
            let (mut body, _) = self.samples.body(way, self.number);
            without(&mut body, way);
            let shown = exchange.send(&self.http, method, &self.samples, &body, self.number);
            self.without.insert(known.clone(), shown);
        }
        // Without a required field, the request fails, and nothing is shown.
        let before = self.without[&known]
            .as_ref()
            .map_or(0, |shown| occurrences(shown, shown_as, &value));
        self.number += 1;
        let (body, value) = self.samples.body(way, self.number);
        let shown = exchange.send(&self.http, method, &self.samples, &body, self.number)?;
        Ok(occurrences(&shown, shown_as, &value) > before)
    }

    #[expect(
        clippy::too_many_lines,
        reason = "it tries each kind of evidence for one field in turn"
    )]
    fn compare(&mut self, operation: &Operation, body: &str, way: &[Step]) {
        let last = way.last().expect("a way has a step");
        let object = &last.object;
        let field = &last.field;
        let name = operation.name();
        let about = [
            format!("{name} {object}.{field}"),
            format!("{object}.{field}"),
            format!("{object}.*"),
            format!("*.{field}"),
        ];
        let answer = self.answers.about(&about);
        let label = if operation.bodies.len() > 1 {
            format!("{name}, {body}")
        } else {
            name.clone()
        };
        let place = place(way);
        let full = if place.is_empty() {
            field.clone()
        } else {
            format!("{place}.{field}")
        };
        let exchange = EXCHANGES.iter().find(|exchange| exchange.operation == name);
        let shown_as = if let Some(Answer::Renamed(name)) = &answer {
            name.clone()
        } else {
            field.clone()
        };
        let observed = match (exchange, &answer) {
            (_, Some(Answer::Tested(test))) => {
                if !tests(test, field) {
                    self.wrong.push(format!(
                        "{label}: {full}: no test {test} in a file that mentions the field"
                    ));
                }
                Ok(true)
            }
            (Some(exchange), _) => self.observe(exchange, &operation.method, way, &shown_as),
            (None, _) => {
                self.wrong.push(format!(
                    "{label}: {full}: needs an exchange or the name of a test"
                ));
                return;
            }
        };
        let row = self.rows.entry((label.clone(), place)).or_default();
        match (observed, answer) {
            (Ok(true), None | Some(Answer::Tested(_) | Answer::Renamed(_))) => {
                let needs_test =
                    operation.path == "/v1/config" || way.iter().any(|step| step.object == "Proxy");
                // Gateways and their routes share objects with other entries, but nothing serves
                // them.
                let is_tested = self.effects.contains_key(&format!("{object}.{field}"))
                    && !body.ends_with("-gateway")
                    && !body.ends_with("-route");
                let column = if needs_test && !is_tested {
                    &mut row.stored
                } else {
                    &mut row.honoured
                };
                column.insert(field.clone());
                // The description leaves config entries open, since each kind has its own fields,
                // and has one name for a field.
                if operation.path == "/v1/config" || field == "ScriptArgs" || shown_as != *field {
                    return;
                }
                let path = operation.path.replace("{accessor}/clone", "{accessor}");
                let template = description::template(
                    self.description["paths"].as_object().expect("paths"),
                    &path,
                );
                let described = template.map(|template| &self.description["paths"][template]);
                let schema = described.map(|item| {
                    &item[operation.method.to_lowercase()]["requestBody"]["content"]
                        ["application/json"]["schema"]
                });
                if !schema.is_some_and(|schema| is_described(&self.description, schema, way)) {
                    self.wrong.push(format!(
                        "{label}: {full}: honoured, but not in the API description"
                    ));
                }
            }
            (Err(text), Some(Answer::Refused(why))) => {
                if !way.iter().any(|step| is_named(&text, &step.field)) {
                    self.wrong
                        .push(format!("{label}: {full}: refused, but not by name: {text}"));
                }
                row.refused.insert(field.clone());
                self.reasons
                    .insert(format!("{object}.{field}"), ("refused", why));
            }
            (Ok(false), Some(Answer::Harmless(why))) => {
                row.harmless.insert(field.clone());
                self.reasons
                    .insert(format!("{object}.{field}"), ("no effect", why));
            }
            (observed, answer) => {
                let observed = match observed {
                    Ok(true) => "honoured".to_owned(),
                    Ok(false) => "accepted, but not shown".to_owned(),
                    Err(text) => format!("refused: {text}"),
                };
                self.wrong.push(format!(
                    "{label}: {full} ({object}.{field}): {observed}; answers.txt: {answer:?}"
                ));
            }
        }
    }
}

/// The tests in `effects.txt`, by `Object.Field`.
fn effects() -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for line in lines(&data("effects.txt")) {
        let (test, objects) = line.split_once(": ").expect("a line starts with a test");
        let source = letters(
            &source_of(test).unwrap_or_else(|| panic!("effects.txt: there is no test {test}")),
        );
        for (object, fields) in objects
            .split(' ')
            .map(|one| one.split_once('.').expect("an object has fields"))
        {
            for field in fields.split(',') {
                assert!(
                    source.contains(&letters(field)),
                    "effects.txt: the file of {test} does not mention {field}"
                );
                found.insert(format!("{object}.{field}"), test.to_owned());
            }
        }
    }
    found
}

fn listed(names: &BTreeSet<String>) -> String {
    names
        .iter()
        .map(|name| format!("`{name}`"))
        .collect::<Vec<_>>()
        .join(", ")
}

#[test]
fn every_documented_field_is_honoured_or_has_a_reason() {
    let (_node, http) = node();
    let mut all = Comparison {
        http,
        samples: Samples::read(),
        answers: Answers::read(),
        effects: effects(),
        description: http.get("/v1/openapi.json").ok().json(),
        number: 0,
        without: BTreeMap::new(),
        rows: BTreeMap::new(),
        reasons: BTreeMap::new(),
        wrong: Vec::new(),
    };
    let objects = objects();
    for operation in operations() {
        for body in &operation.bodies {
            for way in &leaves(&objects, body) {
                all.compare(&operation, body, way);
            }
        }
    }
    all.wrong.extend(all.answers.unused());
    assert!(
        all.wrong.is_empty(),
        "{} fields are wrong:\n{}",
        all.wrong.len(),
        all.wrong.join("\n")
    );
    let mut page = Section::new(
        "fields",
        "Request fields",
        &[
            "Operation",
            "Object in its body",
            "Honoured",
            "Stored",
            "Refused",
            "Without effect",
        ],
    )
    .about(
        "`[]` stands for each element of a list, `.*` for each value of a map. A stored field is \
         returned by reads, but no test shows an effect on calls.",
    );
    for ((operation, place), row) in &all.rows {
        page.row([
            operation.clone(),
            place.clone(),
            listed(&row.honoured),
            listed(&row.stored),
            listed(&row.refused),
            listed(&row.harmless),
        ]);
    }
    page.hold();
    let mut page = Section::new(
        "fields",
        "Request fields, tests of their effect",
        &["Field", "Test"],
    );
    all.effects
        .into_iter()
        .for_each(|(field, test)| page.row([field, format!("`{test}`")]));
    page.hold();
    let mut page = Section::new(
        "fields",
        "Request fields, reasons",
        &["Field", "Result", "Reason"],
    );
    all.reasons
        .into_iter()
        .for_each(|(field, (result, why))| page.row([field, result.to_owned(), why]));
    page.hold();
}
