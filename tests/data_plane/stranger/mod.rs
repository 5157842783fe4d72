//! Plays the stranger: starts nodes and sidecars in every way that the manual shows, finds their
//! ports, and tries each from another host and as the page of another site. What responds must be
//! in the list of `security.md`.

mod host;
mod starts;

use std::collections::BTreeSet;

use callboard_tests::node::addresses;
use callboard_tests::process::Process;
use callboard_tests::{binaries, needs, wait};

use self::host::{Host, Port};
use self::starts::Start;
use crate::sidecar::LIMIT;

const KEY: &str = "AAECAwQFBgcICQoLDA0ODw==";
const API: &str = "http://127.0.0.1:8500/v1";

/// The rows of the list, by their first column.
const NODE_PORTS: &str = "the ports between nodes";
const NODE_API: &str = "the API and DNS";
const INBOUND: &str = "the inbound port";
const PROBES: &str = "the port for load probes";
const ADMIN: &str = "the admin port";
const EDGE: &str = "the ports of an edge";

/// Responds to HTTP and to raw TCP on loopback, as a database that trusts local clients does.
const APPLICATION: &str = r#"
import os, socket, sys
server = socket.create_server(("127.0.0.1", int(os.environ.get("PORT", sys.argv[1]))))
while True:
    client = server.accept()[0]
    try:
        client.recv(65536)
        client.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 7\r\nConnection: close\r\n\r\nprivate")
    except OSError:
        pass
    client.close()
"#;

fn listed() -> BTreeSet<String> {
    let page = binaries::workspace().join("control/docs/security.md");
    let page = std::fs::read_to_string(page).expect("the page exists");
    let (_, section) = page
        .split_once("## What other hosts reach")
        .expect("it has the list");
    let lines = section
        .lines()
        .skip_while(|line| !line.starts_with("| ---"))
        .skip(1);
    let rows =
        lines.map_while(|line| Some(line.strip_prefix("| ")?.split(" |").next()?.to_owned()));
    rows.collect()
}

fn assert_listed(found: &BTreeSet<&str>, expected: &[&str]) {
    assert_eq!(*found, BTreeSet::from_iter(expected.iter().copied()));
    let all = [NODE_PORTS, NODE_API, INBOUND, PROBES, ADMIN, EDGE].map(str::to_owned);
    assert_eq!(listed(), BTreeSet::from(all));
}

/// A page must get a refusal, or no HTTP at all.
fn assert_closed_to_pages(host: &Host, port: Port, start: &Start) {
    for path in ["/v1/kv/a", "/internal/http/v1/kv/a", "/config"] {
        let statuses = host.statuses_of_a_page(port, path);
        if statuses == [0; 2] {
            return;
        }
        // The API has no other paths, and the mesh asks for TLS.
        let is_refused =
            |status| [403, 426].contains(&status) || (status == 404 && path != "/v1/kv/a");
        assert!(
            statuses.into_iter().all(is_refused),
            "a page gets {statuses:?} at {port:?}{path} of {start:?}"
        );
    }
}

fn start_node(host: &Host, start: &Start, variable: Option<(&str, &str)>) -> Process {
    // The pages leave the key to the reader.
    let settings = host.folder.path().join("settings.hcl");
    std::fs::write(&settings, start.settings.replace("$KEY", KEY)).expect("writing succeeds");

    let mut agent = host.command(&binaries::control());
    agent.arg("agent").envs(variable);
    let mut words = start.arguments.iter();
    while let Some(word) = words.next() {
        match word.as_str() {
            "-config-dir" => drop(words.next()),
            word => drop(agent.arg(word.replace("\"$KEY\"", KEY))),
        }
    }
    let process = Process::start(
        agent
            .args(["-data-dir", "data", "-config-file"])
            .arg(settings),
    );
    let _listening = addresses(&process);
    process
}

fn own_start(page: &str, line: &str) -> Start {
    Start {
        page: page.to_owned(),
        arguments: line.split(' ').map(str::to_owned).collect(),
        settings: String::new(),
    }
}

#[test]
#[ignore = "needs root for network namespaces: cargo verify"]
fn no_node_of_the_manual_serves_a_stranger() {
    let mut starts: Vec<_> = starts::of("callboard agent")
        .into_iter()
        .map(|it| (it, None))
        .collect();
    assert!(starts.len() >= 8, "{starts:?}");
    starts.extend([
        (
            own_start("packages.md", "-single"),
            Some(("CALLBOARD_MANAGEMENT_TOKEN", "secret")),
        ),
        (own_start("cluster.md", "-server -bootstrap"), None),
        (own_start("security.md", "-dev -bind 0.0.0.0"), None),
    ]);

    let mut found = BTreeSet::new();
    for (start, variable) in starts {
        let host = Host::new();
        let node = start_node(&host, &start, variable);

        for port in host
            .ports_of(node.pid())
            .into_iter()
            .filter(|port| port.is_tcp)
        {
            // A node with access control needs no guard, because a page has no token.
            if variable.is_none() && !start.has("-hcl") {
                assert_closed_to_pages(&host, port, &start);
            }

            let paths = ["/v1/agent/members", "/internal/http/v1/catalog/nodes"];
            let responses = paths.map(|path| host.get(port, path));
            for response in responses.iter().flatten() {
                assert!(
                    !response.contains("\"Addr"),
                    "{start:?} at {port:?}: {response}"
                );
            }
            let Some(response) = &responses[0] else {
                continue;
            };

            let is_for_clients = [8500, 8600].contains(&port.address.port());
            assert_eq!(
                response.starts_with("HTTP/"),
                port.address.port() == 8500,
                "{start:?}"
            );
            assert!(
                !is_for_clients || variable.is_some(),
                "{start:?} opens {port:?}"
            );
            found.insert(if is_for_clients { NODE_API } else { NODE_PORTS });
        }
    }
    assert_listed(&found, &[NODE_PORTS, NODE_API]);
}

/// Starts a sidecar, and waits until it is in service. The second process is its application, if
/// it does not start that itself.
fn start_sidecar(host: &Host, start: &Start) -> (Process, Option<Process>) {
    let python = needs::program("python3");
    let own_port = start.value_of("--port").filter(|port| *port != "auto");
    let application = ["-c", APPLICATION, own_port.unwrap_or("0")];

    let mut sidecar = host.command(&binaries::sidecar());
    // The file of a CA is the reader's.
    sidecar.args(
        start
            .arguments
            .iter()
            .map(|it| it.replace("tls-ca=cert.pem", "tls")),
    );
    let mut beside = None;
    if start.has("run") || start.has("exec") {
        sidecar.arg("--").arg(python).args(application);
    } else if own_port.is_some() {
        beside = Some(Process::start(host.command(&python).args(application)));
    }
    let sidecar = Process::start(&mut sidecar);

    wait::until_true(&format!("the ports of {start:?}"), LIMIT, || {
        sidecar.stderr().contains("sidecar started") || host.ports_of(sidecar.pid()).len() > 1
    });
    if let (Some(service), true) = (start.value_of("--service"), start.has("--port")) {
        // Where a check needs another protocol, its failure shows that it has run.
        wait::until_true(&format!("the checks of {start:?}"), LIMIT, || {
            let (_, checks) = host.curl(&format!("{API}/health/checks/{service}"), &[]);
            let has_failed = checks.contains("http ") && !checks.contains("starting");
            let is_refused = checks.contains("callers are refused: they");
            checks.contains("\"passing\"") || has_failed || is_refused
        });
    }
    (sidecar, beside)
}

/// Tries the ports of a sidecar, and returns the rows of the list that they belong to.
fn try_sidecar(host: &Host, start: &Start, is_on_network: bool) -> BTreeSet<&'static str> {
    let (mut sidecar, _application) = start_sidecar(host, start);
    let is_given = start
        .value_of("--inbound")
        .is_some_and(|it| it.starts_with("0.0.0.0"));
    let may_publish = is_given || (is_on_network && start.has("--port"));

    let mut found = BTreeSet::new();
    for port in host.ports_of(sidecar.pid()) {
        let is_local = port.address.ip().is_loopback();
        let is_public = !is_local && (is_given || start.has("edge"));
        if port.is_tcp && !is_public {
            assert_closed_to_pages(host, port, start);
        }
        if is_local {
            continue;
        }

        let kind = if start.has("edge") {
            EDGE
        } else if !port.is_tcp {
            PROBES
        } else if host
            .get(port, "/metrics")
            .is_some_and(|it| it.contains("callboard_"))
        {
            ADMIN
        } else {
            INBOUND
        };
        found.insert(kind);

        if kind == ADMIN {
            assert!(
                start
                    .value_of("--admin")
                    .is_some_and(|it| it.starts_with("0.0.0.0"))
            );
            for path in [
                "/",
                "/config",
                "/upstreams",
                "/certificates",
                "/events",
                "/requests",
            ] {
                let response = host.get(port, path).unwrap_or_default();
                assert!(response.starts_with("HTTP/1.1 403"), "{path}: {response}");
            }
        } else if kind != EDGE {
            assert!(may_publish, "{start:?} opens {port:?}");
            assert_eq!(
                port.address.ip().is_unspecified(),
                is_given,
                "{start:?} opens {port:?}"
            );
        }

        if kind == INBOUND {
            let is_served =
                |response: Option<String>| response.is_some_and(|it| it.contains("private"));
            let is_raw_served = is_served(host.send(port, "*1\r\n$4\r\nPING\r\n"));
            let is_asked_for = start.has("--inbound") && !start.has("--mesh");
            assert!(!is_raw_served || is_asked_for, "{start:?} serves raw TCP");
            assert!(
                !start.has("--mesh") || !is_served(host.get(port, "/")),
                "{start:?}"
            );
        }
    }

    sidecar.kill();
    found
}

/// Tries every sidecar of the manual beside a node that is started with `flags`.
fn try_sidecars(flags: &str, is_on_network: bool) -> BTreeSet<&'static str> {
    let mut starts = starts::of("callboard-sidecar");
    assert!(starts.len() >= 20, "{starts:?}");
    starts.push(own_start(
        "monitor.md",
        "--service web --port 80 --admin 0.0.0.0:9102",
    ));
    starts.push(own_start(
        "upstreams.md",
        "run --service db --port auto --protocol tcp",
    ));
    // The address of the node matters only to a sidecar that registers.
    starts.retain(|start| start.has("--port") || !is_on_network);

    let mut found = BTreeSet::new();
    for start in starts {
        let host = Host::new();
        let _node = start_node(&host, &own_start("", flags), None);
        host.until_shown(&format!("{API}/catalog/services"), "consul");
        found.extend(try_sidecar(&host, &start, is_on_network));
    }
    found
}

#[test]
#[ignore = "needs root for network namespaces: cargo verify"]
fn a_sidecar_that_registers_on_loopback_opens_only_what_it_is_given() {
    assert_listed(
        &try_sidecars("-dev", false),
        &[INBOUND, PROBES, ADMIN, EDGE],
    );
}

#[test]
#[ignore = "needs root for network namespaces: cargo verify"]
fn a_sidecar_that_registers_on_the_network_opens_only_that_address() {
    assert_listed(
        &try_sidecars("-server -bootstrap", true),
        &[INBOUND, PROBES, ADMIN],
    );
}
