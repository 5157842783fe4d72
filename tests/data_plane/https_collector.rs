//! The sidecar sends spans to a collector over HTTPS, if it trusts the certificate.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;

use callboard::internal::net::crypto_provider;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::tls::certificates;
use callboard_tests::{binaries, wait};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;

use crate::sidecar::{LIMIT, Sidecar};

#[test]
fn spans_reach_only_a_trusted_collector() {
    let node = Node::dev();
    let folder = tempfile::tempdir().unwrap();
    let file = |name| folder.path().join(name);
    certificates(folder.path());
    let chain = vec![CertificateDer::from_pem_file(file("dc1-server-consul-0.pem")).unwrap()];
    let key = PrivateKeyDer::from_pem_file(file("dc1-server-consul-0-key.pem")).unwrap();
    let tls = ServerConfig::builder_with_provider(Arc::new(crypto_provider()));
    let tls = tls
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let tls = Arc::new(tls.with_single_cert(chain, key).unwrap());
    for (trusted, expected) in [
        ("consul-agent-ca.pem", Some("POST /v1/traces HTTP/1.1")),
        ("dc1-cli-consul-0.pem", None),
    ] {
        let collector = TcpListener::bind("127.0.0.1:0").unwrap();
        let config = json!({
            "control": [format!("http://{}", node.http.address)],
            "upstreams": ["web=127.0.0.1:0"],
            "trace_sample": 100,
            "access_log": {"otlp": format!("https://{}", collector.local_addr().unwrap())},
        });
        std::fs::write(file("sidecar.json"), config.to_string()).unwrap();
        let mut command = Command::new(binaries::sidecar());
        let process = Process::start(
            command
                .arg("--config")
                .arg(file("sidecar.json"))
                .env("SSL_CERT_FILE", file(trusted)),
        );
        let sidecar = Sidecar {
            said: serde_json::from_str(&process.line(LIMIT)).unwrap(),
            process,
        };
        assert_eq!(sidecar.upstream("web").get("/").status, 503);
        collector.set_nonblocking(true).unwrap();
        let (socket, _) = wait::until("a connection", LIMIT, || collector.accept().ok());
        socket.set_nonblocking(false).unwrap();
        let stream = StreamOwned::new(ServerConnection::new(Arc::clone(&tls)).unwrap(), socket);
        assert_eq!(
            BufReader::new(stream)
                .lines()
                .next()
                .unwrap()
                .ok()
                .as_deref(),
            expected
        );
    }
}
