//! The settings in effect, in the form of the settings file, for operators. Without the token.

use serde::Serialize;
use serde_json::{Map, Value, json};

use super::edge::EdgeConfig;
use super::route::RouteConfig;
use super::settings::Config;
use super::upstream::{Hash, HashBy, Policy, UpstreamConfig};

impl Config {
    /// Returns the settings in the form of a settings file, for `/config` on the admin port.
    /// Defaults are filled in, and unset limits are left out.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let login = self.control.login.as_ref();
        let upstreams = if self.upstreams.is_empty() {
            Value::Null
        } else {
            self.upstreams.iter().map(upstream).collect()
        };

        // `Config` groups the settings of the shared outbound port, but a file has them at its top
        // level.
        let outbound = self.outbound.as_ref();
        let outbound_policy = outbound.map(|outbound| policy(&outbound.policy));
        let outbound_services_max = outbound.map(|outbound| outbound.services_max);
        let domain = outbound.map(|outbound| outbound.domain.as_str());
        let general_calls = outbound.map(|outbound| &outbound.calls);
        let general_calls = general_calls.or(self.edge.as_ref().map(|edge| &edge.calls));
        let pass_outside = outbound.map(|outbound| outbound.pass_outside);

        // A mere caller has only its name and `mesh` in these tables.
        let mut service_table = self.service.as_ref().map(table);
        let mut inbound_table = self.inbound.as_ref().map(table);
        if let Some(caller) = &self.caller {
            service_table = Some(json!({"name": caller.name}));
            inbound_table = Some(json!({"mesh": caller.mesh}));
        }

        // The token is left out, because the admin port has no authentication.
        object([
            ("control", json!(self.control.servers)),
            ("auth_method", json!(login.map(|(method, _)| method))),
            ("bearer_token_file", json!(login.map(|(_, file)| file))),
            ("pod", json!(self.pod.is_some())),
            ("drain_hooks", json!(self.drain_hooks)),
            ("datacenter", json!(self.control.datacenter)),
            ("cache_dir", json!(self.control.cache_dir)),
            ("service", service_table.into()),
            ("inbound", inbound_table.into()),
            ("edge", self.edge.as_ref().map(edge).into()),
            ("upstreams", upstreams),
            ("outbound", json!(outbound.map(|outbound| &outbound.listen))),
            ("outbound_policy", outbound_policy.into()),
            ("outbound_pass_outside", pass_outside.into()),
            ("outbound_services_max", outbound_services_max.into()),
            ("domain", domain.into()),
            ("calls", general_calls.map(table).into()),
            ("ejection", table(&self.ejection)),
            ("access_log", table(&self.access_log)),
            ("trace_sample", self.trace_sample.into()),
            ("admin", json!(self.admin)),
            ("threads", self.threads.into()),
            ("connections_max", self.connections_max.into()),
            ("timeouts", table(&self.timeouts)),
        ])
    }
}

/// Builds an object without the values that are not set.
fn object<const N: usize>(values: [(&str, Value); N]) -> Value {
    let set = values.into_iter().filter(|(_, value)| !value.is_null());
    set.map(|(key, value)| (key.to_owned(), value))
        .collect::<Map<_, _>>()
        .into()
}

/// A struct whose fields are the keys of a table, without the values that are not set.
fn table(settings: &impl Serialize) -> Value {
    let mut table = json!(settings);
    if let Some(values) = table.as_object_mut() {
        values.retain(|_key, value| !value.is_null());
    }
    table
}

fn upstream(upstream: &UpstreamConfig) -> Value {
    let tls = upstream.tls.as_ref();
    object([
        ("service", upstream.service.as_str().into()),
        ("name", upstream.name.as_deref().into()),
        ("tag", upstream.selection.tag.as_deref().into()),
        ("filter", upstream.selection.filter.as_deref().into()),
        ("port", upstream.selection.port.as_deref().into()),
        ("query", upstream.selection.query.as_deref().into()),
        ("listen", json!(upstream.listen)),
        ("protocol", json!(upstream.protocol)),
        ("policy", policy(&upstream.policy)),
        ("start_empty", upstream.start_empty.into()),
        ("tls", tls.map(|_| true).into()),
        ("tls_ca", json!(tls.map(|tls| &tls.ca_file))),
        ("tls_name", json!(tls.map(|tls| &tls.server_name))),
        ("calls", table(&upstream.calls)),
    ])
}

fn edge(edge: &EdgeConfig) -> Value {
    let networks = |list: &[ipnet::IpNet]| list.iter().map(ToString::to_string).collect();
    let listen_http = edge
        .listen_http
        .map_or("off".to_owned(), |it| it.to_string());
    object([
        ("listen", json!(edge.listen)),
        ("listen_http", listen_http.into()),
        ("cert_dir", json!(edge.cert_dir)),
        ("routes", edge.routes.iter().map(route).collect()),
        (
            "redirects",
            edge.redirects.iter().map(ToString::to_string).collect(),
        ),
        ("bind", json!(edge.follows_entry().then_some(edge.bind))),
        ("trusted_proxies", networks(&edge.trusted_proxies)),
        ("proxy_protocol_from", networks(&edge.proxy_protocol_from)),
        ("client_connections_max", edge.client_connections_max.into()),
        ("client_requests_max", edge.client_requests_max.into()),
    ])
}

fn route(route: &RouteConfig) -> Value {
    let mut to = upstream(&route.to);
    if let Some(table) = to.as_object_mut() {
        table.remove("listen");
    }
    json!({"from": route.from.to_string(), "strip": route.strip, "to": to})
}

fn policy(policy: &Policy) -> Value {
    let (hash, by) = match policy {
        Policy::RoundRobin => return "round-robin".into(),
        Policy::Weighted => return "weighted".into(),
        Policy::Random => return "random".into(),
        Policy::LeastRequest => return "least-request".into(),
        Policy::PeakEwma => return "peak-ewma".into(),
        Policy::Prequal => return "prequal".into(),
        Policy::Hash(Hash::Slots, by) => ("hash", by),
        Policy::Hash(Hash::Ring, by) => ("ring-hash", by),
        Policy::Hash(Hash::Maglev, by) => ("maglev", by),
    };
    match by {
        HashBy::Header(name) => format!("{hash}:header={name}"),
        HashBy::Path => format!("{hash}:path"),
        HashBy::Source => format!("{hash}:source"),
    }
    .into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::file::{Format, parse};

    #[test]
    fn the_shown_settings_are_a_settings_file() {
        let all = r#"
            control = ["http://10.0.0.1:8500"]
            datacenter = "dc2"
            cache_dir = "/var/cache"
            outbound = "unix:/run/outbound"
            outbound_policy = "maglev:path"
            domain = "mesh"
            threads = 3
            trace_sample = 5
            admin = 9102
            upstreams = [
                "a=1,policy=ring-hash:header=x-user,protocol=http2",
                { service = "b", listen = "unix:/run/b", policy = "hash", calls = { slow_start = "90s", requests_max = 7 } },
            ]
            calls = { retry_statuses = [503], subset = 9, load_max = 125, try_timeout = "250ms" }
            service = { name = "web", port = 80, id = "w", tags = ["v1"], meta = { a = "b" }, check_http = "/", node = "n" }
            inbound = { listen = "0.0.0.0:21000", requests_max = 5, mesh = true, application = "unix:/run/a" }
            access_log = { requests = "all", format = "json", file = "/var/log/x", sample = 1, otlp = "http://a:1/" }
            ejection = { outliers = false, pause = "2s" }
            timeouts = { per_try = "1.5s", idle = "1h" }
        "#;
        let tcp = "upstreams = [{ service = \"a\", listen = 1, protocol = \"tcp\", calls = { \
                   send_proxy_protocol = \"v2\" } }]";
        let auto = "service = { name = 'web', port = 'auto', weight = 3 }";
        let caller = "service = { name = 'worker' }\ninbound = { mesh = true }\nupstreams = \
                      ['a,tls-name=a.test']\noutbound = 'auto'\noutbound_pass_outside = true";
        let edge = "calls = { attempts = 2 }\n[edge]\ncert_dir = '/c'\ntrusted_proxies = ['10.0.0.1']\nroutes = \
                    ['*.a.test/b=b,strip', { from = ':1', to = { service = 'db', tag = 'a' } }]";
        for text in [
            edge,
            "edge = { bind = '::1' }",
            all,
            tcp,
            auto,
            caller,
            "outbound = 9100",
            "upstreams = [\"a=1\"]",
        ] {
            let config = Config::from_toml(text).unwrap();
            let shown = config.to_json().to_string();
            let again = parse(&shown, Format::Json)
                .and_then(crate::config::layer::Layer::finish)
                .unwrap();
            assert_eq!(format!("{again:?}"), format!("{config:?}"), "{shown}");
        }
    }
}
