//! Gives the values of services, checks and config entries the types that their fields have in the
//! API.
//!
//! HCL cannot tell one block from a list of one, and templates put numbers in quotes. The type
//! follows from the name of a field, so that this also works in the parts that are stored as
//! written. A value that cannot be converted stays as it is, and decoding names it.

use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

use serde::Deserialize as _;
use serde_json::{Map, Number, Value};

use super::newer_fields::{find_spelling, is_same_field};
use crate::duration::GoDuration;

/// The type of a field.
#[derive(Clone, Copy)]
enum Form {
    Text,
    Number,
    Flag,
    Object,
    /// An object whose contents only a proxy interprets. They are not converted.
    Free,
    List(&'static Form),
    /// An object with arbitrary names.
    Map(&'static Form),
}

/// The fields of each type. A name with its parent takes precedence.
const FORMS: &[(Form, &str)] = &[
    (Form::Free, "Arguments Config"),
    (Form::Map(&Form::Text), "Add Meta Set"),
    (
        Form::Map(&Form::List(&Form::Text)),
        "Check.Header Checks.Header",
    ),
    (Form::Map(&Form::Object), "Failover Subsets TaggedAddresses"),
    (
        Form::List(&Form::Object),
        "Certificates Checks Consumers EnvoyExtensions HTTP.Header HTTP.QueryParam HashPolicies \
         Headers Listeners Locations Matches Overrides Parents Paths Permissions Ports Providers \
         Query Routes Rules Services Sources Splits Targets Upstreams VerifyClaims",
    ),
    (
        Form::List(&Form::Text),
        "Addresses Args Audiences CipherSuites Datacenters Hostnames Hosts Methods Regions Remove \
         RetryOn ScriptArgs Tags VerifyClaims.Path",
    ),
    (Form::List(&Form::Number), "RetryOnStatusCodes"),
    (
        Form::Number,
        "ChoiceCount ClockSkewSeconds ConnectTimeoutMs EnforcingConsecutive5xx \
         FailuresBeforeCritical FailuresBeforeWarning ListenerPort LocalBindPort \
         LocalConnectTimeoutMs LocalPathPort LocalRequestTimeoutMs LocalServicePort \
         MaxConcurrentRequests MaxConnections MaxEjectionPercent MaxFailures \
         MaxInboundConnections MaxPendingRequests MaxRequestHeadersKB MaximumRingSize \
         MinimumRingSize NumRetries OutboundListenerPort OutputMaxSize Port Precedence ReadRate \
         RequestTimeoutMs RequestsMaxBurst RequestsPerSecond SuccessBeforePassing Weight \
         Weights.Passing Weights.Warning WriteRate",
    ),
    (
        Form::Flag,
        "AllowEnablingPermissiveMutualTLS CaseInsensitive DialedDirectly DisableAutoHostRewrite \
         DisableListenerLogs DisableRedirects EnableTagOverride Enabled Expose.Checks GRPCUseTLS \
         H2PingUseTLS IgnoreCase Invert MeshDestinationsOnly Native OnlyPassing \
         PeerThroughMeshGateways Ports.Default Present Required RetryOnConnectFailure \
         SanitizeXForwardedClientCert Session SourceIP TCPUseTLS TLSSkipVerify Terminal \
         ValidateClusters",
    ),
    (
        Form::Text,
        "CheckID Datacenter DefaultSubset Description DestinationName Exact ID Name Notes Prefix \
         Service ServiceID ServiceSubset Suffix",
    ),
    (
        Form::Object,
        "AccessLogs Check Connect CookieConfig Defaults Destination Expose FailoverPolicy Filters \
         HTTP Incoming InstanceLevel JSONWebKeySet JWT LeastRequestConfig Limits LoadBalancer \
         Local Locality Match MeshGateway Outgoing PassiveHealthCheck Peering Policy \
         PrioritizeByLocality Proxy RateLimits Redirect Remote RequestHeaders ResponseHeaders \
         RingHashConfig SDS SidecarService TLS TransparentProxy UpstreamConfig Weights",
    ),
];

/// Converts a service. Several blocks named `check` become the list `checks`.
#[must_use]
pub fn service(mut service: Value) -> Value {
    convert(&mut service, "service", Form::Object);
    service
}

/// Converts a check.
#[must_use]
pub fn check(mut check: Value) -> Value {
    convert(&mut check, "check", Form::Object);
    check
}

/// Converts a config entry.
#[must_use]
pub fn entry(mut entry: Value) -> Value {
    // Only controllers write this kind, and its `Services` is a map.
    if let Value::Object(fields) = &entry
        && !fields
            .iter()
            .any(|(name, kind)| is_same_field(name, "Kind") && kind == "bound-api-gateway")
    {
        convert(&mut entry, "", Form::Object);
    }
    entry
}

/// The number that a text or a number stands for. `8080.0` is a whole number.
#[must_use]
pub fn number(value: &Value) -> Option<Value> {
    let number: Number = match value {
        Value::String(text) => text.trim().parse().ok()?,
        other => other.as_number()?.clone(),
    };

    // Up to 2^53, about 9e15, a float holds every whole number exactly.
    match number.as_f64() {
        Some(float) if float.fract() == 0.0 && float.abs() < 9e15 => Some((float as i64).into()),
        _ => Some(Value::Number(number)),
    }
}

/// The boolean that a text, 0 or 1 stands for.
#[must_use]
pub fn flag(value: &Value) -> Option<Value> {
    let converted = text(value);
    let word = converted.as_ref().unwrap_or(value).as_str()?;
    match word.trim().to_ascii_lowercase().as_str() {
        "true" | "1" => Some(true.into()),
        "false" | "0" => Some(false.into()),
        _ => None,
    }
}

/// A whole number or a boolean as a text. A fraction is not converted, because version 1.10 would
/// become 1.1.
#[must_use]
pub fn text(value: &Value) -> Option<Value> {
    (value.is_boolean() || value.is_i64() || value.is_u64()).then(|| value.to_string().into())
}

/// Whether a value sets nothing.
#[must_use]
pub fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty() || text == "0s",
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_empty),
    }
}

/// The first of [`mistaken_durations`].
#[must_use]
pub fn mistaken_duration(value: &Value) -> Option<String> {
    mistaken_durations(value).into_iter().next()
}

/// A warning for each duration that is given as a number below a millisecond, at any depth. A
/// number means nanoseconds, which is rarely what its author wants.
#[must_use]
pub fn mistaken_durations(value: &Value) -> Vec<String> {
    mistaken_durations_in(value, "")
}

/// `parent` is the normalized name of the field that has this value.
fn mistaken_durations_in(value: &Value, parent: &str) -> Vec<String> {
    match value {
        Value::Array(items) => items
            .iter()
            .flat_map(|item| mistaken_durations_in(item, parent))
            .collect(),
        Value::Object(fields) => fields
            .iter()
            .flat_map(|(name, value)| mistaken_durations_in_field(parent, name, value))
            .collect(),
        _ => Vec::new(),
    }
}

fn mistaken_durations_in_field(parent: &str, name: &str, value: &Value) -> Vec<String> {
    if value.is_array() || value.is_object() {
        // The keys inside a proxy's settings and inside a map are free, so they say nothing about
        // types. The `Config` of an auth method or of the CA is at the top, and has fixed keys.
        let normal_name = normalize(name);
        let has_free_keys = match form("", &normal_name) {
            Some(Form::Free) => !parent.is_empty(),
            Some(Form::Map(_)) => true,
            _ => false,
        };
        if has_free_keys {
            return Vec::new();
        }

        return mistaken_durations_in(value, &normal_name)
            .iter()
            .map(|warning| format!("{name:.64}.{warning}"))
            .collect();
    }

    if value.is_number()
        && let Ok(GoDuration(nanos @ 1..1_000_000)) = GoDuration::deserialize(value)
        && is_duration(parent, &normalize(name))
    {
        return vec![format!(
            "{name:.64} is {nanos} nanoseconds; write a duration with its unit, such as \
             \"{nanos}s\""
        )];
    }
    Vec::new()
}

/// Whether a number in this field means nanoseconds. Both names are normalized.
fn is_duration(parent: &str, name: &str) -> bool {
    let endings = match parent {
        // Its times are seconds.
        "soa" => return false,
        "maxlatency" => "warning critical",
        // That of `proxy-defaults` is at the top too, and has free keys.
        "config" => "leeway certttl rotationperiod",
        _ => "ttl interval timeout after time duration contactthreshold",
    };
    endings.split(' ').any(|ending| name.ends_with(ending))
}

/// Removes what clients write for an absent value from a field of a request: null in tags and
/// metadata, and empty checks of a registration.
pub(super) fn drop_absent(structure: &str, field: &str, value: &mut Value) {
    const MAPS: [&str; 4] = ["Meta", "NodeMeta", "ServiceMeta", "TaggedAddresses"];

    let is_registration = matches!(structure, "ServiceRequest" | "RegisterRequest");
    match value {
        Value::Array(tags) if is_same_field("Tags", field) => tags.retain(|tag| !tag.is_null()),
        Value::Array(checks) if is_registration && is_same_field("Checks", field) => {
            checks.retain(|check| !is_absent_check(check));
        }
        Value::Object(pairs) if MAPS.iter().any(|name| is_same_field(name, field)) => {
            pairs.retain(|_, value| !value.is_null());
        }
        _ if is_registration && is_same_field("Check", field) && is_absent_check(value) => {
            *value = Value::Null;
        }
        _ => {}
    }
}

fn is_absent_check(check: &Value) -> bool {
    check.is_null() || (check.is_object() && is_empty(check))
}

/// Spells a field name in lower case and without underscores.
fn normalize(name: &str) -> String {
    name.replace('_', "").to_ascii_lowercase()
}

/// Looks up the type of a field in [`FORMS`]. Both names are normalized.
fn form(parent: &str, name: &str) -> Option<Form> {
    static BY_NAME: LazyLock<HashMap<String, Form>> = LazyLock::new(|| {
        FORMS
            .iter()
            .flat_map(|(form, names)| names.split(' ').map(|name| (normalize(name), *form)))
            .collect()
    });
    BY_NAME
        .get(&format!("{parent}.{name}"))
        .or_else(|| BY_NAME.get(name))
        .copied()
}

/// Converts the value of the field `name` to the wanted type, and then everything inside it.
fn convert(value: &mut Value, name: &str, wanted: Form) {
    let converted = match wanted {
        Form::Text => text(value),
        _ if value.is_null() || value == "" => Some(Value::Null),
        Form::Number => number(value),
        Form::Flag => flag(value),
        Form::List(_) => (!value.is_array()).then(|| Value::Array(vec![value.take()])),
        Form::Object | Form::Free | Form::Map(_) => join_blocks(value),
    };
    if let Some(converted) = converted {
        *value = converted;
    }

    match (wanted, value) {
        (Form::List(item_form), Value::Array(items)) => {
            for item in items {
                convert(item, name, *item_form);
            }
        }
        (Form::Map(item_form), Value::Object(pairs)) => {
            for item in pairs.values_mut() {
                convert(item, name, *item_form);
            }
        }
        (Form::Object, Value::Object(fields)) => convert_fields(fields, name),
        _ => {}
    }
}

fn convert_fields(fields: &mut Map<String, Value>, parent: &str) {
    move_check_blocks(fields);

    for (field, value) in fields {
        let field = normalize(field);
        match form(parent, &field) {
            Some(wanted) => convert(value, &field, wanted),
            // An object that is not in the table may still contain fields that are.
            None if value.is_object() => convert(value, &field, Form::Object),
            None => {}
        }
    }
}

/// Joins repeated blocks to one object. Returns `None` for any other value, and if two blocks set
/// the same field.
fn join_blocks(value: &mut Value) -> Option<Value> {
    let blocks = value.as_array_mut()?;
    if blocks.is_empty() {
        return Some(Value::Null);
    }

    let mut names = HashSet::new();
    for block in &*blocks {
        for name in block.as_object()?.keys() {
            if !names.insert(name) {
                return None;
            }
        }
    }

    let objects = blocks.iter_mut().filter_map(Value::as_object_mut);
    Some(objects.flat_map(std::mem::take).collect())
}

/// Moves repeated blocks named `check` to the front of the list `checks`.
fn move_check_blocks(fields: &mut Map<String, Value>) {
    let Some(check_key) = find_spelling(fields, "check") else {
        return;
    };
    let checks_key = find_spelling(fields, "checks");
    let Some(Value::Array(blocks)) = fields.get_mut(&check_key) else {
        return;
    };

    let mut blocks = std::mem::take(blocks);
    fields.remove(&check_key);
    match checks_key.and_then(|key| fields.remove(&key)) {
        Some(Value::Array(checks)) => blocks.extend(checks),
        Some(check) => blocks.push(check),
        None => {}
    }
    fields.insert("checks".to_owned(), blocks.into());
}
