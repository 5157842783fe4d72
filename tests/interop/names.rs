//! DNS as other tools use it: HAProxy finds servers and their weights by SRV records, dnsmasq
//! forwards the domain, and `dig` queries every form of a name.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::needs;
use callboard_tests::node::{Node, server_name};
use callboard_tests::process::Process;
use callboard_tests::wait;
use serde_json::json;

use crate::guarded::{HAPROXY, node_for};
use crate::page::Client;
use crate::{file, free_port};

const STATE_MAX: Duration = Duration::from_secs(30);

#[test]
#[ignore = "needs haproxy: cargo verify"]
fn haproxy_follows_the_records_of_a_service() {
    let program = needs::program("haproxy");
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = node_for(HAPROXY, &folder.path().join("node"));
    let backends = [
        Backend::start("one"),
        Backend::start("two"),
        Backend::start("three"),
    ];
    let register = |number: usize, weight: u32| {
        let body = json!({"ID": format!("web-{number}"), "Name": "web", "Address": "127.0.0.1",
            "Port": backends[number].address.port(), "Check": {"TTL": "10m", "Status": "passing"},
            "Weights": {"Passing": weight, "Warning": 1}});
        node.http.put_json("/v1/agent/service/register", &body);
    };
    // HAProxy divides the weight of a record by 256.
    register(0, 192 * 256);
    register(1, 64 * 256);
    let (proxy, mut haproxy) = Proxy::start(&program, folder.path(), &node);
    let ports = |wanted: &[(usize, u32)]| -> BTreeMap<u16, u32> {
        wanted
            .iter()
            .map(|(number, weight)| (backends[*number].address.port(), *weight))
            .collect()
    };
    wait::until_true("two servers with their weights", STATE_MAX, || {
        proxy.servers() == ports(&[(0, 192), (1, 64)])
    });

    let before = [backends[0].requests(), backends[1].requests()];
    for _ in 0..80 {
        assert_eq!(proxy.web.get("/").status, 200);
    }
    let shares = [
        backends[0].requests() - before[0],
        backends[1].requests() - before[1],
    ];
    assert!(
        (58..=62).contains(&shares[0]) && shares[0] + shares[1] == 80,
        "weights 3 and 1 of 80 requests: {shares:?}"
    );

    let begun = Instant::now();
    let _ = node.http.put("/v1/agent/check/fail/service:web-0", "").ok();
    wait::until_true("the critical instance to be removed", STATE_MAX, || {
        proxy.servers() == ports(&[(1, 64)])
    });
    println!(
        "figure: HAProxy removed a critical instance after {:?}, with a query every 200 ms",
        begun.elapsed()
    );
    let begun = Instant::now();
    register(2, 128 * 256);
    wait::until_true("the new instance to be added", STATE_MAX, || {
        proxy.servers() == ports(&[(1, 64), (2, 128)])
    });
    println!(
        "figure: HAProxy found a new instance after {:?}",
        begun.elapsed()
    );
    let _ = node.http.put("/v1/agent/service/deregister/web-1", "").ok();
    let _ = node.http.put("/v1/agent/service/deregister/web-2", "").ok();
    wait::until_true("all servers to be removed", STATE_MAX, || {
        proxy.servers().is_empty()
    });
    assert_eq!(
        proxy.web.get("/").status,
        503,
        "a name that no longer resolves has no server"
    );
    haproxy.terminate();
    let _ = haproxy.wait(STATE_MAX);
    let mut client = Client::new("HAProxy").installed(&program, "-v");
    client.did(
        "finds servers and their weights by SRV records: weights of 3 and 1 divide 80 requests \
         accordingly",
    );
    client
        .did("removes a critical instance, adds a new one, and calls none after the last has gone");
    client.hold();
}

/// As with containers behind one address, which differ by their ports only.
#[test]
#[ignore = "needs haproxy: cargo verify"]
fn haproxy_uses_ten_instances_on_one_address() {
    let program = needs::program("haproxy");
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    // HAProxy finds the restarted node by its port.
    let node = Node::durable_with(
        &folder.path().join("data"),
        &["-dns-port", &free_port().to_string()],
    );
    let backends: Vec<Backend> = (0..10)
        .map(|number| Backend::start(&number.to_string()))
        .collect();
    for (number, backend) in backends.iter().enumerate() {
        let port = backend.address.port();
        let body = json!({
            "ID": format!("web-{number}"),
            "Name": "web",
            "Address": "127.0.0.1",
            "Port": port,
        });
        node.http.put_json("/v1/agent/service/register", &body);
    }
    let (proxy, mut haproxy) = Proxy::start(&program, folder.path(), &node);
    wait::until_true("ten servers", STATE_MAX, || proxy.servers().len() == 10);
    let answered = || {
        (0..40)
            .filter_map(|_| Some(proxy.web.request("GET", "/", b"").ok()?.text()))
            .collect()
    };
    let all: BTreeSet<String> = answered();
    assert_eq!(all.len(), 10, "every instance is called: {all:?}");

    let node = node.killed_and_started_in_place();
    let _ = node.http.put("/v1/agent/service/deregister/web-3", "").ok();
    wait::until_true("nine servers after the restart", STATE_MAX, || {
        let found = proxy.servers();
        found.len() == 9 && !found.contains_key(&backends[3].address.port())
    });
    haproxy.terminate();
    let _ = haproxy.wait(STATE_MAX);
    let mut client = Client::new("HAProxy, one address").installed(&program, "-v");
    client.did("uses all of ten instances that differ by their ports only");
    client.did("follows a change after the node was killed and started again");
    client.hold();
}

struct Proxy {
    web: Http,
    stats: Http,
}

impl Proxy {
    /// Starts HAProxy with the DNS server of a node.
    fn start(program: &Path, folder: &Path, node: &Node) -> (Proxy, Process) {
        let port = free_port();
        let stats = free_port();
        let dns = node.dns().address.port();
        let fields = [
            ("dns", dns.to_string()),
            ("port", port.to_string()),
            ("stats", stats.to_string()),
        ];
        let settings = filled("haproxy.cfg", folder, &fields);
        let process = Process::start(Command::new(program).args(["-db", "-f"]).arg(settings));
        let at = |port: u16| Http::new(([127, 0, 0, 1], port).into());
        (
            Proxy {
                web: at(port),
                stats: at(stats),
            },
            process,
        )
    }

    /// Port and weight of each server in use.
    fn servers(&self) -> BTreeMap<u16, u32> {
        let Ok(reply) = self.stats.request("GET", "/stats;csv;norefresh", b"") else {
            return BTreeMap::new();
        };
        let text = reply.text();
        let mut lines = text.lines();
        let Some(names) = lines.next() else {
            return BTreeMap::new();
        };
        let names: Vec<&str> = names.trim_start_matches("# ").split(',').collect();
        let column = |name: &str| names.iter().position(|known| *known == name);
        let (Some(proxy), Some(status), Some(weight), Some(address), Some(name)) = (
            column("pxname"),
            column("status"),
            column("weight"),
            column("addr"),
            column("svname"),
        ) else {
            return BTreeMap::new();
        };
        lines
            .map(|line| line.split(',').collect::<Vec<_>>())
            .filter(|row| {
                row.get(proxy) == Some(&"web")
                    && row.get(name).is_some_and(|name| name.starts_with("web"))
            })
            .filter(|row| {
                row.get(status)
                    .is_some_and(|status| *status == "UP" || *status == "no check")
            })
            .filter_map(|row| {
                let port = row.get(address)?.rsplit_once(':')?.1.parse().ok()?;
                Some((port, row.get(weight)?.parse().ok()?))
            })
            .collect()
    }
}

#[test]
#[ignore = "needs dnsmasq and dig: cargo verify"]
fn dnsmasq_forwards_the_domain() {
    let program = needs::program("dnsmasq");
    let dig = needs::program("dig");
    let node = services();
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let port = free_port();
    let dns = node.dns().address.port();
    let settings = filled(
        "dnsmasq.conf",
        folder.path(),
        &[("dns", dns.to_string()), ("port", port.to_string())],
    );
    let mut dnsmasq = Command::new(&program);
    dnsmasq
        .arg("--keep-in-foreground")
        .arg(format!("--conf-file={}", settings.display()));
    if needs::is_root() {
        dnsmasq.arg("--user=root");
    }
    let mut dnsmasq = Process::start(&mut dnsmasq);
    wait::until_true("dnsmasq to forward", STATE_MAX, || {
        asked(&dig, port, &["web.service.consul", "A"]) == ["10.1.2.3"]
    });
    assert_eq!(
        asked(&dig, port, &["web.service.consul", "A", "+tcp"]),
        ["10.1.2.3"]
    );
    assert_eq!(
        asked(&dig, port, &["web.service.consul", "SRV"]),
        ["1 1 8080 0a010203.addr.dc1.consul."]
    );
    assert_eq!(
        asked(&dig, port, &["0a010203.addr.dc1.consul", "A"]),
        ["10.1.2.3"]
    );
    assert_eq!(asked(&dig, port, &["n1.node.consul", "A"]), ["127.0.0.1"]);
    assert_eq!(
        asked(&dig, port, &["-x", "10.1.2.3"]),
        ["web.service.consul."]
    );
    assert!(header(&dig, port, &["missing.service.consul", "A"]).contains("status: NXDOMAIN"));
    assert!(
        header(&dig, port, &["example.test", "A"]).contains("status: REFUSED"),
        "other domains are not forwarded"
    );

    let _ = node.http.put("/v1/agent/check/fail/service:web", "").ok();
    // Records and negative responses have a TTL of 0 by default.
    wait::until_true("the critical instance to be removed", STATE_MAX, || {
        asked(&dig, port, &["web.service.consul", "A"]).is_empty()
    });
    let _ = node.http.put("/v1/agent/check/pass/service:web", "").ok();
    wait::until_true("the instance to return", STATE_MAX, || {
        asked(&dig, port, &["web.service.consul", "A"]) == ["10.1.2.3"]
    });
    dnsmasq.terminate();
    assert!(dnsmasq.wait(STATE_MAX).success(), "{}", dnsmasq.stderr());
    let mut client = Client::new("dnsmasq").installed(&program, "--version");
    client.did("forwards the domain and reverse lookups, over UDP and TCP, and nothing else");
    client.did("a critical instance disappears, and returns when it has recovered");
    client.hold();
}

/// Every form of a name that the node resolves.
#[test]
#[ignore = "needs dig: cargo verify"]
fn dig_finds_every_form_of_a_name() {
    let dig = needs::program("dig");
    let node = services();
    let port = node.dns().address.port();
    let target = "0a010203.addr.dc1.consul.";
    let record = format!("1 1 8080 {target}");
    let name_server = format!("{}.node.dc1.consul.", server_name());
    let forms: &[(&[&str], &[&str])] = &[
        (&["n1.node.consul", "A"], &["127.0.0.1"]),
        (&["n1.node.dc1.consul", "A"], &["127.0.0.1"]),
        (&["n1.node.dc1.dc.consul", "A"], &["127.0.0.1"]),
        (&["N1.NODE.CONSUL", "A"], &["127.0.0.1"]),
        (&["n1.node.consul", "MX"], &[]),
        (&["ext.node.consul", "TXT"], &["\"rack=7\""]),
        (&["ext.node.consul", "AAAA"], &["2001:db8::7"]),
        (&["web.service.consul", "A"], &["10.1.2.3"]),
        (&["web.service.dc1.consul", "A"], &["10.1.2.3"]),
        (&["web.service.dc1.dc.consul", "A"], &["10.1.2.3"]),
        (&["web.service.consul", "ANY", "+notcp"], &["10.1.2.3"]),
        (&["web.service.consul", "A", "+tcp"], &["10.1.2.3"]),
        (&["web.service.consul", "AAAA"], &[]),
        (&["web.service.consul", "SRV"], &[&record]),
        (&["v1.web.service.consul", "SRV"], &[&record]),
        (&["v2.web.service.consul", "SRV"], &[]),
        (&["a.b.web.service.consul", "A"], &["10.1.2.3"]),
        (&["_web._tcp.service.consul", "SRV"], &[&record]),
        (&["_web._v1.service.consul", "SRV"], &[&record]),
        (&["_web._tcp.consul", "SRV"], &[&record]),
        (&["_web._tcp.dc1.consul", "SRV"], &[&record]),
        (&["_web._v2.service.consul", "SRV"], &[]),
        (&["_web._tcp.service.consul", "A"], &["10.1.2.3"]),
        (
            &["db.service.consul", "SRV"],
            &["1 1 5432 ext.node.dc1.consul."],
        ),
        (
            &["web.connect.consul", "SRV"],
            &["1 1 21000 n1.node.dc1.consul."],
        ),
        (&["7f000001.addr.dc1.consul", "A"], &["127.0.0.1"]),
        (&["7f000001.addr.consul", "A"], &["127.0.0.1"]),
        (
            &["20010db8000000000000000000000007.addr.dc1.consul", "AAAA"],
            &["2001:db8::7"],
        ),
        (&["-x", "10.1.2.3"], &["web.service.consul."]),
        (&["-x", "2001:db8::7"], &["ext.node.dc1.consul."]),
        (&["consul", "NS"], &[&name_server]),
        (&["web.service.elsewhere.consul", "A"], &[]),
        (&["web.consul", "A"], &[]),
    ];
    let differing: Vec<String> = forms
        .iter()
        .map(|(question, expected)| (question, asked(&dig, port, question), expected))
        .filter(|(_, found, expected)| found.as_slice() != **expected)
        .map(|(question, found, expected)| {
            format!("{question:?}: {found:?} instead of {expected:?}")
        })
        .collect();
    assert!(differing.is_empty(), "{differing:#?}");
    let start = asked(&dig, port, &["consul", "SOA"]);
    assert!(
        start[0].starts_with("ns.consul. hostmaster.consul. "),
        "{start:?}"
    );
    let status = |question: &[&str]| header(&dig, port, question);
    assert!(status(&["missing.service.consul", "A"]).contains("status: NXDOMAIN"));
    assert!(status(&["web.service.consul", "AAAA"]).contains("status: NOERROR"));
    assert!(status(&["web.service.elsewhere.consul", "A"]).contains("status: NXDOMAIN"));
    assert!(status(&["example.test", "A"]).contains("status: REFUSED"));
    assert!(status(&["consul", "AXFR"]).contains("Transfer failed"));
    println!(
        "figure: dig received the expected response for {} forms of a name",
        forms.len()
    );
    let mut client = Client::new("dig").installed(&dig, "-v");
    for (question, _) in forms {
        client.did(&format!("`{}`", question.join(" ")));
    }
    client.did(
        "absent names, absent record types, foreign domains and zone transfers have the expected \
         response codes",
    );
    client.hold();
}

/// A node with a service, a proxy for it, and another node registered through the catalog.
fn services() -> Node {
    let node = Node::dev();
    let put = |path: &str, body: &serde_json::Value| drop(node.http.put_json(path, body));
    put(
        "/v1/agent/service/register",
        &json!({"Name": "web", "Address": "10.1.2.3", "Port": 8080, "Tags": ["v1", "a.b"],
        "Check": {"TTL": "10m", "Status": "passing"}}),
    );
    put(
        "/v1/agent/service/register",
        &json!({"Name": "web-proxy", "Kind": "connect-proxy", "Port": 21000,
        "Proxy": {"DestinationServiceName": "web"}}),
    );
    put(
        "/v1/catalog/register",
        &json!({"Node": "ext", "Address": "2001:db8::7", "NodeMeta": {"rack": "7"},
        "Service": {"Service": "db", "Port": 5432}}),
    );
    node
}

/// The sorted answer records of a query.
fn asked(dig: &Path, port: u16, question: &[&str]) -> Vec<String> {
    let mut lines: Vec<String> = run(dig, port, question, "+short")
        .lines()
        .map(str::to_owned)
        .collect();
    lines.sort();
    lines
}

/// The whole response to a query.
fn header(dig: &Path, port: u16, question: &[&str]) -> String {
    run(dig, port, question, "+comments")
}

fn run(dig: &Path, port: u16, question: &[&str], form: &str) -> String {
    let output = Command::new(dig)
        .args([
            "@127.0.0.1",
            "-p",
            &port.to_string(),
            "+time=2",
            "+tries=2",
            form,
        ])
        .args(question)
        .output()
        .expect("starting dig succeeds");
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .filter(|line| !line.is_empty())
        .collect::<Vec<_>>()
        .join("\n")
}

/// Writes a configuration file of this suite into `folder`, with its placeholders replaced.
fn filled(settings: &str, folder: &Path, fields: &[(&str, String)]) -> std::path::PathBuf {
    let mut text =
        std::fs::read_to_string(file(settings)).expect("reading the configuration succeeds");
    for (name, value) in fields {
        text = text.replace(&format!("{{{name}}}"), value);
    }
    let path = folder.join(settings);
    std::fs::write(
        &path,
        text.replace("{folder}", &folder.display().to_string()),
    )
    .expect("writing the file succeeds");
    path
}
