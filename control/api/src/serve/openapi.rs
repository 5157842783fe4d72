//! The OpenAPI 3.1.0 document of the HTTP API, generated from its routes.

use callboard_common::consul::VERSION;
use schemars::SchemaGenerator;
use schemars::generate::{Contract, SchemaSettings};
use serde_json::{Map, Value, json};

use crate::read::change_stream::MEDIA_TYPE;
use crate::route::schema::{Body, EVERY, Parameter, Value as Kind, object};
use crate::route::{Mark, Route};

/// The meaning of each error status, for all operations.
const STATUSES: [(&str, &str); 12] = [
    ("400", "The request is invalid; the body names the reason"),
    ("401", "Access control is disabled"),
    (
        "403",
        "The token is unknown or lacks a permission, or the path is blocked",
    ),
    ("404", "Not found"),
    (
        "405",
        "Method not allowed; the header Allow lists the allowed ones",
    ),
    ("408", "The request body did not arrive in time"),
    ("409", "The present state does not allow the write"),
    (
        "413",
        "The request body exceeds a limit, which the body names",
    ),
    ("415", "Unsupported media type"),
    (
        "429",
        "A limit on requests or connections is reached; for health endpoints: status warning",
    ),
    (
        "500",
        "The request conflicts with the present state, or there is no leader; Consul uses this \
         status for both",
    ),
    (
        "503",
        "For health endpoints: status critical or maintenance",
    ),
];

/// The OpenAPI document of `routes`.
pub(crate) fn describe(routes: impl Iterator<Item = &'static Route>) -> Value {
    // Use the names of the serialized form; requests have the same structure as responses.
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.contract = Contract::Serialize;
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let mut generator = settings.into_generator();

    let mut paths = json!({});
    for route in routes {
        paths[route.template][route.method.to_lowercase()] =
            describe_operation(route, &mut generator);
    }

    let mut schemas = generator.take_definitions(true);
    for (name, schema) in &mut schemas {
        // Handlers decide which fields are required.
        if name.ends_with("Request") || name.ends_with("Update") {
            strip_required(schema);
        }
    }
    schemas.insert("ChangeLine".to_owned(), change_line());

    let errors: Map<String, Value> = STATUSES
        .iter()
        .map(|(status, meaning)| {
            let text = json!({"text/plain": {"schema": {"type": "string"}}});
            (
                (*status).to_owned(),
                json!({"description": meaning, "content": text}),
            )
        })
        .collect();

    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Callboard",
            "version": VERSION,
            "description": "Consul's HTTP API. Additions by Callboard have x-callboard-origin: callboard.",
            "license": {"name": "MIT OR Apache-2.0", "identifier": "MIT OR Apache-2.0"},
        },
        "paths": paths,
        "components": {
            "schemas": schemas,
            "responses": errors,
            "securitySchemes": {
                "token": {"type": "apiKey", "in": "header", "name": "X-Consul-Token"},
                "bearer": {"type": "http", "scheme": "bearer"},
            },
        },
        "security": [{}, {"token": []}, {"bearer": []}],
    })
}

/// The OpenAPI operation of a route. The schemas that it refers to are collected in `generator`.
fn describe_operation(route: &Route, generator: &mut SchemaGenerator) -> Value {
    let mut parameters: Vec<Value> = Vec::new();
    if let Some((_, argument)) = route.template.split_once('{') {
        parameters.push(json!({
            "name": argument.trim_end_matches('}'), "in": "path", "required": true,
            "schema": {"type": "string", "minLength": 1, "maxLength": 512},
        }));
    }
    let stated = route.parameters.iter().copied().flatten();
    parameters.extend(EVERY.iter().chain(stated).map(describe_parameter));

    let mut responses = Map::new();
    let mut answer = content(route.answer, generator);
    if let Some(Value::Object(kinds)) = &mut answer
        && has_change_stream(route)
    {
        kinds.insert(
            MEDIA_TYPE.to_owned(),
            json!({"schema": {"$ref": "#/components/schemas/ChangeLine"}}),
        );
    }
    let success = answer.map_or_else(
        || json!({"description": "Done"}),
        |content| json!({"description": "Done", "content": content}),
    );
    responses.insert("200".to_owned(), success);

    for (status, _) in STATUSES {
        responses.insert(
            status.to_owned(),
            json!({"$ref": format!("#/components/responses/{status}")}),
        );
    }
    // `route.also` lists the error statuses whose body has the form of a success. Their description
    // replaces the common one.
    for status in route.also {
        let content = content(route.answer, generator);
        responses.insert(
            (*status).to_owned(),
            json!({"description": "Failed", "content": content}),
        );
    }

    let mut described = json!({
        "operationId": operation_id(route),
        "summary": route.about,
        "tags": [tag(route)],
        "parameters": parameters,
        "responses": responses,
        "x-callboard-origin": if route.is(Mark::Extension) { "callboard" } else { "consul" },
    });

    if let Some(mut content) = content(route.body, generator) {
        // Handlers decide which fields are required.
        strip_required(&mut content);
        described["requestBody"] =
            json!({"required": !matches!(route.body, Body::Maybe(_)), "content": content});
    }
    described
}

fn has_change_stream(route: &Route) -> bool {
    let mut parameters = route.parameters.iter().copied().flatten();
    parameters.any(|parameter| parameter.name == "index") && route.streams()
}

/// The JSON schema of one line of a change stream.
fn change_line() -> Value {
    json!({
        "type": "object",
        "description": "A line of a change stream, in response to a request that accepts it",
        "required": ["Index"],
        "properties": {
            "Index": {
                "type": "integer",
                "description": "The index of a plain read with the same rows",
            },
            "All": {"description": "The whole response; it replaces all earlier rows"},
            "MissingPermission": {
                "type": "string",
                "description": "With All: a permission for lack of which rows are left out",
            },
            "Set": {"type": "array", "description": "Rows that are new or differ"},
            "Gone": {
                "type": "array",
                "description": "The identities of rows that left the response",
                "items": {"type": "array", "items": {"type": "string"}},
            },
            "KnownLeader": {
                "type": "boolean",
                "description": "Nothing changed: whether the server knows a leader",
            },
            "LastContact": {
                "type": "integer",
                "description": "Milliseconds since its last contact with the leader",
            },
        },
    })
}

fn operation_id(route: &Route) -> String {
    let words = route
        .path()
        .split('/')
        .filter(|word| !word.is_empty() && *word != "v1");
    let words: Vec<&str> = std::iter::once(route.method).chain(words).collect();
    words.join("-").to_lowercase()
}

/// The family of a path: its first segment.
fn tag(route: &Route) -> &'static str {
    route
        .path()
        .trim_start_matches("/v1/")
        .trim_matches('/')
        .split('/')
        .next()
        .unwrap_or_default()
}

fn describe_parameter(parameter: &Parameter) -> Value {
    let schema = match parameter.value {
        Kind::Text => json!({"type": "string"}),
        Kind::Flag => json!({"type": "string", "enum": [""]}),
        Kind::Number => json!({"type": "integer", "minimum": 0, "maximum": u64::MAX}),
        Kind::Duration => json!({"type": "string", "pattern": "^[0-9]{1,3}(ms|s)$"}),
        Kind::Bool => json!({"type": "string", "enum": ["true", "false"]}),
        Kind::Texts => json!({"type": "array", "items": {"type": "string"}}),
    };
    json!({"name": parameter.name, "in": "query", "description": parameter.about, "schema": schema})
}

/// The `content` object of a body: its schema by media type. `None` if there is no body.
fn content(body: Body, generator: &mut SchemaGenerator) -> Option<Value> {
    match body {
        Body::Empty => None,
        Body::Json(shape) | Body::Maybe(shape) => {
            Some(json!({"application/json": {"schema": shape(generator)}}))
        }
        Body::Object(members) => Some(json!({"application/json": {"schema": object(members)}})),
        Body::Objects(members) => Some(
            json!({"application/json": {"schema": {"type": "array", "items": object(members)}}}),
        ),
        Body::Several(bodies) => {
            let mut all = Map::new();
            for content in bodies.iter().filter_map(|body| content(*body, generator)) {
                if let Value::Object(media_types) = content {
                    all.extend(media_types);
                }
            }
            Some(Value::Object(all))
        }
        Body::Bytes => Some(json!({"application/octet-stream": {}})),
        Body::Media(kind) => Some(json!({kind: {}})),
        Body::Text => Some(json!({"text/plain": {"schema": {"type": "string"}}})),
        Body::Free(why) => Some(json!({"*/*": {"schema": {"description": why}}})),
        Body::Unstated => Some(json!({"*/*": {}})),
    }
}

fn strip_required(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.remove("required");
            map.values_mut().for_each(strip_required);
        }
        Value::Array(list) => list.iter_mut().for_each(strip_required),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::route_table;

    #[test]
    fn every_route_is_described() {
        let document = describe(route_table::all());
        for route in route_table::all() {
            let described = &document["paths"][route.template][route.method.to_lowercase()];
            assert_eq!(described["summary"], route.about, "{}", route.path());
            assert!(
                described["responses"]["200"].is_object(),
                "{}",
                route.path()
            );
        }
    }

    #[test]
    fn every_operation_declares_its_bodies() {
        let mut free = Vec::new();
        for route in route_table::all() {
            for (what, body) in [("takes", route.body), ("gives", route.answer)] {
                let place = format!("{} {} {what}", route.method, route.path());
                match body {
                    Body::Unstated => panic!("{place}: the body is not declared"),
                    Body::Free(_) => free.push(place),
                    _ => {}
                }
            }
        }
        // Bodies without a schema need a reason and stay rare.
        assert_eq!(
            free,
            [
                "GET /v1/acme/state/ gives",
                "PUT /v1/acme/state/ takes",
                "PUT /v1/acme/row/ takes",
                "PUT /v1/acme/row/ gives",
                "GET /v1/operator/bridge/row/ gives",
                "PUT /v1/operator/bridge/change takes",
                "PUT /v1/operator/bridge/errand takes",
                "PUT /v1/operator/bridge/errand gives",
                "GET /ui/ gives"
            ]
        );
    }

    #[test]
    fn every_reference_can_be_resolved() {
        fn follow(document: &Value, value: &Value) {
            match value {
                Value::Object(map) => {
                    if let Some(Value::String(reference)) = map.get("$ref") {
                        let place = reference.strip_prefix('#').expect("references are local");
                        assert!(document.pointer(place).is_some(), "{reference}");
                    }
                    map.values().for_each(|value| follow(document, value));
                }
                Value::Array(list) => list.iter().for_each(|value| follow(document, value)),
                _ => {}
            }
        }
        let document = describe(route_table::all());
        follow(&document, &document);
    }
}
