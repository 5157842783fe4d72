//! The entries of `watches`.
//!
//! An invalid entry is a warning, not an error: the other work of the node does not depend on it.

use std::collections::BTreeMap;
use std::time::Duration;

use callboard_cluster::acl::Secret;
use callboard_common::watch::{Query, Type};
use callboard_node::watch_handler::{Handler, WatchDefinition};
use callboard_proto::definition::{HttpProbe, Tls};
use callboard_proto::duration::GoDuration;
use clap::ValueEnum as _;
use http::{HeaderName, HeaderValue, Method, Uri};
use serde_json::Value;

use super::schema::{self, Unneeded, keys};

/// The default time limit of an HTTP handler.
const TIMEOUT: Duration = Duration::from_secs(10);

keys! {
    /// An entry without its `type`. `docs/discovery.md#watches` describes the keys.
    struct WatchKeys {
        key: Option<String>,
        prefix: Option<String>,
        service: Option<String>,
        tag: Value,
        passingonly: bool,
        state: Option<String>,
        name: Option<String>,
        filter: Option<String>,
        stale: bool,
        datacenter: Option<String>,
        token: String,
        handler_type: Option<String>,
        args: Vec<String>,
        handler: Option<String>,
        http_handler_config: Option<HttpHandlerKeys>,
    }
}

keys! {
    struct HttpHandlerKeys {
        path: String,
        method: Option<String>,
        header: BTreeMap<String, Value>,
        timeout: Option<GoDuration>,
        tls_skip_verify: bool,
    }
}

/// Returns the valid entries, and adds a warning for each other one.
pub(super) fn resolve(entries: &[Value], warnings: &mut Vec<String>) -> Vec<WatchDefinition> {
    let mut watches = Vec::new();
    for (position, entry) in entries.iter().enumerate() {
        match definition(entry.clone()) {
            Ok(watch) => watches.push(watch),
            Err(reason) => warnings.push(format!("watches[{position}] does not run: {reason}")),
        }
    }
    watches
}

/// Reads one entry of `watches`: the query that it follows, and the handler of its changes.
fn definition(entry: Value) -> Result<WatchDefinition, String> {
    let Value::Object(mut entry) = entry else {
        return Err("expected an object".to_owned());
    };

    // `WatchKeys` has no field for `type`, so it is taken out before unknown keys are refused.
    let spelling = entry
        .keys()
        .find(|name| name.eq_ignore_ascii_case("type"))
        .cloned();
    let kind = watch_type(
        &spelling
            .and_then(|name| entry.remove(&name))
            .unwrap_or_default(),
    )?;
    let tree = schema::check::<WatchKeys>(entry.into(), &mut Unneeded::new())
        .map_err(|error| error.to_string())?;
    let keys: WatchKeys = serde_json::from_value(tree).map_err(|error| error.to_string())?;
    let handler = handler(&keys)?;

    let WatchKeys {
        key,
        prefix,
        service,
        passingonly,
        state,
        name,
        filter,
        ..
    } = keys;
    let query = Query {
        kind,
        key,
        prefix,
        service,
        tag: strings("tag", &keys.tag)?,
        passingonly,
        state,
        name,
        filter,
    };

    // A parameter of another watch type is refused: if it were ignored, the watch would see more
    // than intended.
    if let Some(parameter) = query.unused() {
        return Err(format!("this watch type has no parameter {parameter}"));
    }

    let target = query.target().map_err(|error| error.to_string())?;
    let target = target
        .maybe("dc", keys.datacenter.as_deref())
        .flag("stale", keys.stale);
    let token = (!keys.token.is_empty()).then(|| Secret::new(&keys.token));
    Ok(WatchDefinition {
        kind,
        target,
        token,
        handler,
    })
}

fn watch_type(value: &Value) -> Result<Type, String> {
    value
        .as_str()
        .and_then(|name| Type::from_str(name, true).ok())
        .ok_or_else(|| {
            let all = Type::value_variants()
                .iter()
                .filter_map(Type::to_possible_value);
            let names: Vec<String> = all.map(|kind| kind.get_name().to_owned()).collect();
            format!("type must be one of {}", names.join(", "))
        })
}

fn handler(keys: &WatchKeys) -> Result<Handler, String> {
    let handler = match (&keys.args[..], &keys.handler, &keys.http_handler_config) {
        ([_, ..], None, None) => Handler::Program {
            words: keys.args.clone(),
            by_shell: false,
        },
        ([], Some(line), None) => Handler::Program {
            words: vec![line.clone()],
            by_shell: true,
        },
        ([], None, Some(http)) => {
            http_handler(http).map_err(|reason| format!("http_handler_config.{reason}"))?
        }
        _ => return Err("set exactly one of args, handler and http_handler_config".to_owned()),
    };
    let fitting = if matches!(handler, Handler::Http { .. }) {
        "http"
    } else {
        "script"
    };
    match keys.handler_type.as_deref() {
        Some(given) if !given.is_empty() && given != fitting => {
            Err(format!("handler_type must be {fitting:?} for this handler"))
        }
        _ => Ok(handler),
    }
}

/// Reads the handler that sends each change to a URL.
fn http_handler(keys: &HttpHandlerKeys) -> Result<Handler, String> {
    if !keys
        .path
        .parse::<Uri>()
        .is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")))
    {
        return Err("path: expected a URL that begins with http:// or https://".to_owned());
    }

    // Method and headers are validated here, so that a mistake shows at the start and not at the
    // first change.
    let method = keys
        .method
        .as_deref()
        .filter(|method| !method.is_empty())
        .unwrap_or("POST")
        .to_ascii_uppercase();
    method
        .parse::<Method>()
        .map_err(|error| format!("method: {error}"))?;

    let mut header = Vec::new();
    for (name, values) in &keys.header {
        for value in strings("header", values)? {
            if HeaderName::try_from(name).is_err()
                || HeaderValue::from_bytes(value.as_bytes()).is_err()
            {
                return Err(format!(
                    "header: {name:?} has a character that HTTP does not allow"
                ));
            }
            header.push((name.as_str().into(), value.into()));
        }
    }

    let request = HttpProbe {
        url: keys.path.as_str().into(),
        method: method.into(),
        header,
        body: "".into(),
        follow_redirects: true,
        tls: Tls {
            skip_verify: keys.tls_skip_verify,
            ..Tls::default()
        },
    };
    Ok(Handler::Http {
        request,
        timeout: keys.timeout.map_or(TIMEOUT, GoDuration::to_std),
    })
}

fn strings(key: &str, value: &Value) -> Result<Vec<String>, String> {
    match value {
        Value::Null => Ok(Vec::new()),
        Value::String(one) => Ok(vec![one.clone()]),
        list => serde_json::from_value(list.clone())
            .map_err(|_wrong_type| format!("{key}: expected a string or a list of strings")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn parameters_become_the_query() {
        for (mut entry, target) in [
            (json!({"Type": "key", "Key": "a b"}), "/v1/kv/a%20b"),
            (json!({"type": "key", "key": "/a"}), "/v1/kv/a"),
            (
                json!({"type": "keyprefix", "prefix": "/", "stale": true}),
                "/v1/kv/?recurse&stale",
            ),
            (
                json!({"type": "service", "service": "web", "tag": "a"}),
                "/v1/health/service/web?tag=a",
            ),
            (
                json!({"type": "service", "service": "web", "tag": ["a", "b"]}),
                "/v1/health/service/web?tag=a&tag=b",
            ),
            (
                json!({"type": "checks", "state": "critical", "datacenter": "dc1"}),
                "/v1/health/state/critical?dc=dc1",
            ),
        ] {
            entry["args"] = json!(["true"]);
            assert_eq!(definition(entry).unwrap().target.as_str(), target);
        }
    }

    #[test]
    fn an_invalid_entry_is_named_with_its_cause() {
        for (entry, cause) in [
            (json!("nodes"), "expected an object"),
            (
                json!({"args": ["true"]}),
                "type must be one of key, keyprefix",
            ),
            (json!({"type": "key", "args": ["true"]}), "requires key"),
            (
                json!({"type": "nodes", "service": "web", "args": ["true"]}),
                "has no parameter service",
            ),
            (
                json!({"type": "nodes", "arg": ["true"]}),
                "did you mean args?",
            ),
            (json!({"type": "nodes", "args": [{"a": 1}]}), "args"),
            (json!({"type": "nodes"}), "exactly one of"),
            (
                json!({"type": "nodes", "args": ["true"], "handler": "true"}),
                "exactly one of",
            ),
            (
                json!({"type": "nodes", "args": ["true"], "handler_type": "http"}),
                "handler_type must be \"script\"",
            ),
            (
                json!({"type": "nodes", "http_handler_config": {"path": "/hook"}}),
                "http_handler_config.path",
            ),
        ] {
            let mut warnings = Vec::new();
            assert_eq!(resolve(&[entry], &mut warnings), []);
            assert!(
                warnings[0].starts_with("watches[0] does not run: ") && warnings[0].contains(cause),
                "{warnings:?}"
            );
        }
    }
}
