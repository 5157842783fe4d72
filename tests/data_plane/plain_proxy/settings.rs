//! The settings of the proxies. The sidecars get only what they cannot know, and otherwise have
//! their defaults. HAProxy has round robin over a static list, without checks.

use serde_json::{Value, json};

use super::layout::{ADMIN_PORT, HAPROXY_READY_PORT, Instance, Side};
use super::world::{Caller, Check, Entry, Protocol, Service, World};

/// A refused connection goes to the next instance, three times by default. No timeout decides a call.
const HAPROXY_DEFAULTS: &str = "\
global
    nbthread 1
    maxconn 2000
defaults
    balance roundrobin
    option redispatch 1
    timeout connect 5s
    timeout client 10m
    timeout server 10m
";

pub(super) fn haproxy(world: &World, addresses: &[String]) -> String {
    let mut text = HAPROXY_DEFAULTS.to_owned();
    for (position, service) in world.services.iter().enumerate() {
        // The SDK replaces a gRPC library's own channel. So that channel is its peer, with its own
        // windows, and HAProxy passes its connections on.
        let (mode, options) = match (service.protocol, service.caller) {
            (Protocol::Http1, _) => ("http", ""),
            (Protocol::Grpc, Caller::Sidecar) => ("http", "proto h2"),
            (Protocol::Grpc, Caller::Sdk) | (Protocol::Tcp, _) => ("tcp", ""),
        };
        let front = Side::Plain.front_port(position);
        text += &format!(
            "listen {}\n    mode {mode}\n    bind :{front} {options}\n",
            service.name
        );

        for (number, &host) in service.hosts.iter().enumerate() {
            let instance = Instance {
                side: Side::Plain,
                service: position,
                number,
            };
            let port = direct_port(service, instance);
            let address = &addresses[host];
            text += &format!("    server s{number} {address}:{port} {options}\n");
        }
    }
    text + &format!("frontend ready\n    bind :{HAPROXY_READY_PORT}\n")
}

pub(super) fn sidecar_of_clients(world: &World) -> Value {
    let upstreams: Vec<Value> = (world.services.iter().enumerate())
        .map(|(position, service)| upstream(service, Side::Ours.front_port(position)))
        .collect();
    json!({"admin": format!("127.0.0.1:{ADMIN_PORT}"), "service": {"name": "clients"}, "upstreams": upstreams})
}

pub(super) fn sidecar_of_instance(world: &World, instance: Instance, address: &str) -> Value {
    let service = &world.services[instance.service];
    let mut settings = json!({
        "service": {"name": service.name, "port": instance.application_port()},
    });

    if service.check == Check::Http {
        settings["service"]["check_http"] = "/health".into();
    }
    if service.round_trip_ms > 0 {
        settings["service"]["address"] = address.into();
        settings["service"]["published_port"] = instance.relay_port().into();
    }
    if service.entry.has_inbound_port() {
        settings["inbound"] = json!({
            "listen": format!("0.0.0.0:{}", instance.inbound_port()),
            "protocol": protocol(service),
            "mesh": service.entry == Entry::Mesh,
        });
    }
    if let Some(dependency) = service.dependency {
        let dependency = &world.services[dependency];
        settings["upstreams"] = json!([upstream(dependency, instance.dependency_port())]);
    }
    settings
}

/// The registration of an instance without a sidecar. Its check has the times of a sidecar's.
pub(super) fn registration(world: &World, instance: Instance, address: &str) -> Value {
    let service = &world.services[instance.service];
    let port = direct_port(service, instance);
    json!({
        "Name": service.name,
        "Port": port,
        "Check": {"TCP": format!("{address}:{port}"), "Interval": "2s", "Timeout": "1s"},
    })
}

/// The port for callers of an instance without an inbound port.
fn direct_port(service: &Service, instance: Instance) -> u16 {
    if service.round_trip_ms > 0 {
        instance.relay_port()
    } else {
        instance.application_port()
    }
}

fn upstream(service: &Service, port: u16) -> Value {
    json!({"service": service.name, "listen": port, "protocol": protocol(service)})
}

fn protocol(service: &Service) -> &'static str {
    match service.protocol {
        Protocol::Http1 => "http",
        Protocol::Grpc => "grpc",
        Protocol::Tcp => "tcp",
    }
}
