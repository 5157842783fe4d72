//! Gives the values of services, checks and config entries the types that their fields have in the
//! API.
//!
//! HCL cannot tell one block from a list of one, and templates put numbers in quotes. The type
//! follows from the name of a field, so that this also works in the parts that are stored as
//! written. A value that cannot be converted stays as it is, and decoding names it.

use std::collections::HashMap;
use std::sync::LazyLock;

use serde::Deserialize as _;
use serde_json::{Map, Number, Value};

use super::newer_fields::is_same_field;
use crate::duration::GoDuration;

/// The type of a field.
#[derive(Clone, Copy)]
enum Form {
    Text,
    Number,
    Flag,
    Object,
    /// An object whose contents only its reader knows.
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
    let is_bound = |(name, kind): (&String, &Value)| {
        is_same_field(name, "Kind") && kind == "bound-api-gateway"
    };
    if entry
        .as_object()
        .is_some_and(|fields| !fields.iter().any(is_bound))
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
    let whole = number
        .as_f64()
        .filter(|float| float.fract() == 0.0 && float.abs() < 9e15);
    Some(whole.map_or(Value::Number(number), |whole| (whole as i64).into()))
}

/// The boolean that a text, 0 or 1 stands for.
#[must_use]
pub fn flag(value: &Value) -> Option<Value> {
    match text(value)
        .as_ref()
        .unwrap_or(value)
        .as_str()?
        .trim()
        .to_ascii_lowercase()
        .as_str()
    {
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

/// A warning about the first duration below a millisecond, at any depth.
#[must_use]
pub fn mistaken_duration(value: &Value) -> Option<String> {
    let of_field = |(name, value): (&String, &Value)| {
        let plain = plain(name);
        if matches!(form("", &plain), Some(Form::Free | Form::Map(_))) {
            return None;
        }
        if !["ttl", "interval", "timeout", "after", "time"]
            .iter()
            .any(|end| plain.ends_with(end))
        {
            return mistaken_duration(value).map(|warning| format!("{name:.64}.{warning}"));
        }
        let nanos = GoDuration::deserialize(value)
            .ok()
            .filter(|time| (1..1_000_000).contains(&time.0))?
            .0;
        Some(format!(
            "{name:.64} is {nanos} nanoseconds; write a duration with its unit, such as \
             \"{nanos}s\""
        ))
    };
    match value {
        Value::Array(items) => items.iter().find_map(mistaken_duration),
        Value::Object(fields) => fields.iter().find_map(of_field),
        _ => None,
    }
}

/// Removes what clients write for an absent value from a field of a request: null in tags and
/// metadata, and empty checks of a registration.
pub(super) fn drop_absent(structure: &str, field: &str, value: &mut Value) {
    let is = |names: &[&str]| names.iter().any(|name| is_same_field(name, field));
    let registers = matches!(structure, "ServiceRequest" | "RegisterRequest");
    match value {
        Value::Array(items) if is(&["Tags"]) => items.retain(|item| !item.is_null()),
        Value::Array(items) if registers && is(&["Checks"]) => {
            items.retain(|item| !((item.is_null() || item.is_object()) && is_empty(item)));
        }
        Value::Object(pairs) if is(&["Meta", "NodeMeta", "ServiceMeta", "TaggedAddresses"]) => {
            pairs.retain(|_, value| !value.is_null());
        }
        Value::Object(fields) if registers && is(&["Check"]) && fields.values().all(is_empty) => {
            *value = Value::Null
        }
        _ => {}
    }
}

fn plain(name: &str) -> String {
    name.replace('_', "").to_ascii_lowercase()
}

fn form(parent: &str, name: &str) -> Option<Form> {
    static BY_NAME: LazyLock<HashMap<String, Form>> = LazyLock::new(|| {
        FORMS
            .iter()
            .flat_map(|(form, names)| names.split(' ').map(|name| (plain(name), *form)))
            .collect()
    });
    BY_NAME
        .get(&format!("{parent}.{name}"))
        .or_else(|| BY_NAME.get(name))
        .copied()
}

fn convert(value: &mut Value, name: &str, wanted: Form) {
    let converted = match wanted {
        Form::Text => text(value),
        _ if value.is_null() || value == "" => Some(Value::Null),
        Form::Number => number(value),
        Form::Flag => flag(value),
        Form::List(_) => (!value.is_array()).then(|| Value::Array(vec![value.take()])),
        Form::Object | Form::Free | Form::Map(_) => joined(value),
    };
    if let Some(converted) = converted {
        *value = converted;
    }
    match (wanted, value) {
        (Form::List(each), Value::Array(items)) => {
            items.iter_mut().for_each(|item| convert(item, name, *each))
        }
        (Form::Map(each), Value::Object(pairs)) => pairs
            .values_mut()
            .for_each(|item| convert(item, name, *each)),
        (Form::Object, Value::Object(fields)) => {
            list_checks(fields);
            for (field, value) in fields {
                let field = plain(field);
                if let Some(wanted) =
                    form(name, &field).or(value.is_object().then_some(Form::Object))
                {
                    convert(value, &field, wanted);
                }
            }
        }
        _ => {}
    }
}

/// Repeated blocks as one object, unless two of them set the same field.
fn joined(value: &mut Value) -> Option<Value> {
    let blocks = value
        .as_array_mut()
        .filter(|blocks| blocks.iter().all(Value::is_object))?;
    if blocks.is_empty() {
        return Some(Value::Null);
    }
    let mut seen = std::collections::HashSet::new();
    let is_clear = blocks
        .iter()
        .filter_map(Value::as_object)
        .flat_map(Map::keys)
        .all(|name| seen.insert(name));
    is_clear.then(|| {
        blocks
            .iter_mut()
            .filter_map(Value::as_object_mut)
            .flat_map(std::mem::take)
            .collect()
    })
}

fn list_checks(fields: &mut Map<String, Value>) {
    let spelt = |name| {
        fields
            .keys()
            .find(|spelt| is_same_field(spelt, name))
            .cloned()
    };
    let (Some(one), several) = (spelt("check"), spelt("checks")) else {
        return;
    };
    let Some(Value::Array(blocks)) = fields.get_mut(&one) else {
        return;
    };
    let mut blocks = std::mem::take(blocks);
    fields.remove(&one);
    match several.and_then(|name| fields.remove(&name)) {
        Some(Value::Array(more)) => blocks.extend(more),
        other => blocks.extend(other),
    }
    fields.insert("checks".to_owned(), blocks.into());
}
