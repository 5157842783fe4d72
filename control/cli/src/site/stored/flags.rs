//! The keys of the file for the flags that a stored unit can have.

use callboard_proto::site::Settings;
use serde_json::{Value, json};

/// How the value of a flag is written in the file.
#[derive(Clone, Copy)]
enum Form {
    Text,
    /// A number, unless it is a word such as `auto`.
    Number,
    /// The flag has no value, or one after `=`.
    Switch,
    /// A list. One flag may have several values, with this separator.
    List(char),
    /// A table, of pairs such as `a=1,b=2`.
    Pairs,
}
use Form::{List, Number, Pairs, Switch, Text};

const KEYS: [(&str, &str, Form); 65] = [
    ("access-log", "access_log.requests", Text),
    ("access-log-file", "access_log.file", Text),
    ("access-log-format", "access_log.format", Text),
    ("acme", "acme", Text),
    ("acme-ca-file", "acme_ca_file", Text),
    ("acme-directory", "acme_directory", Text),
    ("address", "address", Text),
    ("admin", "admin", Text),
    ("allow-open-port", "inbound.allow_open_port", Switch),
    ("allowed-host", "allowed_hosts", List(',')),
    ("auth-method", "auth_method", Text),
    ("bearer-token-file", "bearer_token_file", Text),
    ("bind", "bind", Text),
    ("cert-dir", "cert_dir", Text),
    ("check-http", "check_http", Text),
    ("check-interval", "check_interval", Text),
    ("check-tcp", "check_tcp", Switch),
    ("check-timeout", "check_timeout", Text),
    ("client-connections-max", "client_connections_max", Number),
    ("client-requests-max", "client_requests_max", Number),
    ("compress", "compress", Switch),
    ("connect-timeout", "timeouts.connect", Text),
    ("control", "control", List(',')),
    ("datacenter", "datacenter", Text),
    ("domain", "domain", Text),
    ("drain", "timeouts.drain", Text),
    ("drain-hooks", "drain_hooks", Switch),
    ("expose", "inbound.expose", List(',')),
    ("forward-signal", "forward_signal", List(',')),
    ("handover", "timeouts.handover", Text),
    ("id", "id", Text),
    ("idle-timeout", "timeouts.idle", Text),
    ("inbound", "inbound.listen", Text),
    ("listen", "listen", Text),
    ("listen-http", "listen_http", Text),
    ("live-http", "live_http", Text),
    ("mesh", "inbound.mesh", Switch),
    ("meta", "meta", Pairs),
    ("named-port", "ports", List(';')),
    ("node", "node", Text),
    ("node-address", "node_address", Text),
    ("otlp", "access_log.otlp", Text),
    ("outbound", "outbound", Text),
    ("outbound-pass-outside", "outbound_pass_outside", Switch),
    ("outbound-policy", "outbound_policy", Text),
    ("port", "port", Number),
    ("protocol", "inbound.protocol", Text),
    ("proxy-protocol-from", "proxy_protocol_from", List(',')),
    ("published-port", "published_port", Number),
    ("redirect", "redirects", List(';')),
    ("requests-max", "inbound.requests_max", Number),
    ("response-timeout", "timeouts.response_header", Text),
    ("route", "routes", List(';')),
    ("settle", "timeouts.settle", Text),
    ("stop-signal", "stop_signal", Text),
    ("tag", "tags", List(',')),
    ("tag-check", "tag_checks", Pairs),
    ("threads", "threads", Number),
    ("trace-sample", "trace_sample", Number),
    ("trusted-edge", "inbound.trusted_edges", List(',')),
    ("trusted-proxy", "trusted_proxies", List(',')),
    ("try-timeout", "timeouts.per_try", Text),
    ("ttl", "ttl", Text),
    ("upstream", "upstreams", List(';')),
    ("weight", "weight", Number),
];

/// The flags for what every unit of a site has.
const IMPLIED: [&str; 6] = [
    "service",
    "token-file",
    "cache-dir",
    "hosts-file",
    "consul-env",
    "notify-passing",
];

/// Returns the keys for the flags of a sidecar. The error is a flag that has none.
pub(super) fn keys(flags: &[String]) -> Result<Settings, String> {
    let mut keys = json!({});
    let mut words = flags.iter().peekable();

    while let Some(word) = words.next() {
        let flag = word.trim_start_matches('-');
        let (name, value) = match flag.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (
                flag,
                words.next_if(|it| !it.starts_with('-')).map(|it| &**it),
            ),
        };

        if name == "zone" {
            keys["calls"]["zone"] = json!(value);
            keys["meta"]["zone"] = json!(value);
        } else if let Some((_, path, form)) = KEYS.iter().find(|(known, ..)| *known == name) {
            let place = path
                .split('.')
                .fold(&mut keys, |table, key| &mut table[key]);
            set(place, *form, value);
        } else if !IMPLIED.contains(&name) {
            return Err(word.clone());
        }
    }
    Ok(keys.as_object().cloned().unwrap_or_default())
}

fn set(place: &mut Value, form: Form, value: Option<&str>) {
    let text = value.unwrap_or_default();
    match form {
        Text => *place = text.into(),
        Number => *place = text.parse::<u64>().map_or(text.into(), Value::from),
        Switch => *place = (value != Some("false")).into(),
        List(separator) => {
            let mut items = place.as_array().cloned().unwrap_or_default();
            items.extend(text.split(separator).map(Value::from));
            *place = items.into();
        }
        Pairs => {
            for (key, value) in text.split(',').filter_map(|pair| pair.split_once('=')) {
                place[key] = value.into();
            }
        }
    }
}
