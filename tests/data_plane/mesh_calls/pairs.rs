//! Each kind of caller reaches each kind of server: with Envoy at a client agent, and with Consul
//! and its own proxy.

use std::net::SocketAddr;
use std::process::Command;

use callboard::Service;
use callboard_tests::consul::Consul;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::{binaries, tools};
use serde_json::{Value, json};

use super::stage::{GREETING, Stage, until_greeted};

const SERVERS: [&str; 3] = ["sdk", "sidecar", "proxy"];

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn sdk_sidecar_and_envoy_call_each_other_over_http() {
    with_envoy("http");
}

#[test]
#[ignore = "needs Envoy: cargo verify"]
fn sdk_sidecar_and_envoy_call_each_other_over_tcp() {
    with_envoy("tcp");
}

fn with_envoy(protocol: &'static str) {
    let envoy = tools::ENVOY.program();
    let folder = tempfile::tempdir().unwrap();
    let grpc_port = free_port();
    let stage = Stage::guarded(folder.path(), grpc_port);
    for name in SERVERS {
        stage.http.put_json(
            "/v1/config",
            &json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol}),
        );
        let sources =
            SERVERS.map(|kind| json!({"Name": format!("from-{kind}"), "Action": "allow"}));
        stage.http.put_json(
            "/v1/config",
            &json!({"Kind": "service-intentions", "Name": name, "Sources": sources}),
        );
    }
    all_pairs(&stage, protocol, protocol, |service| {
        let mut command = Command::new(binaries::control());
        command.args([
            "connect",
            "envoy",
            "-sidecar-for",
            service,
            "-http-addr",
            &stage.http.address.to_string(),
        ]);
        command
            .arg("-envoy-binary")
            .arg(&envoy)
            .args(["-admin-bind", &format!("127.0.0.1:{}", free_port())]);
        // The token of a service may not read the ports of the agent.
        command.args(["-grpc-addr", &format!("127.0.0.1:{grpc_port}")]);
        command.env("CONSUL_HTTP_TOKEN", stage.token(service).unwrap());
        Process::start(command.args(["--", "--log-level", "warning", "--concurrency", "1"]))
    });
}

/// Consul's proxy has no half-close, so the sidecars' TCP ports carry HTTP here.
#[test]
#[ignore = "needs Consul: cargo verify"]
fn sdk_sidecar_and_the_proxy_of_consul_call_each_other() {
    for ports in ["http", "tcp"] {
        let consul = Consul::dev();
        let denial =
            json!({"SourceName": "stranger", "DestinationName": "*", "Action": "deny"}).to_string();
        let _ = consul
            .http
            .request("POST", "/v1/connect/intentions", denial.as_bytes())
            .unwrap()
            .ok();
        all_pairs(&Stage::at(consul.http), "http", ports, |service| {
            let mut command = Command::new(tools::CONSUL.program());
            command.args([
                "connect",
                "proxy",
                "-sidecar-for",
                service,
                "-http-addr",
                &consul.http.address.to_string(),
            ]);
            Process::start(&mut command)
        });
    }
}

/// `protocol` is that of the applications, `ports` that of the sidecars.
fn all_pairs(
    stage: &Stage,
    protocol: &'static str,
    ports: &str,
    start_proxy: impl Fn(&str) -> Process,
) {
    let behind_proxy = |name: &str, upstreams: Value| {
        let proxy = json!({
            "Address": "127.0.0.1",
            "Port": free_port(),
            "Check": {"TTL": "10m", "Status": "passing"},
            "Proxy": {"Upstreams": upstreams, "Config": {"bind_address": "127.0.0.1"}},
        });
        let instance = json!({
            "Name": name,
            "Port": stage.application(protocol),
            "Connect": {"SidecarService": proxy},
        });
        stage.http.put_json("/v1/agent/service/register", &instance);
        start_proxy(name)
    };
    stage.register(
        Service::new("sdk")
            .port(stage.mesh_application("sdk", protocol))
            .connect_native(),
    );
    let _servers = (
        stage.behind_sidecar("sidecar", stage.application(protocol), ports, ""),
        behind_proxy("proxy", json!([])),
    );
    let local = SERVERS.map(|name| (name, SocketAddr::from(([127, 0, 0, 1], free_port()))));
    let upstreams = local
        .map(|(name, address)| json!({"DestinationName": name, "LocalBindPort": address.port()}));
    let _proxy = behind_proxy("from-proxy", json!(upstreams));
    let sidecar = stage.calling_sidecar("from-sidecar", &SERVERS.map(|name| (name, ports)), "");
    for (name, address) in local {
        until_greeted(&format!("the proxy calls {name}"), || {
            stage.call(address, protocol)
        });
        until_greeted(&format!("the sidecar calls {name}"), || {
            stage.call(sidecar.port(name), protocol)
        });
        until_greeted(&format!("the SDK calls {name}"), || {
            stage.call_by_sdk("from-sdk", name, protocol)
        });
        assert_ne!(
            stage
                .call_by_sdk("stranger", name, protocol)
                .unwrap_or_default(),
            GREETING,
            "{name}"
        );
    }
}
