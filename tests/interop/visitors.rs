//! Proxies that pass the headers of a visitor's browser on to an upstream of a sidecar. The guard
//! against web pages lets them through, unchanged.

use std::process::Command;
use std::time::Duration;

use callboard_tests::backend::Backend;
use callboard_tests::http::Connection;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{needs, tools, wait};
use serde_json::json;

use crate::free_port;
use crate::proxied::sidecar;

const LIMIT: Duration = Duration::from_secs(30);

/// What a visitor sends: by a link, by the site's own form, and by the form of a payment provider.
const VISITS: [&str; 4] = [
    "GET / HTTP/1.1\r\nSec-Fetch-Site: cross-site\r\nSec-Fetch-Dest: document",
    "POST / HTTP/1.1\r\nOrigin: https://shop.example\r\nSec-Fetch-Site: same-origin",
    "POST / HTTP/1.1\r\nOrigin: https://pay.example\r\nSec-Fetch-Site: cross-site",
    "POST / HTTP/1.1\r\nOrigin: http://shop.example",
];

fn status(port: u16, host: &str, visit: &str) -> Option<u16> {
    let request = format!(
        "{visit}\r\nHost: {host}\r\nConnection: keep-alive\r\nUser-Agent: Mozilla/5.0\r\n\
         Accept-Encoding: gzip\r\nAccept-Language: en\r\nContent-Length: 0\r\n\r\n"
    );
    let mut connection = Connection::open(([127, 0, 0, 1], port).into()).ok()?;
    connection.send(request.as_bytes()).ok()?;
    Some(connection.reply("GET").ok()?.status)
}

/// Starts a proxy for each of `variants`, which gets its port and that of the upstream.
fn visit<V: std::fmt::Debug>(variants: &[V], start: impl Fn(&V, u16, &str) -> Process) {
    let node = Node::dev();
    let shop = Backend::start("shop");
    let service = json!({"Name": "shop", "Port": shop.address.port()});
    node.http.put_json("/v1/agent/service/register", &service);
    let (_sidecar, upstream) = sidecar(&node, "shop");

    let direct = status(
        upstream.parse().expect("a port is a number"),
        &format!("127.0.0.1:{upstream}"),
        VISITS[2],
    );
    assert_eq!(direct, Some(403), "a browser itself is refused");

    for variant in variants {
        let port = free_port();
        let mut proxy = start(variant, port, &upstream);
        wait::until_true("the proxy", LIMIT, || {
            status(port, "shop.example", "GET / HTTP/1.1") == Some(200)
        });
        for visit in VISITS {
            assert_eq!(
                status(port, "shop.example", visit),
                Some(200),
                "{variant:?}: {visit}"
            );
        }
        proxy.terminate();
        proxy.wait(LIMIT);
    }
}

#[test]
#[ignore = "needs nginx: cargo verify"]
fn nginx_passes_its_visitors_to_an_upstream() {
    let folder = tempfile::tempdir().unwrap();
    let keeps_connections = "proxy_http_version 1.1; proxy_set_header Connection \"\";";
    let variants = [
        String::new(),
        "proxy_set_header Host $host;".to_owned(),
        keeps_connections.to_owned(),
        format!("{keeps_connections} proxy_set_header Host $http_host;"),
    ];

    visit(&variants, |directives, port, upstream| {
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let temporary = temporary
            .map(|name| format!("{name}_temp_path {name};"))
            .concat();
        let settings = format!(
            "daemon off; pid nginx.pid; events {{}} http {{ access_log off; {temporary} server {{ \
             listen 127.0.0.1:{port}; location / {{ proxy_pass http://127.0.0.1:{upstream}; \
             {directives} }} }} }}"
        );
        std::fs::write(folder.path().join("nginx.conf"), settings).unwrap();

        let mut nginx = Command::new(needs::program("nginx"));
        Process::start(nginx.arg("-p").arg(folder.path()).args([
            "-e",
            "stderr",
            "-c",
            "nginx.conf",
        ]))
    });
}

#[test]
#[ignore = "needs Traefik: cargo verify"]
fn traefik_passes_its_visitors_to_an_upstream() {
    let folder = tempfile::tempdir().unwrap();

    visit(&[true, false], |passes_host, port, upstream| {
        let servers = [json!({"url": format!("http://127.0.0.1:{upstream}")})];
        let routes = json!({"http": {
            "routers": {"shop": {"rule": "PathPrefix(`/`)", "service": "shop"}},
            "services": {"shop": {"loadBalancer": {"passHostHeader": passes_host, "servers": servers}}},
        }});
        let file = folder.path().join("routes.yml");
        std::fs::write(&file, routes.to_string()).unwrap();

        let mut traefik = Command::new(tools::TRAEFIK.program());
        traefik.args([
            "--global.checknewversion=false",
            "--global.sendanonymoususage=false",
        ]);
        traefik.arg(format!("--entrypoints.web.address=127.0.0.1:{port}"));
        Process::start(traefik.arg(format!("--providers.file.filename={}", file.display())))
    });
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_back_end_passes_the_headers_of_its_visitors_to_an_upstream() {
    const BACK_END: &str = r#"
import http.server, sys, urllib.request
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        headers = {name: value for name, value in self.headers.items() if name != "Host"}
        request = urllib.request.Request(f"http://127.0.0.1:{sys.argv[2]}/", None, headers, method=self.command)
        self.send_response(urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request).status)
        self.send_header("Content-Length", "0")
        self.end_headers()
    do_POST = do_GET
http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"#;
    visit(&["urllib"], |_, port, upstream| {
        let mut python = Command::new(needs::program("python3"));
        Process::start(python.args(["-c", BACK_END, &port.to_string(), upstream]))
    });
}
