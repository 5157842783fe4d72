//! What the ports of an edge with ACME give: challenges, certificates and readiness.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use callboard_tests::datacenter::WanServer;
use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::problems::until_listed;
use callboard_tests::process::{Process, succeed};
use callboard_tests::wait;
use serde_json::json;

use super::edge::{self, Edge};
use super::pebble::Pebble;
use super::{LIMIT, SIX_DAYS, start_web};

const READY: &str = "/.well-known/callboard/ready";

fn local(port: u16) -> Http {
    Http::new(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
}

fn foreign_challenge(edge: &Edge) -> String {
    let request = b"GET /.well-known/acme-challenge/x HTTP/1.1\r\nhost: shop.test\r\n\r\n";
    edge.plain().raw(request, LIMIT).unwrap().text()
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn a_service_gets_its_own_challenges_and_the_edge_is_ready_with_its_first_certificate() {
    let node = Node::dev();
    let _web = start_web(node.http);
    let pebble = Pebble::start(SIX_DAYS);
    let admin = free_port();
    let flags = [
        "--route",
        "/.well-known/acme-challenge=web",
        "--admin",
        &admin.to_string(),
    ];
    let edge = Edge::start(node.http.address, &pebble, &flags);

    pebble.door.until_visited();
    assert_eq!(foreign_challenge(&edge), "hello");
    let ready = local(admin).get("/ready");
    assert_eq!(ready.status, 503);
    assert!(ready.text().contains("no valid certificate"));
    // Otherwise a load balancer would not bring the challenge.
    assert_eq!(edge.plain().get(READY).status, 200);

    pebble.door.lead_to(edge.http);
    edge.until_served("shop.test", &pebble);
    assert_eq!(foreign_challenge(&edge), "hello");
    wait::until_true("readiness", LIMIT, || {
        local(admin).get("/ready").status == 200
    });
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn an_edge_without_an_exact_host_says_so_and_is_not_ready() {
    let node = Node::dev();
    let pebble = Pebble::stopped(SIX_DAYS);
    let [https, http] = [free_port(), free_port()];
    let mut command = edge::command(node.http.address, &pebble);
    command.args(["--route", "*=web", "--listen", &https.to_string()]);
    let _edge = Process::start(command.args(["--listen-http", &http.to_string()]));

    let _problem = until_listed(node.http, "edge", "--acme orders nothing for the host *");
    assert_eq!(local(http).get(READY).status, 503);
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn the_ca_stands_in_for_an_expired_file_also_for_a_client_that_names_no_host() {
    let node = Node::dev();
    let _web = start_web(node.http);
    let pebble = Pebble::start(SIX_DAYS);
    let files = tempfile::tempdir().unwrap();
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut expired = rcgen::CertificateParams::new(["shop.test".to_owned()]).unwrap();
    expired.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let text = expired.self_signed(&key).unwrap().pem() + &key.serialize_pem();
    std::fs::write(files.path().join("shop.pem"), text).unwrap();

    let with_file = Edge::start(
        node.http.address,
        &pebble,
        &["--cert-dir", files.path().to_str().unwrap()],
    );
    pebble.door.lead_to(with_file.http);
    let serial = with_file.until_served("shop.test", &pebble);
    let without = Edge::start(node.http.address, &pebble, &[]);
    without.until_served("shop.test", &pebble);

    for edge in [with_file, without] {
        let mut curl = Command::new("curl");
        curl.args([
            "-sf",
            "--insecure",
            "--noproxy",
            "*",
            "--write-out",
            "%{certs}",
        ]);
        let shown = succeed(curl.arg(format!("https://127.0.0.1:{}{READY}", edge.https)));
        assert!(shown.contains(&serial), "{shown}");
    }
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn an_edge_responds_to_the_challenge_of_a_linked_datacenter() {
    let folder = tempfile::tempdir().unwrap();
    let servers = ["dc1", "dc2"].map(|name| WanServer::alone(name, folder.path(), &json!({})));
    servers[0].link(&servers[1]);
    let [near, far] = [0, 1].map(|number| servers[number].member.http);
    let _webs = [near, far].map(start_web);
    let pebble = Pebble::start(SIX_DAYS);

    // The name leads only to the first datacenter.
    let reached = Edge::start(near.address, &pebble, &[]);
    pebble.door.lead_to(reached.http);
    let serial = reached.until_served("shop.test", &pebble);
    let other = Edge::start(far.address, &pebble, &[]);
    assert_ne!(other.until_served("shop.test", &pebble), serial);
    assert_eq!(pebble.orders(), 2);

    // No route is for challenges, and none is expected, so they are the service's.
    assert_eq!(foreign_challenge(&reached), "hello");
}
