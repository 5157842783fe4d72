//! Three times as many visitors as a proxy has room for, and the conformance of HTTP/2.

use std::collections::HashMap;
use std::net::TcpStream;
use std::process::Command;

use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::{needs, tools, usage, wait};

use super::{LIMIT, Site, script};

const CONNECTIONS: usize = 2_000;

/// Returns the failed visits, and the memory of the proxy after each third of the visitors.
fn send_crowd(name: &str, proxy: &Process, port: u16) -> (Vec<String>, [u64; 3]) {
    let mut node = Command::new("node");
    node.arg(script("crowd.mjs"));
    let crowd = Process::start(node.args([port.to_string(), CONNECTIONS.to_string()]));

    let mut failures: Vec<String> = Vec::new();
    let megabytes = std::array::from_fn(|_round| {
        failures = serde_json::from_str(&crowd.line(5 * LIMIT)).unwrap();
        usage::resident(proxy.pid()).unwrap().all >> 20
    });
    println!(
        "figure: {name}: {} failed visits; {megabytes:?} MB after each {CONNECTIONS} visitors",
        failures.len()
    );
    (failures, megabytes)
}

fn start_nginx(site: &Site, port: u16, application: u16) -> Process {
    // Its limit also counts the connections to the application.
    let connections = CONNECTIONS + 200;
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; error_log stderr;
        events {{ worker_connections {connections}; }}
        http {{
          access_log off; client_body_temp_path .; proxy_temp_path .; keepalive_timeout 10m;
          upstream web {{ server 127.0.0.1:{application}; keepalive 64; }}
          server {{
            listen 127.0.0.1:{port} ssl http2; ssl_certificate shop.pem; ssl_certificate_key shop.pem;
            location / {{ proxy_pass http://web; proxy_http_version 1.1; proxy_set_header Connection ''; }}
          }}
        }}"
    );
    std::fs::write(site.directory.path().join("nginx.conf"), config).unwrap();

    let mut command = Command::new(needs::program("nginx"));
    let nginx = Process::start(
        command
            .args(["-c", "nginx.conf", "-p"])
            .arg(site.directory.path()),
    );
    wait::until_true("nginx", LIMIT, || {
        TcpStream::connect(("127.0.0.1", port)).is_ok()
    });
    nginx
}

#[test]
#[ignore = "takes five minutes: cargo verify long edge"]
fn long_a_crowd_is_served_in_level_memory() {
    let application = free_port();
    let site = Site::start(
        &format!("connections_max = {CONNECTIONS}"),
        &[&format!("--port auto --inbound 127.0.0.1:{application}")],
    );

    let (failures, [_, second, third]) = send_crowd("edge", &site.edge, site.port);
    assert_eq!(failures, [""; 0]);
    assert!(third < second + second / 5);
    let orders: HashMap<String, u32> = serde_json::from_str(&site.curl("/orders", &[])).unwrap();
    assert_eq!(orders.len(), 3 * CONNECTIONS / 5);
    assert!(orders.values().all(|runs| *runs == 1));

    let port = free_port();
    send_crowd("nginx", &start_nginx(&site, port, application), port);
}

#[test]
#[ignore = "needs h2spec: cargo verify long edge"]
fn long_h2spec_passes() {
    let site = Site::start("", &["--port auto"]);
    let mut h2spec = Command::new(tools::H2SPEC.program());
    h2spec.args(["--tls", "--insecure", "--port", &site.port.to_string()]);
    let text = String::from_utf8(h2spec.output().unwrap().stdout).unwrap();

    let result = text.lines().last().unwrap();
    println!("figure: h2spec: {result}");
    // The port also speaks HTTP/1.1, in which it responds with 400 before it closes the connection.
    assert!(
        text.contains("× 2: Sends invalid connection preface"),
        "{text}"
    );
    assert_eq!(
        result, "145 tests, 144 passed, 0 skipped, 1 failed",
        "{text}"
    );
}
