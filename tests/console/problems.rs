//! Causes problems, and finds each in all four places. `diverged`, `releases` and `xds_rejected`
//! are with the tests that have the means to cause them.

use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use callboard_tests::datacenter::{self, WanServer};
use callboard_tests::member::{Member, wait_for_leader, wait_for_voters};
use callboard_tests::needs;
use callboard_tests::problems::find_everywhere;
use callboard_tests::process::succeed;
use serde_json::json;

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn of_services_and_storage() {
    let dir = tempfile::tempdir().unwrap();
    let backups = dir.path().join("backups");
    // A file is in the way of the directory.
    std::fs::write(&backups, "").unwrap();
    let settings =
        json!({"limits": {"registry_max_size": 1 << 20}, "snapshots": {"directory": backups}});
    let server = Member::configured(
        "s1",
        dir.path(),
        &["-server", "-bootstrap"],
        &settings.to_string(),
    );
    wait_for_leader(&server);
    let http = server.http;
    for (name, status) in [("web", "critical"), ("db", "passing"), ("cart", "passing")] {
        http.put_json(
            "/v1/agent/service/register",
            &json!({"Name": name, "Check": {"TTL": "1h", "Status": status}}),
        );
    }
    server.put(
        "/v1/agent/service/maintenance/db?enable=true&reason=new+disk",
        b"",
    );
    assert!((0..9).any(|key| http.put(&format!("/v1/kv/{key}"), vec![0; 400_000]).status == 507));
    let summary = json!({"Caller": "shop", "Process": "p", "PeriodMs": 1000,
        "Services": [{"Service": "cart", "Calls": 100, "Unanswered": 90}]});
    std::thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(Duration::from_secs(1)) == Err(mpsc::RecvTimeoutError::Timeout)
            {
                http.put_json("/v1/traffic", &summary);
            }
        });
        find_everywhere(
            &[http],
            &[
                "quota",
                "snapshots",
                "service_down",
                "check",
                "maintenance",
                "calls",
            ],
        );
    });
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn of_servers_that_fail() {
    let dir = tempfile::tempdir().unwrap();
    let mut servers = ["s1", "s2", "s3"]
        .map(|name| Member::start(name, dir.path(), &["-server", "-bootstrap-expect", "3"]));
    servers[1..]
        .iter()
        .for_each(|server| server.join(&servers[0]));
    wait_for_voters(&servers);
    servers[2].process.kill();
    find_everywhere(
        &[servers[0].http, servers[1].http],
        &["node_down", "quorum"],
    );
    servers[1].process.kill();
    find_everywhere(&[servers[0].http], &["leader"]);
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn of_a_server_that_only_gossip_reaches_and_whose_certificate_has_expired() {
    let dir = tempfile::tempdir().unwrap();
    let valid = json!({"tls": datacenter::tls(dir.path(), "dc1", "server")}).to_string();
    let sign = "x509 -in dc1-server-consul-0.pem -signkey dc1-server-consul-0-key.pem -days 0 \
                -out expired.pem";
    succeed(
        Command::new(needs::program("openssl"))
            .current_dir(&dir)
            .args(sign.split(' ')),
    );
    let [ca, cert, key] = [
        "consul-agent-ca.pem",
        "expired.pem",
        "dc1-server-consul-0-key.pem",
    ]
    .map(|it| dir.path().join(it));
    let settings = json!({
        "tls": {
            "internal_rpc": {
                "ca_file": ca,
                "cert_file": cert,
                "key_file": key,
                "verify_incoming": true,
            },
        },
    });
    let leader = Member::configured("s1", dir.path(), &["-server", "-bootstrap"], &valid);
    wait_for_leader(&leader);
    let without_tls = Member::start("c1", dir.path(), &[]);
    without_tls.join(&leader);
    let expired = Member::configured("s2", dir.path(), &["-server"], &settings.to_string());
    expired.join(&leader);
    find_everywhere(
        &[leader.http],
        &["certificate", "cut_off", "server_behind", "unreadable"],
    );
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn of_a_lost_primary_datacenter() {
    let dir = tempfile::tempdir().unwrap();
    let settings = json!({"primary_datacenter": "dc2"});
    let [secondary, mut primary] =
        ["dc1", "dc2"].map(|name| WanServer::alone(name, dir.path(), &settings));
    secondary.link(&primary);
    primary.member.process.kill();
    find_everywhere(&[secondary.member.http], &["link", "replication"]);
}
