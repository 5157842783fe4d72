//! Copies of remote services: HTTP, DNS and prepared queries, also during an outage.

use callboard_tests::datacenter::WanServer;
use callboard_tests::dns::Dns;
use callboard_tests::http::{Connection, Http};
use callboard_tests::member::{self, Member};
use callboard_tests::node::START_LIMIT;
use callboard_tests::wait;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use rustix::process::Signal;
use serde_json::json;

const WEB: &str = "/v1/health/service/web";

/// Registers `web` on a node with the address `10.0.0.N`, which is `10.9.0.N` for other
/// datacenters.
fn register(server: &WanServer, number: u8) {
    let row = json!({
        "Node": format!("n{number}"),
        "Address": format!("10.0.0.{number}"),
        "TaggedAddresses": {"wan": format!("10.9.0.{number}")},
        "Service": {"Service": "web", "Port": 80, "Tags": ["v1"], "Connect": {"Native": true}},
    });
    server.member.http.put_json("/v1/catalog/register", &row);
}

fn by_http(member: &Member, target: &str) -> String {
    let body = member.http.get(target).ok().json();
    let rows = body.get("Nodes").unwrap_or(&body).as_array().unwrap();
    let mut addresses: Vec<&str> = rows
        .iter()
        .map(|row| row["Node"]["Address"].as_str().unwrap())
        .collect();
    addresses.sort_unstable();
    addresses.join(" ")
}

fn by_dns(member: &Member, name: &str) -> String {
    Dns::new(member.dns.unwrap())
        .addresses(name)
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(" ")
}

fn until(expected: &str, read: impl Fn() -> String) {
    assert!(
        wait::within(START_LIMIT, || (read() == expected).then_some(())).is_some(),
        "{} instead of {expected}",
        read()
    );
}

fn blocked_reads(http: Http) -> usize {
    http.get("/metrics")
        .text()
        .lines()
        .find_map(|line| line.strip_prefix("callboard_watch_waiters ")?.parse().ok())
        .unwrap()
}

#[test]
fn servers_agents_and_replicas_read_remote_services_with_their_own_translation() {
    let folder = tempfile::tempdir().unwrap();
    let [one, two] = ["dc1", "dc2"].map(|name| WanServer::alone(name, folder.path(), &json!({})));
    one.link(&two);
    register(&two, 2);
    let query = json!({"Name": "q", "Service": {"Service": "web", "Failover": {"NearestN": 1}}});
    assert_eq!(
        one.member
            .http
            .request("POST", "/v1/query", query.to_string().as_bytes())
            .unwrap()
            .status,
        200
    );
    let agent = Member::configured(
        "agent",
        folder.path(),
        &["-dns-port", "0"],
        r#"{"translate_wan_addrs": true}"#,
    );
    let replica = Member::configured(
        "replica",
        folder.path(),
        &["-dns-port", "0"],
        r#"{"server": true, "read_replica": true}"#,
    );
    for member in [&agent, &replica] {
        member.join(&one.member);
        member::wait_for_leader(member);
    }
    let members = [
        (&one.member, "10.0.0.2"),
        (&agent, "10.9.0.2"),
        (&replica, "10.0.0.2"),
    ];
    for (member, address) in members {
        for target in [
            &format!("{WEB}?dc=dc2"),
            &format!("{WEB}?dc=dc2&stale&tag=v1"),
            "/v1/health/connect/web?dc=dc2&cached",
            "/v1/query/q/execute",
        ] {
            until(address, || by_http(member, target));
        }
        for name in [
            "web.service.dc2",
            "v1.web.service.dc2.dc",
            "web.connect.dc2",
            "n2.node.dc2",
            "q.query",
        ] {
            until(address, || by_dns(member, &format!("{name}.consul")));
        }
        until("127.0.0.1", || by_dns(member, "dc2-1.node.dc2.consul"));
        let dns = Dns::new(member.dns.unwrap());
        assert_eq!(
            dns.ask("q.query.consul", RecordType::SRV).answers[0]
                .data
                .to_string(),
            "1 1 80 n2.node.dc2.consul."
        );
        for name in ["none.service.dc2.consul", "web.service.dc9.consul"] {
            assert_eq!(
                dns.ask(name, RecordType::A).metadata.response_code,
                ResponseCode::NXDomain
            );
        }
    }
    register(&one, 1);
    for (member, address) in members {
        until(&format!("10.0.0.1 {address}"), || {
            by_http(member, &format!("{WEB}?dc=_all"))
        });
        until(&format!("10.0.0.1 {address}"), || {
            by_dns(member, "web.service._all.consul")
        });
        assert_eq!(
            Dns::new(member.dns.unwrap())
                .services("web.service._all.consul")
                .len(),
            2
        );
    }
}

#[test]
fn a_copy_outlives_its_origin_and_a_restart_and_then_catches_up() {
    let folder = tempfile::tempdir().unwrap();
    let [mut one, two, three] =
        ["dc1", "dc2", "dc3"].map(|name| WanServer::alone(name, folder.path(), &json!({})));
    one.link(&two);
    one.link(&three);
    register(&two, 2);
    register(&three, 3);
    let query = json!({
        "Name": "q",
        "Service": {"Service": "web", "Failover": {"Datacenters": ["dc2", "dc3"]}},
    });
    assert_eq!(
        one.member
            .http
            .request("POST", "/v1/query", query.to_string().as_bytes())
            .unwrap()
            .status,
        200
    );
    let files = || {
        std::fs::read_dir(folder.path().join("dc1-1/copies"))
            .into_iter()
            .flatten()
            .flatten()
    };
    until("2", || {
        files()
            .filter(|file| {
                file.path()
                    .extension()
                    .is_some_and(|ending| ending == "copy")
            })
            .count()
            .to_string()
    });

    two.hang();
    for restarts in [false, true] {
        if restarts {
            one.member.restart();
        }
        let reply = one.member.http.get(&format!("{WEB}?dc=dc2")).ok();
        assert_eq!(
            (
                reply.header("x-consul-knownleader"),
                &reply.json()[0]["Node"]["Node"]
            ),
            (Some("false"), &json!("n2"))
        );
        assert_eq!(by_dns(&one.member, "web.service.dc2.consul"), "10.0.0.2");
        until("10.0.0.3", || by_dns(&one.member, "q.query.consul"));
        for strict in ["consistent", "max_stale=1ms"] {
            assert_eq!(
                one.member
                    .http
                    .get(&format!("{WEB}?dc=dc2&{strict}"))
                    .status,
                500
            );
        }
        let unknown = Dns::new(one.member.dns.unwrap()).ask("db.service.dc2.consul", RecordType::A);
        assert_eq!(unknown.metadata.response_code, ResponseCode::ServFail);
    }

    one.hang();
    two.member.process.signal(Signal::CONT);
    two.member
        .http
        .put_json("/v1/catalog/deregister", &json!({"Node": "n2"}));
    let check = json!({"HTTP": "http://127.0.0.1:1", "Interval": "24h", "Status": "passing"});
    two.member.http.put_json(
        "/v1/agent/service/register",
        &json!({"Name": "web", "Check": check}),
    );
    one.member.process.signal(Signal::CONT);
    wait::until_true("a copy that equals its origin", START_LIMIT, || {
        let copy = one.member.http.get(&format!("{WEB}?dc=dc2&stale"));
        let origin = two.member.http.get(WEB);
        (
            copy.json(),
            copy.index(),
            copy.header("x-consul-knownleader"),
        ) == (origin.json(), origin.index(), Some("true"))
    });
}

#[test]
fn a_thousand_watchers_cost_one_stream() {
    const WATCHERS: usize = 1000;
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    rustix::process::setrlimit(
        rustix::process::Resource::Nofile,
        rustix::process::Rlimit {
            // macOS reports no hard limit, but may refuse to lift the soft one.
            current: limit.maximum.or(limit.current),
            ..limit
        },
    )
    .unwrap();
    let folder = tempfile::tempdir().unwrap();
    let settings = json!({"limits": {"http_max_conns_per_client": 2 * WATCHERS}});
    let [one, two] = ["dc1", "dc2"].map(|name| WanServer::alone(name, folder.path(), &settings));
    one.link(&two);
    register(&two, 2);
    let index = one.member.http.get(&format!("{WEB}?dc=dc2")).index();
    let watch = |_| {
        let mut connection = Connection::open(one.member.http.address).unwrap();
        connection
            .send(
                format!("GET {WEB}?dc=dc2&index={index} HTTP/1.1\r\nHost: localhost\r\n\r\n")
                    .as_bytes(),
            )
            .unwrap();
        connection
    };
    let watchers: Vec<Connection> = (0..WATCHERS).map(watch).collect();
    wait::until_true("the watchers", START_LIMIT, || {
        blocked_reads(one.member.http) == WATCHERS
    });
    assert_eq!(blocked_reads(two.member.http), 1);
    register(&two, 3);
    for mut watcher in watchers {
        assert_eq!(
            watcher
                .reply("GET")
                .unwrap()
                .json()
                .as_array()
                .unwrap()
                .len(),
            2
        );
    }
}
