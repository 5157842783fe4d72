//! A client agent without a copy of the registry: servers answer for it, and it goes on while none
//! does.

use std::path::Path;
use std::time::{Duration, Instant};

use callboard_tests::dns::Dns;
use callboard_tests::http::Reply;
use callboard_tests::member::{LONG, Member, bootstrapped, text, wait_for_leader};
use callboard_tests::wait;
use rustix::process::Signal;

/// How long a read through another server may take when the first one fails.
const SWITCH_MAX: Duration = Duration::from_secs(25);

fn ask(member: &Member, path: &str) -> Reply {
    member
        .http
        .request("GET", path, b"")
        .expect("the agent answers")
}

fn index(reply: &Reply) -> u64 {
    reply
        .header("X-Consul-Index")
        .and_then(|index| index.parse().ok())
        .expect("an index")
}

#[test]
fn dns_and_cached_reads_go_on_while_no_server_answers() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut server = bootstrapped("server", dir.path());
    let agent = Member::start("agent", dir.path(), &["-dns-port", "0"]);
    agent.join(&server);
    wait_for_leader(&agent);
    agent.put(
        "/v1/agent/service/register",
        br#"{"Name": "web", "Port": 8080, "Address": "10.0.0.7"}"#,
    );
    let dns = Dns::new(agent.dns.expect("the agent serves DNS"));
    let fresh = ask(&agent, "/v1/health/service/web?cached");
    assert_eq!((fresh.status, fresh.header("X-Cache")), (200, Some("MISS")));
    assert_eq!(dns.services("web.service.consul"), [(8080, 1)]);

    server.process.kill();
    assert_eq!(
        dns.services("web.service.consul"),
        [(8080, 1)],
        "the last answer"
    );
    assert_eq!(
        dns.addresses("web.service.consul"),
        [std::net::IpAddr::from([10, 0, 0, 7])]
    );
    let old = ask(&agent, "/v1/health/service/web?cached");
    assert_eq!((old.status, old.text()), (200, fresh.text()));
    assert_eq!(
        (old.header("X-Cache"), old.header("X-Consul-KnownLeader")),
        (Some("HIT"), Some("false"))
    );
    let age = old
        .header("X-Consul-LastContact")
        .and_then(|age| age.parse::<u64>().ok());
    assert!(
        old.header("Age").is_some() && age.is_some_and(|age| age > 0),
        "{old:?}"
    );
    // A blocked read lasts as long as its client wants to wait.
    let begun = Instant::now();
    let blocked = ask(
        &agent,
        &format!(
            "/v1/health/service/web?cached&index={}&wait=2s",
            index(&fresh)
        ),
    );
    assert_eq!((blocked.status, index(&blocked)), (200, index(&fresh)));
    assert!(
        begun.elapsed() >= Duration::from_secs(2),
        "{:?}",
        begun.elapsed()
    );
    // What was never asked, and what must be current, has no response.
    assert_eq!(ask(&agent, "/v1/kv/key").status, 500);
}

/// Three servers and an agent.
fn cluster(dir: &Path) -> (Vec<Member>, Member) {
    let flags = ["-server", "-bootstrap-expect", "3"];
    let servers: Vec<Member> = ["s1", "s2", "s3"]
        .map(|name| Member::start(name, dir, &flags))
        .into();
    servers[1].join(&servers[0]);
    servers[2].join(&servers[0]);
    let agent = Member::start("agent", dir, &[]);
    agent.join(&servers[0]);
    servers.iter().chain([&agent]).for_each(wait_for_leader);
    (servers, agent)
}

/// The place of the server that the agent asks, by its log.
fn asked(servers: &[Member], agent: &Member) -> usize {
    let port = |server: &Member| {
        text(&server.get("/v1/agent/self").expect("its own data")["Member"]["Tags"]["port"])
    };
    let ports: Vec<String> = servers.iter().map(port).collect();
    wait::until("the agent to ask a server", LONG, || {
        let log = agent.process.stderr();
        let line = log
            .lines()
            .rfind(|line| line.contains("asking a server for this client agent"))?
            .to_owned();
        ports
            .iter()
            .position(|port| line.contains(&format!("127.0.0.1:{port}")))
    })
}

#[test]
fn a_blocked_read_goes_on_at_another_server() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let (mut servers, agent) = cluster(dir.path());
    agent.put("/v1/kv/key", b"before");
    let before = ask(&agent, "/v1/kv/key");
    for signal in [Signal::STOP, Signal::KILL] {
        let at = asked(&servers, &agent);
        let http = agent.http;
        let seen = index(&ask(&agent, "/v1/kv/key"));
        let waiting =
            std::thread::spawn(move || http.get(&format!("/v1/kv/key?index={seen}&wait=60s")).ok());
        let failed = servers.remove(at);
        wait::until_true("the read to block", LONG, || {
            let metrics = ask(&agent, "/v1/agent/metrics?format=prometheus").text();
            metrics.contains("consul_http_waiters 1")
        });
        failed.process.signal(signal);
        let value = format!("{signal:?}");
        wait::until_true("a write at another server", SWITCH_MAX, || {
            servers[0]
                .http
                .request("PUT", "/v1/kv/key", value.as_bytes())
                .is_ok_and(|reply| reply.status == 200)
        });
        let written = Instant::now();
        let answer = waiting.join().expect("the read is answered");
        assert!(written.elapsed() < SWITCH_MAX, "{:?}", written.elapsed());
        assert!(index(&answer) > seen && seen >= index(&before));
        assert_eq!(ask(&agent, "/v1/kv/key?raw").text(), value);
        if signal == Signal::STOP {
            failed.process.signal(Signal::CONT);
            servers.push(failed);
            servers.iter().for_each(wait_for_leader);
        }
    }
}

#[test]
fn statistics_count_peers_and_name_the_architecture_as_consul_does() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let (servers, agent) = cluster(dir.path());
    let replica = Member::start("replica", dir.path(), &["-server", "-read-replica"]);
    replica.join(&servers[0]);
    wait_for_leader(&replica);
    let stats = |member: &Member| ask(member, "/v1/agent/self").json()["Stats"].take();

    wait::until_true("a server to have two peers", LONG, || {
        stats(&servers[0])["raft"]["num_peers"] == "2"
    });
    assert_eq!(stats(&replica)["raft"]["num_peers"], "0");
    assert_eq!(stats(&agent)["raft"]["num_peers"], "0");

    if cfg!(target_arch = "x86_64") {
        assert_eq!(stats(&agent)["runtime"]["arch"], "amd64");
    }
}

#[test]
fn an_agent_answers_for_itself_and_passes_on_what_concerns_other_nodes() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let server = bootstrapped("server", dir.path());
    let agent = Member::start("agent", dir.path(), &[]);
    agent.join(&server);
    wait_for_leader(&agent);
    agent.put("/v1/agent/service/register", br#"{"Name": "own"}"#);
    let own = agent.get("/v1/agent/self").expect("its own data");
    assert_eq!(own["Stats"]["agent"]["services"], "1");
    agent.put("/v1/agent/service/deregister/own", b"");
    // An application on another host registers through this agent.
    let service = br#"{"Name": "far", "Port": 80, "Check": {"TTL": "30s"}}"#;
    agent.put(
        "/v1/agent/service/register?node=elsewhere&node-address=10.0.0.9",
        service,
    );
    agent.put("/v1/agent/check/pass/service:far?node=elsewhere", b"");
    let services = |query: &str| {
        let services = agent
            .get(&format!("/v1/agent/services{query}"))
            .expect("the agent lists services");
        services
            .as_object()
            .expect("an object")
            .keys()
            .cloned()
            .collect::<Vec<_>>()
    };
    assert_eq!(
        (services(""), services("?node=elsewhere")),
        (vec![], vec!["far".to_owned()])
    );
    let far = agent
        .get("/v1/health/service/far?passing")
        .expect("a response");
    assert_eq!(far[0]["Node"]["Address"], "10.0.0.9");
    // A prepared query measures distances from the agent that was asked.
    for (member, name) in [(&server, "near-server"), (&agent, "near-agent")] {
        member.put(
            "/v1/agent/service/register",
            format!(r#"{{"ID": "{name}", "Name": "near"}}"#).as_bytes(),
        );
    }
    let query = br#"{"Name": "near", "Service": {"Service": "near", "Near": "_agent"}}"#;
    assert_eq!(
        agent
            .http
            .request("POST", "/v1/query", query)
            .expect("the agent answers")
            .status,
        200
    );
    for member in [&server, &agent] {
        let found = member.get("/v1/query/near/execute").expect("a response");
        assert_eq!(found["Nodes"][0]["Node"]["Node"], member.name.as_str());
    }
}
