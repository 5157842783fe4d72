//! The settings in effect, in the form of the settings file, for operators. Without the token.

use std::time::Duration;

use callboard_proto::duration::GoDuration;
use serde_json::{Map, Value, json};

use super::calls::{CallConfig, EjectionConfig};
use super::edge::EdgeConfig;
use super::log::{LogConfig, LogFormat, LoggedRequests};
use super::route::RouteConfig;
use super::settings::{Config, InboundConfig, ServiceConfig, Timeouts};
use super::upstream::{Hash, HashBy, Policy, Protocol, UpstreamConfig};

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
        let mut service_table = self.service.as_ref().map(service);
        let mut inbound_table = self.inbound.as_ref().map(inbound);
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
            ("calls", general_calls.map(calls).into()),
            ("ejection", ejection(&self.ejection)),
            ("access_log", access_log(&self.access_log)),
            ("trace_sample", self.trace_sample.into()),
            ("admin", json!(self.admin)),
            ("threads", self.threads.into()),
            ("connections_max", self.connections_max.into()),
            ("timeouts", timeouts(&self.timeouts)),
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

fn time(time: Duration) -> Value {
    GoDuration::from(time).to_string().into()
}

/// A limit; the largest number means that there is none.
fn limit(limit: u32) -> Value {
    (limit != u32::MAX).then_some(limit).into()
}

fn service(service: &ServiceConfig) -> Value {
    let port = match service.port {
        0 => "auto".into(),
        port => port.into(),
    };
    object([
        ("name", service.name.as_str().into()),
        ("port", port),
        ("id", service.id.as_deref().into()),
        ("address", service.address.as_deref().into()),
        ("tags", json!(service.tags)),
        ("meta", json!(service.meta)),
        ("published_port", service.published_port.into()),
        ("weight", service.weight.into()),
        ("check_http", service.check_http.as_deref().into()),
        ("live_http", service.live_http.as_deref().into()),
        ("check_tcp", service.check_tcp.into()),
        ("check_interval", time(service.check_interval)),
        ("check_timeout", time(service.check_timeout)),
        ("ttl", time(service.ttl)),
        ("node", service.node.as_deref().into()),
        ("node_address", service.node_address.as_deref().into()),
    ])
}

fn inbound(inbound: &InboundConfig) -> Value {
    object([
        ("listen", json!(inbound.listen)),
        ("protocol", protocol(inbound.protocol)),
        ("requests_max", limit(inbound.requests_max)),
        ("mesh", inbound.mesh.into()),
        ("expose", json!(inbound.expose)),
        (
            "trusted_edges",
            inbound
                .trusted_edges
                .iter()
                .map(ToString::to_string)
                .collect(),
        ),
        ("allow_open_port", inbound.allow_open_port.into()),
        ("application", json!(inbound.application)),
        (
            "accept_proxy_protocol",
            inbound.accept_proxy_protocol.into(),
        ),
        ("send_proxy_protocol", json!(inbound.send_proxy_protocol)),
    ])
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
        ("protocol", protocol(upstream.protocol)),
        ("policy", policy(&upstream.policy)),
        ("start_empty", upstream.start_empty.into()),
        ("tls", tls.map(|_| true).into()),
        ("tls_ca", json!(tls.map(|tls| &tls.ca_file))),
        ("tls_name", json!(tls.map(|tls| &tls.server_name))),
        ("calls", calls(&upstream.calls)),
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

fn protocol(protocol: Protocol) -> Value {
    match protocol {
        Protocol::Auto => "auto",
        Protocol::Http => "http",
        Protocol::Http1 => "http1",
        Protocol::Http2 => "http2",
        Protocol::Tcp => "tcp",
    }
    .into()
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

fn calls(calls: &CallConfig) -> Value {
    object([
        ("mesh", calls.mesh.into()),
        ("connect_timeout", calls.connect_timeout.map(time).into()),
        ("response_timeout", calls.response_timeout.map(time).into()),
        ("try_timeout", calls.try_timeout.map(time).into()),
        ("attempts", calls.attempts.into()),
        ("retry_statuses", json!(calls.retry_statuses)),
        ("retry_any_method", calls.retry_any_method.into()),
        ("retry_share", calls.retry_share.into()),
        ("retries_per_second", calls.retries_per_second.into()),
        ("hedge", calls.hedge.into()),
        ("adaptive_limit", calls.adaptive_limit.into()),
        ("requests_max", limit(calls.requests_max)),
        ("connections_max", limit(calls.connections_max)),
        ("pending_max", limit(calls.pending_max)),
        ("panic_threshold", calls.panic_threshold.into()),
        ("subset", calls.subset.into()),
        ("zone", json!(calls.zone)),
        ("load_max", calls.load_max.into()),
        ("slow_start", calls.slow_start.map(time).into()),
        ("idle_timeout", calls.idle_timeout.map(time).into()),
        ("keepalive", calls.keepalive.map(time).into()),
        ("removed_grace", calls.removed_grace.map(time).into()),
        ("send_proxy_protocol", json!(calls.send_proxy_protocol)),
    ])
}

fn ejection(ejection: &EjectionConfig) -> Value {
    json!({
        "failures_max": ejection.failures_max,
        "pause": time(ejection.pause),
        "pause_max": time(ejection.pause_max),
        "share_max": ejection.share_max,
        "outliers": ejection.outliers,
    })
}

fn access_log(log: &LogConfig) -> Value {
    let requests = match log.requests {
        LoggedRequests::None => "none",
        LoggedRequests::Errors => "errors",
        LoggedRequests::All => "all",
    };
    let format = match log.format {
        LogFormat::Text => "text",
        LogFormat::Json => "json",
    };
    object([
        ("requests", requests.into()),
        ("format", format.into()),
        ("file", json!(log.file)),
        ("sample", log.sample.into()),
        ("otlp", log.otlp.as_ref().map(ToString::to_string).into()),
    ])
}

fn timeouts(timeouts: &Timeouts) -> Value {
    object([
        ("connect", time(timeouts.connect)),
        ("request_header", time(timeouts.request_header)),
        ("response_header", time(timeouts.response_header)),
        ("per_try", timeouts.per_try.map(time).into()),
        ("idle", time(timeouts.idle)),
        ("stream_idle", time(timeouts.stream_idle)),
        ("grpc_idle", time(timeouts.grpc_idle)),
        ("tunnel_idle", time(timeouts.tunnel_idle)),
        ("keepalive", time(timeouts.keepalive)),
        ("removed_grace", time(timeouts.removed_grace)),
        ("handover", time(timeouts.handover)),
        ("discover", time(timeouts.discover)),
        ("settle", time(timeouts.settle)),
        ("drain", time(timeouts.drain)),
    ])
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
