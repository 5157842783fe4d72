//! Joining, forwarding, and the links that are refused.

use std::time::{Duration, Instant};

use callboard_tests::datacenter::{WanServer, tls};
use callboard_tests::member::{self, Member};
use callboard_tests::node::START_LIMIT;
use callboard_tests::wait;
use rustix::process::Signal;
use serde_json::json;

#[track_caller]
fn refused(from: &Member, address: &str, reason: &str) {
    let reply = from
        .http
        .put(&format!("/v1/agent/join/{address}?wan=1"), "");
    assert!(
        reply.status == 500 && reply.text().contains(reason),
        "{} {}",
        reply.status,
        reply.text()
    );
}

#[test]
fn requests_reach_the_datacenter_that_they_name_also_from_an_agent_and_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let [mut one, two] =
        ["dc1", "dc2"].map(|name| WanServer::alone(name, folder.path(), &json!({})));
    assert_eq!(
        one.member.http.get("/v1/kv/a?dc=dc2").text(),
        "No path to datacenter"
    );
    one.link(&two);
    let _three = WanServer::alone("dc3", folder.path(), &json!({"retry_join_wan": [two.wan]}));
    one.until_reached("dc3");
    let agent = Member::start("agent", folder.path(), &[]);
    agent.join(&one.member);
    member::wait_for_leader(&agent);
    refused(&agent, &two.wan, "Must be a server");
    for (name, http) in [("server", one.member.http), ("agent", agent.http)] {
        assert_eq!(
            http.get("/v1/catalog/datacenters")
                .json()
                .as_array()
                .unwrap()
                .len(),
            3
        );
        assert_eq!(http.put(&format!("/v1/kv/{name}?dc=DC2"), "x").status, 200);
        assert_eq!(
            two.member.http.get(&format!("/v1/kv/{name}?raw")).text(),
            "x"
        );
        assert_eq!(http.get(&format!("/v1/kv/{name}?raw&dc=dc2")).text(), "x");
        assert_eq!(http.get(&format!("/v1/kv/{name}")).status, 404);
        http.put_json(
            "/v1/catalog/register",
            &json!({"Node": name, "Address": "10.0.0.1", "Datacenter": "dc2"}),
        );
        assert_eq!(
            two.member
                .http
                .get(&format!("/v1/catalog/node/{name}"))
                .json()["Node"]["Address"],
            "10.0.0.1"
        );
        assert_eq!(
            http.get("/v1/status/leader?dc=dc2").json(),
            two.member.http.get("/v1/status/leader").json()
        );
        assert_eq!(
            http.get("/v1/agent/self?dc=dc2").json()["Config"]["Datacenter"],
            "dc1"
        );
    }
    let snapshot = agent.http.get("/v1/snapshot?dc=dc2").ok().body;
    assert_eq!(two.member.http.delete("/v1/kv/agent").status, 200);
    assert_eq!(agent.http.put("/v1/snapshot?dc=dc2", snapshot).status, 200);
    assert_eq!(two.member.http.get("/v1/kv/agent?raw").text(), "x");
    one.member.restart();
    assert_eq!(
        one.member
            .http
            .get("/v1/agent/members?wan=1")
            .json()
            .as_array()
            .unwrap()
            .len(),
        3
    );
    one.until_reached("dc3");
}

#[test]
fn a_datacenter_that_hangs_fails_alone_and_can_be_removed() {
    let folder = tempfile::tempdir().unwrap();
    let [one, two, three] =
        ["dc1", "dc2", "dc3"].map(|name| WanServer::alone(name, folder.path(), &json!({})));
    one.link(&two);
    one.link(&three);
    three.until_reached("dc2");
    two.hang();
    let http = one.member.http;
    let begun = Instant::now();
    assert_eq!(http.put("/v1/kv/a?dc=dc2", "x").status, 500);
    assert!(begun.elapsed() < Duration::from_secs(15));
    assert_eq!(http.put("/v1/kv/a?dc=dc3", "x").status, 200);
    assert_eq!(
        http.get("/v1/kv/a?dc=dc2").text(),
        "Remote DC has no server currently reachable"
    );
    wait::until_true("the count of failed servers", START_LIMIT, || {
        http.get("/v1/agent/self").json()["Stats"]["serf_wan"]
            == json!({"members": "3", "failed": "1", "left": "0"})
    });
    assert_eq!(
        http.put("/v1/agent/force-leave/dc2-1.dc2?wan=1", "").status,
        200
    );
    wait::until_true("the removal", START_LIMIT, || {
        three.member.http.get("/v1/catalog/datacenters").json() == json!(["dc3", "dc1"])
    });
    two.member.process.signal(Signal::CONT);
    three.until_reached("dc2");
}

#[test]
fn joining_one_server_links_all_and_the_link_outlives_each() {
    let folder = tempfile::tempdir().unwrap();
    let secured = |name| json!({"tls": tls(folder.path(), name, "server")});
    let one = WanServer::alone("dc1", folder.path(), &secured("dc1"));
    let settings = secured("dc2");
    let mut servers = ["a", "b", "c"].map(|name| {
        WanServer::start(
            "dc2",
            name,
            folder.path(),
            &["-bootstrap-expect", "3"],
            &settings,
        )
    });
    servers[1..]
        .iter()
        .for_each(|server| server.member.join(&servers[0].member));
    for server in &servers {
        member::wait_for_leader(&server.member);
    }
    servers[0].link(&one);
    for server in &servers {
        server.until_reached("dc1");
    }
    for server in &mut servers {
        server.member.process.kill();
        one.until_reached("dc2");
        server.member.restart();
        member::wait_for_leader(&server.member);
    }
}

#[test]
fn two_clusters_with_one_name_are_refused() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [two, twin] = folders
        .each_ref()
        .map(|folder| WanServer::alone("dc2", folder.path(), &json!({})));
    for server in [&two, &twin] {
        let has_id =
            || server.member.http.get("/v1/agent/members").json()[0]["Tags"]["cluster"].is_string();
        wait::until_true("the id of the cluster", START_LIMIT, has_id);
    }
    let one = WanServer::alone("dc1", folders[0].path(), &json!({}));
    one.link(&two);
    refused(&twin.member, &two.wan, "two clusters are named dc2");
    refused(&twin.member, &one.wan, "two clusters are named dc2");
    assert_eq!(
        twin.member.http.get("/v1/catalog/datacenters").json(),
        json!(["dc2"])
    );
}

#[test]
fn a_link_needs_the_certificate_of_a_server_of_its_datacenter() {
    let folder = tempfile::tempdir().unwrap();
    let one = WanServer::alone(
        "dc1",
        folder.path(),
        &json!({"tls": tls(folder.path(), "dc1", "server")}),
    );
    let client = WanServer::alone(
        "dc2",
        folder.path(),
        &json!({"tls": tls(folder.path(), "dc2", "client")}),
    );
    refused(&client.member, &one.wan, "server.dc2.consul");
    refused(&one.member, &client.wan, "server.dc2.consul");
    refused(
        &WanServer::alone("dc3", folder.path(), &json!({})).member,
        &one.wan,
        "TLS on both",
    );
    let guarded = WanServer::alone(
        "dc4",
        folder.path(),
        &json!({"acl": {"enabled": true, "default_policy": "allow"}}),
    );
    refused(&guarded.member, &one.wan, "verify_server_hostname");
    assert!(std::net::TcpStream::connect(&guarded.wan).is_err());
    assert_eq!(
        one.member.http.get("/v1/catalog/datacenters").json(),
        json!(["dc1"])
    );
}

#[test]
fn a_server_that_has_run_without_links_opens_no_port_by_itself() {
    let folder = tempfile::tempdir().unwrap();
    drop(Member::start(
        "s1",
        folder.path(),
        &["-server", "-bootstrap", "-serf-wan-port", "-1"],
    ));
    let other = WanServer::alone("dc2", folder.path(), &json!({}));
    let unset = Member::configured(
        "s1",
        folder.path(),
        &["-server", "-bootstrap"],
        r#"{"ports": {"serf_wan": null}}"#,
    );
    refused(&unset, &other.wan, "set ports.serf_wan");
}
