//! Applications without the SDK and the sidecar beside them: calls by localhost port and through
//! `http_proxy`, instances that start, fail and leave, and a drain without failed calls.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use callboard_tests::backend::Backend;
use callboard_tests::http::{Connection, Http};
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::stop::Stop;
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

pub(crate) const LIMIT: Duration = Duration::from_secs(30);

/// A sidecar and the addresses that it prints at its start.
pub(crate) struct Sidecar {
    pub(crate) process: Process,
    pub(crate) said: Value,
}

impl Sidecar {
    pub(crate) fn start(node: &Node, arguments: &[&str]) -> Self {
        let mut command = Command::new(binaries::sidecar());
        command
            .args([
                "--control",
                &format!("http://{}", node.http.address),
                "--settle",
                "200ms",
            ])
            .args(arguments);
        let process = Process::start(&mut command);
        let line = process.line(LIMIT);
        let said = serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"));
        let sidecar = Self { process, said };
        let admin = sidecar.address(&sidecar.said["admin"]);
        wait::until_true("a sidecar that is ready", LIMIT, || {
            admin
                .request("GET", "/ready", b"")
                .is_ok_and(|reply| reply.status == 200)
        });
        sidecar
    }

    pub(crate) fn address(&self, value: &Value) -> Http {
        let address: SocketAddr = value
            .as_str()
            .and_then(|text| text.parse().ok())
            .unwrap_or_else(|| panic!("no address: {}", self.said));
        Http::new(address)
    }

    pub(crate) fn upstream(&self, name: &str) -> Http {
        self.address(&self.said["upstreams"][name])
    }
}

fn register(node: &Node, id: &str, backend: &Backend) {
    node.http.put_json(
        "/v1/agent/service/register",
        &json!({"ID": id, "Name": "web", "Address": "127.0.0.1", "Port": backend.address.port()}),
    );
}

#[test]
fn calls_are_balanced_while_instances_start_fail_and_leave() {
    let node = Node::dev();
    let one = Backend::start("one");
    let two = Backend::start("two");
    register(&node, "web-1", &one);
    register(&node, "web-2", &two);
    let sidecar = Sidecar::start(&node, &["--upstream", "web=127.0.0.1:0,policy=round-robin"]);
    let upstream = sidecar.upstream("web");
    let answers = |count: usize| -> BTreeSet<String> {
        (0..count).map(|_| upstream.get("/").ok().text()).collect()
    };
    assert_eq!(
        answers(6),
        BTreeSet::from(["one".to_owned(), "two".to_owned()]),
        "both instances are called"
    );

    // The instance is killed, so it stays registered; no call fails.
    drop(one);
    assert_eq!(
        answers(40).len(),
        1,
        "no call fails while the failed instance is still registered"
    );

    let three = Backend::start("three");
    register(&node, "web-3", &three);
    wait::until_true("the new instance to be called", LIMIT, || {
        answers(4).contains("three")
    });

    let _ = node.http.put("/v1/agent/service/deregister/web-2", "").ok();
    wait::until_true("the deregistered instance to get no calls", LIMIT, || {
        !answers(4).contains("two")
    });
    let before = two.requests();
    assert_eq!(answers(10), BTreeSet::from(["three".to_owned()]));
    assert_eq!(two.requests(), before);
}

/// The shared port routes by host name, like an HTTP proxy.
#[test]
fn the_shared_port_routes_by_name() {
    let node = Node::dev();
    let backend = Backend::start("routed by name");
    register(&node, "web-1", &backend);
    let sidecar = Sidecar::start(&node, &["--outbound", "127.0.0.1:0"]);
    let outbound = sidecar.address(&sidecar.said["outbound"]);
    let ask = |head: &str| {
        let mut stream =
            TcpStream::connect(outbound.address).expect("connecting to the sidecar succeeds");
        stream
            .set_read_timeout(Some(LIMIT))
            .expect("setting the timeout succeeds");
        stream
            .write_all(head.as_bytes())
            .expect("the request is sent");
        let mut said = String::new();
        let _ = stream.read_to_string(&mut said);
        said
    };
    for head in [
        "GET / HTTP/1.1\r\nHost: web.service.consul\r\nConnection: close\r\n\r\n",
        "GET http://web.service.consul/ HTTP/1.1\r\nHost: web.service.consul\r\nConnection: \
         close\r\n\r\n",
        "GET http://web.service.dc1.consul:80/ HTTP/1.1\r\nHost: \
         web.service.dc1.consul:80\r\nConnection: close\r\n\r\n",
    ] {
        let said = ask(head);
        assert!(
            said.starts_with("HTTP/1.1 200") && said.ends_with("routed by name"),
            "{head}{said}"
        );
    }
    let said = ask("GET / HTTP/1.1\r\nHost: missing.service.consul\r\nConnection: close\r\n\r\n");
    assert!(said.starts_with("HTTP/1.1 503"), "{said}");
    let said = ask("GET / HTTP/1.1\r\nHost: example.org\r\nConnection: close\r\n\r\n");
    assert!(said.starts_with("HTTP/1.1 4"), "{said}");
}

/// The sidecar registers the local application, checks it, and drains it under load without a
/// failed call.
#[test]
fn the_local_application_is_registered_and_drained() {
    let node = Node::dev();
    let app = Backend::start("app");
    let port = app.address.port().to_string();
    let name = "payments";
    let flags = [
        "--service",
        name,
        "--port",
        &port,
        "--address",
        "127.0.0.1",
        "--check-http",
        "/",
        "--check-interval",
        "100ms",
    ];
    let mut beside = Sidecar::start(&node, &flags);
    let path = format!("/v1/health/service/{name}?passing");
    let listed = || {
        node.http
            .get(&path)
            .ok()
            .json()
            .as_array()
            .map_or(0, Vec::len)
    };
    wait::until_true("the application to be listed", LIMIT, || listed() == 1);
    app.set_status(500);
    wait::until_true("its failure to be noticed", LIMIT, || listed() == 0);
    app.set_status(200);
    wait::until_true("its recovery to be noticed", LIMIT, || listed() == 1);

    let other = Backend::start("other");
    node.http.put_json(
        "/v1/agent/service/register",
        &json!({"ID": "other", "Name": name, "Address": "127.0.0.1", "Port": other.address.port()}),
    );
    let caller = Sidecar::start(&node, &["--upstream", "payments=127.0.0.1:0"]);
    let upstream = caller.upstream(name);
    let stop = Stop::default();
    let calls = AtomicU64::new(0);
    thread::scope(|scope| {
        let _running = stop.guard();
        for _ in 0..4 {
            scope.spawn(|| {
                let mut connection =
                    Connection::open(upstream.address).expect("connecting to the sidecar succeeds");
                while !stop.is_set() {
                    let reply = connection
                        .request("GET", "/", b"")
                        .expect("the call succeeds");
                    assert_eq!(reply.status, 200, "{}", reply.text());
                    calls.fetch_add(1, Ordering::AcqRel);
                }
            });
        }
        wait::until_true("calls", LIMIT, || calls.load(Ordering::Acquire) > 100);
        beside.process.terminate();
        assert!(
            beside.process.wait(LIMIT).success(),
            "{}",
            beside.process.stderr()
        );
        let so_far = calls.load(Ordering::Acquire);
        wait::until_true("more calls", LIMIT, || {
            calls.load(Ordering::Acquire) > so_far + 100
        });
    });
    let all = node
        .http
        .get(&format!("/v1/catalog/service/{name}"))
        .ok()
        .json();
    assert_eq!(
        all.as_array().map(Vec::len),
        Some(1),
        "the sidecar deregistered its application: {all}"
    );
}

/// Two applications call one another by TLS with certificates of the control node, as far as the
/// intentions allow it.
#[test]
fn sidecars_connect_services_by_tls() {
    let node = Node::dev();
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let users = Backend::start("users");
    let write = |name: &str, text: String| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).expect("writing succeeds");
        path.to_str().expect("the path is text").to_owned()
    };
    let inbound = write(
        "users.toml",
        format!(
            "service = {{ name = \"users\", port = {}, address = \"127.0.0.1\" }}\ninbound = {{ \
             listen = \"127.0.0.1:0\", mesh = true }}",
            users.address.port()
        ),
    );
    let beside_users = Sidecar::start(&node, &["--config", &inbound]);
    let calls = "service = { name = \"web\", port = 1, address = \"127.0.0.1\" }\nupstreams = [{ \
                 service = \"users\", listen = 0, calls = { mesh = true } }]";
    let beside_web = Sidecar::start(&node, &["--config", &write("web.toml", calls.to_owned())]);
    assert_eq!(beside_web.upstream("users").get("/").ok().text(), "users");

    let without_tls = beside_users.address(&beside_users.said["inbound"]).get("/");
    assert_eq!(without_tls.status, 426);
    assert!(without_tls.text().contains("accepts only mutual TLS"));

    node.http.put_json(
        "/v1/connect/intentions/exact?source=web&destination=users",
        &json!({"Action": "deny"}),
    );
    // Intentions count for each request, also on connections that are open.
    wait::until_true("the refusal", LIMIT, || {
        beside_web.upstream("users").get("/").status == 403
    });
    let refused = beside_web.upstream("users").get("/");
    assert_eq!(
        refused.header("x-callboard-error"),
        Some("denied"),
        "{}",
        refused.text()
    );
}

#[test]
fn an_application_receives_events_from_its_sidecar() {
    let node = Node::dev();
    let sidecar = Sidecar::start(&node, &["--outbound", "127.0.0.1:0"]);
    let admin = sidecar.address(&sidecar.said["admin"]).address;
    let mut streams = [("/events", 2), ("/events?name=deploy", 1)].map(|(target, due)| {
        let mut stream = TcpStream::connect(admin).expect("connecting to the admin port succeeds");
        stream
            .set_read_timeout(Some(LIMIT))
            .expect("setting the timeout succeeds");
        write!(stream, "GET {target} HTTP/1.1\r\nhost: localhost\r\n\r\n")
            .expect("sending the request succeeds");
        // The response header arrives when the subscription is active.
        let mut heard = String::new();
        read_until(&mut stream, &mut heard, |heard| heard.contains("\r\n\r\n"));
        assert!(
            heard.starts_with("HTTP/1.1 200") && heard.contains("content-type: text/event-stream"),
            "{heard}"
        );
        (stream, heard, due)
    });
    let _ = node.http.put("/v1/event/fire/other", "").ok();
    let _ = node.http.put("/v1/event/fire/deploy", "v2").ok();
    for (stream, heard, due) in &mut streams {
        read_until(stream, heard, |heard| {
            heard.contains("event: deploy\ndata: {\"ID\":")
        });
        assert_eq!(heard.matches("data: ").count(), *due, "{heard}");
        assert!(heard.contains(r#""Payload":"djI=""#), "{heard}");
    }
    let refused = sidecar
        .address(&sidecar.said["admin"])
        .request("HEAD", "/events", b"")
        .expect("the request succeeds");
    assert_eq!(refused.status, 405);
}

/// A client that sends its whole request first still receives an early response.
#[test]
fn an_early_response_is_delivered_despite_an_unread_body() {
    let node = Node::dev();
    for (service, lingers) in [("reading", Lingers::Yes), ("resetting", Lingers::No)] {
        node.http.put_json(
            "/v1/agent/service/register",
            &json!({"Name": service, "Address": "127.0.0.1", "Port": full(lingers).port()}),
        );
    }
    let flags = ["missing", "reading", "resetting"]
        .map(|service| format!("{service}=127.0.0.1:0,start-empty"));
    let mut arguments = vec!["--outbound", "127.0.0.1:0"];
    arguments.extend(flags.iter().flat_map(|flag| ["--upstream", flag]));
    let sidecar = Sidecar::start(&node, &arguments);
    for service in ["reading", "resetting"] {
        wait::until_true("an instance to call", LIMIT, || {
            sidecar.upstream(service).get("/").status == 413
        });
    }
    let outbound = sidecar.address(&sidecar.said["outbound"]);
    // More than the socket buffers can hold.
    let body = vec![b'x'; 8_000_000];
    let chunked = b"POST / HTTP/1.1\r\nHost: a.example\r\nTransfer-Encoding: chunked\r\n\r\n";
    let chunks = [
        chunked,
        &b"700000\r\n"[..],
        &body[..0x70_0000],
        b"\r\n0\r\n\r\n",
    ]
    .concat();
    for (whose, http, statuses) in [
        ("no endpoint", sidecar.upstream("missing"), &[503][..]),
        ("no such name", outbound, &[404]),
        (
            "the admin port",
            sidecar.address(&sidecar.said["admin"]),
            &[405],
        ),
        (
            "refused by the instance",
            sidecar.upstream("reading"),
            &[413],
        ),
        // The instance may reset the connection before the sidecar has read the response; the
        // sidecar then reports a failure.
        (
            "refused and cut off",
            sidecar.upstream("resetting"),
            &[413, 502],
        ),
    ] {
        let mut connection =
            Connection::open(http.address).expect("connecting to the sidecar succeeds");
        let reply = connection
            .request("POST", "/", &body)
            .unwrap_or_else(|error| panic!("{whose}: {error}"));
        assert!(statuses.contains(&reply.status), "{whose}: {reply:?}");
        // The connection remains usable for the next request.
        let again = connection
            .send(&chunks)
            .and_then(|()| connection.reply("POST"));
        let again = again.unwrap_or_else(|error| panic!("{whose}, in chunks: {error}"));
        assert!(
            statuses.contains(&again.status),
            "{whose}, in chunks: {again:?}"
        );
    }
}

/// A client that sends `Expect: 100-continue` and receives `100 Continue` must send the whole body,
/// and receives the response afterwards; a client that is refused at once sends nothing.
#[test]
fn a_response_is_delivered_after_100_continue() {
    let node = Node::dev();
    let service =
        json!({"Name": "reading", "Address": "127.0.0.1", "Port": full(Lingers::Yes).port()});
    node.http.put_json("/v1/agent/service/register", &service);
    let sidecar = Sidecar::start(&node, &["--upstream", "reading=127.0.0.1:0,start-empty"]);
    wait::until_true("an instance to call", LIMIT, || {
        sidecar.upstream("reading").get("/").status == 413
    });
    let chunk = [&b"700000\r\n"[..], &vec![b'x'; 0x70_0000], b"\r\n0\r\n\r\n"].concat();
    let asked = |http: Http, path: &str| {
        let mut stream =
            TcpStream::connect(http.address).expect("connecting to the sidecar succeeds");
        stream
            .set_read_timeout(Some(LIMIT))
            .expect("setting the timeout succeeds");
        let head = format!(
            "PUT {path} HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nTransfer-Encoding: \
             chunked\r\n\r\n"
        );
        stream
            .write_all(head.as_bytes())
            .expect("sending the header succeeds");
        let mut heard = String::new();
        read_until(&mut stream, &mut heard, |heard| heard.contains("\r\n\r\n"));
        let goes_on = heard.starts_with("HTTP/1.1 100");
        if goes_on {
            stream
                .write_all(&chunk)
                .unwrap_or_else(|error| panic!("{path}: {error}"));
        }
        read_until(&mut stream, &mut heard, |heard| {
            heard.contains("HTTP/1.1 413")
        });
        goes_on
    };
    assert!(
        asked(node.http, "/v1/kv/big"),
        "the control node requests a body of unknown length"
    );
    // Whether the instance responds before or after `100 Continue` depends on timing.
    let _ = asked(sidecar.upstream("reading"), "/");
}

/// What a server does with the body of a refused request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lingers {
    Yes,
    No,
}

/// A server that refuses every request as soon as it has received the header.
fn full(lingers: Lingers) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("binding to loopback succeeds");
    let address = listener
        .local_addr()
        .expect("a bound listener has an address");
    thread::spawn(move || {
        for stream in listener.incoming() {
            let Ok(mut stream) = stream else { continue };
            thread::spawn(move || {
                let mut head = String::new();
                read_until(&mut stream, &mut head, |head| head.contains("\r\n\r\n"));
                let answer = "HTTP/1.1 413 Content Too Large\r\nContent-Length: 5\r\nConnection: \
                              close\r\n\r\nfull\n";
                let answered = stream
                    .write_all(answer.as_bytes())
                    .and_then(|()| stream.shutdown(Shutdown::Write));
                if answered.is_ok() && lingers == Lingers::Yes {
                    // Reads the rest, however the connection ends.
                    let _ = io::copy(&mut stream, &mut io::sink());
                }
            });
        }
    });
    address
}

fn read_until(stream: &mut TcpStream, heard: &mut String, done: impl Fn(&str) -> bool) {
    let mut piece = [0; 4096];
    while !done(heard) {
        let count = stream
            .read(&mut piece)
            .expect("reading the response succeeds");
        assert!(count > 0, "the response ended: {heard}");
        heard.push_str(&String::from_utf8_lossy(&piece[..count]));
    }
}
