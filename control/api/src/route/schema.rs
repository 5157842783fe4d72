//! The vocabulary in which routes declare parameters and bodies.
//!
//! `openapi` turns the declarations into a document, and tests compare the API with that document.
//! Handlers parse their requests themselves.

use schemars::{JsonSchema, Schema, SchemaGenerator};

/// The body of a request or a response.
#[derive(Clone, Copy)]
pub(crate) enum Body {
    /// No body.
    Empty,
    /// JSON with a schema.
    Json(Shape),
    /// JSON with a schema; the body may be missing.
    Maybe(Shape),
    /// A JSON object with at least these fields.
    Object(&'static [Member]),
    /// A list of such objects.
    Objects(&'static [Member]),
    /// One of several, depending on the media type.
    Several(&'static [Body]),
    /// Any bytes.
    Bytes,
    /// Bytes of a media type.
    Media(&'static str),
    /// Text.
    Text,
    /// A body that a schema cannot describe, with the reason.
    Free(&'static str),
    /// Not declared; a test fails.
    Unstated,
}

/// A field of an object and its type.
pub(crate) type Member = (&'static str, Kind);

/// The type of a field.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    Text,
    Number,
    Bool,
    Object,
    List,
    /// Any value, including null.
    Any,
}

/// The schema of an object.
pub(crate) fn object(members: &[Member]) -> Schema {
    let mut properties = serde_json::Map::new();
    for (name, kind) in members {
        let schema = match kind {
            Kind::Text => serde_json::json!({"type": "string"}),
            Kind::Number => serde_json::json!({"type": "number"}),
            Kind::Bool => serde_json::json!({"type": "boolean"}),
            Kind::Object => serde_json::json!({"type": "object"}),
            Kind::List => serde_json::json!({"type": "array"}),
            Kind::Any => serde_json::json!({}),
        };
        properties.insert((*name).to_owned(), schema);
    }
    let required: Vec<&str> = members.iter().map(|(name, _)| *name).collect();
    schemars::json_schema!({"type": "object", "properties": properties, "required": required})
}

/// A list that is always empty.
pub(crate) const NOTHING: Body =
    Body::Json(|_| schemars::json_schema!({"type": "array", "maxItems": 0}));

/// Generates a schema.
pub(crate) type Shape = fn(&mut SchemaGenerator) -> Schema;

/// A body with the schema of a type.
pub(crate) const fn schema_of<T: JsonSchema>() -> Body {
    Body::Json(|generator| generator.subschema_for::<T>())
}

/// An optional body with the schema of a type.
pub(crate) const fn maybe<T: JsonSchema>() -> Body {
    Body::Maybe(|generator| generator.subschema_for::<T>())
}

/// A query parameter.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    pub(crate) value: Value,
}

/// The type of a query parameter.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Value {
    Text,
    /// Set by its presence.
    Flag,
    Number,
    /// A duration in Go's notation.
    Duration,
    /// `true`, `false` and their short forms.
    Bool,
    /// Can be repeated.
    Texts,
}

pub(crate) const fn parameter(name: &'static str, about: &'static str, value: Value) -> Parameter {
    Parameter { name, about, value }
}

/// The parameters of every request.
pub(crate) const EVERY: &[Parameter] = &[
    parameter(
        "dc",
        "The datacenter; another one than this node's is refused, except by operations about the \
         agent",
        Value::Text,
    ),
    parameter("pretty", "Indents the response", Value::Flag),
];

/// The parameters of every read of the registry.
pub(crate) const READ: &[Parameter] = &[
    parameter(
        "index",
        "Wait until the response is newer than this index (blocking query)",
        Value::Number,
    ),
    parameter(
        "wait",
        "The longest wait, for example 30s; default 5m, at most 10m",
        Value::Duration,
    ),
    parameter("stale", "Accept a response from any server", Value::Flag),
    parameter(
        "consistent",
        "Confirm leadership with a quorum before responding",
        Value::Flag,
    ),
    parameter("cached", "Accept a response from a cache", Value::Flag),
    parameter(
        "max_stale",
        "The maximum accepted age of a stale response",
        Value::Duration,
    ),
];

/// The consistency of a read that does not wait.
pub(crate) const MODES: &[Parameter] = &[
    parameter("stale", "Accept a response from any server", Value::Flag),
    parameter(
        "consistent",
        "Confirm leadership with a quorum before responding",
        Value::Flag,
    ),
];

/// The parameters of a prepared query's execution.
pub(crate) const RUN: &[Parameter] = &[
    parameter("near", "Sort by distance from this node", Value::Text),
    parameter(
        "limit",
        "The maximum number of instances to return",
        Value::Number,
    ),
    parameter(
        "connect",
        "Return the mesh proxies of the service",
        Value::Flag,
    ),
];

/// Selects rows by an expression.
pub(crate) const FILTER: &[Parameter] = &[parameter(
    "filter",
    "Return only rows that match this expression",
    Value::Text,
)];

/// Creates a copy of an object of another cluster.
pub(crate) const IMPORT: &[Parameter] = &[parameter(
    "import",
    "Keep the id, secret and lifetime from another cluster; needs acl:write",
    Value::Flag,
)];

/// Selects and sorts rows by their nodes.
pub(crate) const NODES: &[Parameter] = &[
    parameter(
        "node-meta",
        "Return only rows of nodes with this metadata, as key:value",
        Value::Texts,
    ),
    parameter(
        "peer",
        "Return only rows imported from this peer; there are none",
        Value::Text,
    ),
    parameter("near", "Sort by distance from this node", Value::Text),
];

/// Merges config entries into proxies.
pub(crate) const CENTRAL: &[Parameter] = &[parameter(
    "merge-central-config",
    "Merge central config entries into proxies",
    Value::Flag,
)];

/// Selects a network segment.
pub(crate) const SEGMENT: &[Parameter] = &[parameter(
    "segment",
    "Return only nodes of this network segment",
    Value::Text,
)];
/// Selects instances by tags.
pub(crate) const TAGS: &[Parameter] = &[parameter(
    "tag",
    "Return only instances with this tag",
    Value::Texts,
)];

/// Writes only if the object is unchanged.
pub(crate) const CAS: &[Parameter] = &[parameter(
    "cas",
    "Write only if the object's ModifyIndex is equal to this; 0: only if it does not exist",
    Value::Number,
)];

/// The condition of a write to access control or to an intention.
pub(crate) const ROW_CAS: &[Parameter] = &[parameter(
    "cas",
    "Callboard: write only if the object's ModifyIndex is equal to this; otherwise status 409",
    Value::Number,
)];

/// The condition of a write that concerns several rows.
pub(crate) const IF_UNCHANGED: &[Parameter] = &[parameter(
    "if-unchanged",
    "Callboard: write only if the subject has not changed after this index; otherwise status 409",
    Value::Number,
)];

/// Selects healthy instances.
pub(crate) const PASSING: &[Parameter] = &[
    parameter(
        "passing",
        "Return only instances whose checks are all passing",
        Value::Bool,
    ),
    parameter(
        "slots",
        "Callboard: include each instance's stable ordinal within its service, and why its checks fail",
        Value::Flag,
    ),
];

/// The node that an agent request refers to.
pub(crate) const SCOPE: &[Parameter] = &[
    parameter(
        "node",
        "Callboard: the node of the calling process",
        Value::Text,
    ),
    parameter(
        "node-address",
        "Callboard: the address of that node",
        Value::Text,
    ),
];

/// Waits for a change of the content.
pub(crate) const HASH: &[Parameter] = &[
    parameter("hash", "Wait while the content has this hash", Value::Text),
    parameter("wait", "The longest wait, for example 30s", Value::Duration),
];

pub(crate) const FORMAT: &[Parameter] = &[parameter(
    "format",
    "`text` returns only the status",
    Value::Text,
)];

pub(crate) const REPLACE: &[Parameter] = &[parameter(
    "replace-existing-checks",
    "Remove checks of the instance that are not in the request",
    Value::Bool,
)];

pub(crate) const MAINTENANCE: &[Parameter] = &[
    parameter(
        "enable",
        "Whether to enable or disable maintenance mode",
        Value::Bool,
    ),
    parameter("reason", "The reason, shown in the check", Value::Text),
];

pub(crate) const NOTE: &[Parameter] =
    &[parameter("note", "The check output to store", Value::Text)];
pub(crate) const MEMBERS: &[Parameter] = &[parameter(
    "wan",
    "List the members of the wide-area pool",
    Value::Bool,
)];

pub(crate) const WAN: &[Parameter] = &[parameter(
    "wan",
    "The node is a server of another datacenter",
    Value::Bool,
)];

pub(crate) const PEER: &[Parameter] = &[
    parameter("id", "The id of the server", Value::Text),
    parameter(
        "address",
        "The address of the server, as host:port",
        Value::Text,
    ),
];

pub(crate) const SUCCESSOR: &[Parameter] =
    &[parameter("id", "The id of the new leader", Value::Text)];

pub(crate) const KEYRING: &[Parameter] = &[
    parameter("relay-factor", "0 to 5; accepted and ignored", Value::Text),
    parameter("local-only", "List only the keys of this node", Value::Bool),
];

/// Selects the nodes that receive an event.
pub(crate) const RECIPIENTS: &[Parameter] = &[
    parameter(
        "node",
        "Deliver only to nodes whose name matches this regular expression",
        Value::Text,
    ),
    parameter(
        "service",
        "Deliver only to nodes with a service that matches this regular expression",
        Value::Text,
    ),
    parameter(
        "tag",
        "Deliver only to nodes whose matching service has a tag that matches this regular \
         expression",
        Value::Text,
    ),
];

pub(crate) const NAMED: &[Parameter] = &[parameter(
    "name",
    "Return only events with this name",
    Value::Text,
)];

/// Selects keys below a prefix.
pub(crate) const KEYS: &[Parameter] = &[
    parameter("recurse", "Include all keys with this prefix", Value::Flag),
    parameter("keys", "Return only key names", Value::Flag),
    parameter(
        "since",
        "Callboard: with keys, only those written or deleted after this index; 410 if unknown",
        Value::Number,
    ),
    parameter(
        "separator",
        "Truncate key names after the first separator behind the prefix",
        Value::Text,
    ),
    parameter("raw", "Return only the value, as bytes", Value::Flag),
];

pub(crate) const LOCK: &[Parameter] = &[
    parameter(
        "flags",
        "An unsigned number for the client's own use",
        Value::Number,
    ),
    parameter("acquire", "Acquire the lock for this session", Value::Text),
    parameter("release", "Release the lock of this session", Value::Text),
];

pub(crate) const RECURSE: &[Parameter] = &[parameter(
    "recurse",
    "Delete all keys with this prefix",
    Value::Flag,
)];

/// A body that is one of two types.
pub(crate) const fn one_of<A: JsonSchema, B: JsonSchema>() -> Body {
    Body::Json(|generator| {
        let one = generator.subschema_for::<A>();
        let other = generator.subschema_for::<B>();
        schemars::json_schema!({"anyOf": [one, other]})
    })
}
