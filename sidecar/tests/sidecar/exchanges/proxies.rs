//! Other proxies, each as a gateway to one instance, with everything on that the table needs:
//! upgrades, trailers, HTTP/1.0 and bodies that are not buffered.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use callboard_tests::process::{Process, succeed};
use callboard_tests::{needs, tools};
use serde_json::json;
use tempfile::TempDir;
use tokio::net::TcpStream;

/// A program and its settings.
pub(crate) struct Kind {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    /// The version whose differences are known, as the program prints it.
    pub(crate) version: &'static str,
    version_flag: &'static str,
    /// Returns the configuration for a port and an instance.
    configuration: fn(&Path, u16, SocketAddr) -> String,
    /// The arguments before the path of the configuration.
    arguments: &'static [&'static str],
}

pub(crate) const ALL: &[Kind] = &[
    Kind {
        name: "haproxy",
        title: "HAProxy",
        version: "2.6.",
        version_flag: "-v",
        configuration: haproxy,
        arguments: &["-db", "-f"],
    },
    Kind {
        name: "nginx",
        title: "nginx",
        version: "1.22.",
        version_flag: "-v",
        configuration: nginx,
        arguments: &["-c"],
    },
    Kind {
        name: "envoy",
        title: "Envoy",
        version: "1.40.",
        version_flag: "--version",
        configuration: envoy,
        arguments: &[
            "--concurrency",
            "1",
            "--disable-hot-restart",
            "-l",
            "off",
            "-c",
        ],
    },
];

fn haproxy(_: &Path, port: u16, instance: SocketAddr) -> String {
    format!(
        "defaults\n mode http\n timeout connect 2s\n timeout client 5s\n timeout server \
         5s\nfrontend f\n bind 127.0.0.1:{port}\n default_backend b\nbackend b\n server s \
         {instance}\n"
    )
}

fn nginx(folder: &Path, port: u16, instance: SocketAddr) -> String {
    let path = folder.display();
    format!(
        "daemon off; master_process off; pid {path}/pid; error_log {path}/error;\nevents {{}}\n\
         http {{ access_log off; client_body_temp_path {path}; proxy_temp_path {path}/p;\n\
         fastcgi_temp_path {path}/f; uwsgi_temp_path {path}/u; scgi_temp_path {path}/s;\n\
         map $http_upgrade $connection_upgrade {{ default upgrade; '' ''; }}\n\
         server {{ listen 127.0.0.1:{port}; location / {{ proxy_pass http://{instance};\n\
         proxy_http_version 1.1; proxy_set_header Host $http_host; proxy_request_buffering off; proxy_buffering off;\n\
         proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $connection_upgrade; }} }} }}"
    )
}

fn envoy(_: &Path, port: u16, instance: SocketAddr) -> String {
    let address = |address: SocketAddr| json!({"socket_address": {"address": "127.0.0.1", "port_value": address.port()}});
    let extension = |name: &str| format!("type.googleapis.com/envoy.extensions.{name}");
    let manager = json!({
        "@type": extension("filters.network.http_connection_manager.v3.HttpConnectionManager"),
        "stat_prefix": "in",
        "proxy_100_continue": true,
        "upgrade_configs": [{"upgrade_type": "echo"}],
        "http_protocol_options": {"accept_http_10": true, "default_host_for_http_10": "web", "enable_trailers": true,
            "allow_custom_methods": true},
        "route_config": {"virtual_hosts": [{"name": "web", "domains": ["*"],
            "routes": [{"match": {"prefix": "/"}, "route": {"cluster": "web"}}]}]},
        "http_filters": [{"name": "envoy.filters.http.router",
            "typed_config": {"@type": extension("filters.http.router.v3.Router")}}],
    });
    let cluster = json!({
        "name": "web", "type": "STATIC", "connect_timeout": "2s",
        "load_assignment": {"cluster_name": "web",
            "endpoints": [{"lb_endpoints": [{"endpoint": {"address": address(instance)}}]}]},
        "typed_extension_protocol_options": {"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": {
            "@type": extension("upstreams.http.v3.HttpProtocolOptions"),
            "explicit_http_config": {"http_protocol_options": {"enable_trailers": true}}}},
    });
    let listener = json!({"address": address(([127, 0, 0, 1], port).into()), "filter_chains": [{"filters": [
        {"name": "envoy.filters.network.http_connection_manager", "typed_config": manager}]}]});
    json!({"static_resources": {"listeners": [listener], "clusters": [cluster]}}).to_string()
}

impl Kind {
    fn binary(&self) -> PathBuf {
        if self.name == "envoy" {
            tools::ENVOY.program()
        } else {
            needs::program(self.name)
        }
    }

    /// Requires the version whose differences are documented.
    pub(crate) fn require(&self) {
        if !succeed(Command::new(self.binary()).arg(self.version_flag)).contains(self.version) {
            needs::unavailable(&format!("{} {}", self.title, self.version));
        }
    }
}

/// A running proxy.
pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    _process: Process,
    _folder: TempDir,
}

impl Proxy {
    /// Starts a proxy in front of an instance.
    pub(crate) async fn start(kind: &Kind, instance: SocketAddr) -> Proxy {
        let folder = tempfile::tempdir().unwrap();
        let address = crate::common::unused_address();
        // Envoy knows the format by the ending.
        let path = folder.path().join("proxy.json");
        std::fs::write(
            &path,
            (kind.configuration)(folder.path(), address.port(), instance),
        )
        .unwrap();
        let mut process =
            Process::start(Command::new(kind.binary()).args(kind.arguments).arg(path));
        while TcpStream::connect(address).await.is_err() {
            assert!(process.is_alive(), "{} does not start", kind.name);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Proxy {
            address,
            _process: process,
            _folder: folder,
        }
    }
}
