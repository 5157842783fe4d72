//! The port between nodes as hosts reach it that are no nodes: malformed messages, missing and
//! foreign certificates, and too many connections.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use callboard::internal::net::crypto_provider;
use callboard_tests::http::{Connection, Http};
use callboard_tests::member::LONG;
use callboard_tests::node::Node;
use callboard_tests::tls::certificates;
use callboard_tests::wait;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

/// How long a response may take.
const RESPONSE_MAX: Duration = Duration::from_secs(10);

pub(crate) fn node_port(node: &Node) -> SocketAddr {
    let own = node.http.get("/v1/agent/self").ok().json();
    let port = own["Member"]["Tags"]["port"]
        .as_str()
        .and_then(|port| port.parse().ok());
    ([127, 0, 0, 1], port.expect("a port")).into()
}

/// Messages that are no log entries: text, nothing, and an entry that ends too early.
const MALFORMED: [&[u8]; 3] = [b"hello", b"", b"\x03\x01\x05\x03a/9"];

#[test]
fn malformed_messages_to_the_port_between_nodes_change_nothing() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut node = Node::durable(folder.path());
    let _ = node.http.put("/v1/kv/before", "x").ok();
    let port = Http::new(node_port(&node));
    for path in [
        "write/1",
        "barrier",
        "errand",
        "begin",
        "raft/append",
        "raft/vote",
        "checkpoint",
    ] {
        for body in MALFORMED {
            let reply = port.request("POST", &format!("/internal/{path}"), body);
            assert!(
                node.process.is_alive(),
                "{path} {body:?}: {}",
                node.process.stderr()
            );
            if path == "write/1" {
                assert_eq!(reply.expect("the node responds").status, 400, "{body:?}");
            }
        }
    }
    let _ = node.http.put("/v1/kv/after", "x").ok();
    let node = node.killed_and_started();
    for key in ["before", "after"] {
        assert_eq!(node.http.get(&format!("/v1/kv/{key}?raw")).text(), "x");
    }
}

/// Trusts the CA in a directory, and presents the certificate of a role, if any.
pub(crate) fn caller(folder: &Path, role: Option<&str>) -> Arc<ClientConfig> {
    let read = |name: &str| {
        CertificateDer::from_pem_file(folder.join(name)).expect("reading the certificate succeeds")
    };
    let mut roots = RootCertStore::empty();
    roots
        .add(read("consul-agent-ca.pem"))
        .expect("the authority is valid");
    let provider = Arc::new(crypto_provider());
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder
        .expect("the versions are valid")
        .with_root_certificates(roots);
    let Some(role) = role else {
        return Arc::new(builder.with_no_client_auth());
    };
    let key = PrivateKeyDer::from_pem_file(folder.join(format!("dc1-{role}-consul-0-key.pem")));
    let certificate = read(&format!("dc1-{role}-consul-0.pem"));
    let config =
        builder.with_client_auth_cert(vec![certificate], key.expect("reading the key succeeds"));
    Arc::new(config.expect("key and certificate match"))
}

/// Sends a message without content, which is its version only, over TLS. Returns the status of the
/// response.
pub(crate) fn send(to: SocketAddr, tls: Arc<ClientConfig>, path: &str) -> io::Result<String> {
    let name = ServerName::try_from("server.dc1.consul").expect("a valid name");
    let stream = TcpStream::connect(to)?;
    stream.set_read_timeout(Some(RESPONSE_MAX))?;
    let mut stream = StreamOwned::new(
        ClientConnection::new(tls, name).map_err(io::Error::other)?,
        stream,
    );
    stream.write_all(
        format!("POST {path} HTTP/1.1\r\nHost: n1\r\nContent-Length: 1\r\n\r\n\u{1}").as_bytes(),
    )?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    line.split(' ')
        .nth(1)
        .map(str::to_owned)
        .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

/// A node with the certificates in a directory. `verify_incoming` is not set: a node that has a CA
/// verifies with it.
fn node(folder: &Path, verify_server_hostname: bool) -> Node {
    let file = |name: &str| folder.join(name).display().to_string();
    let settings = format!(
        "tls {{ internal_rpc {{ ca_file = {:?} cert_file = {:?} key_file = {:?} \
         verify_server_hostname = {verify_server_hostname} }} }}",
        file("consul-agent-ca.pem"),
        file("dc1-server-consul-0.pem"),
        file("dc1-server-consul-0-key.pem"),
    );
    Node::dev_with(&["-hcl", &settings])
}

#[test]
pub(crate) fn callers_without_a_certificate_are_refused() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    certificates(folder.path());
    for verify_server_hostname in [false, true] {
        let node = node(folder.path(), verify_server_hostname);
        let ask = |role| {
            send(
                node_port(&node),
                caller(folder.path(), role),
                "/internal/gossip",
            )
        };
        let refused = ask(None);
        assert!(
            refused.is_err(),
            "served with verify_server_hostname = {verify_server_hostname}: {refused:?}"
        );
        assert_eq!(ask(Some("client")).expect("a response"), "200");
    }
}

#[test]
fn the_certificate_of_a_client_agent_does_not_reach_consensus() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    certificates(folder.path());
    let node = node(folder.path(), true);
    let ask = |role| {
        send(
            node_port(&node),
            caller(folder.path(), Some(role)),
            "/internal/raft/vote",
        )
    };
    assert_eq!(ask("client").expect("a response"), "403");
    // The message is malformed, which only a server is told.
    assert_eq!(ask("server").expect("a response"), "400");
}

#[test]
fn an_address_has_a_limited_number_of_connections_to_the_port_between_nodes() {
    let node = Node::dev_with(&["-hcl", "limits { rpc_max_conns_per_client = 2 }"]);
    let port = node_port(&node);
    let ask = || {
        let mut connection = Connection::open(port)?;
        connection
            .request("POST", "/internal/gossip", b"")
            .map(|reply| (connection, reply.status))
    };
    let [first, _second] = [ask(), ask()].map(|asked| asked.expect("the node responds"));
    assert!(ask().is_err(), "a third connection is served");
    drop(first);
    wait::until_true("a free place", LONG, || ask().is_ok());
}
