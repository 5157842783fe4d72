//! Upstreams whose instances have certificates of their own.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use callboard::internal::net::crypto_provider;
use callboard_tests::node::Node;
use callboard_tests::tls::certificates;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::Run;

/// Responds with how the request has named the server.
async fn describe(
    request: http::Request<Incoming>,
) -> Result<http::Response<Full<Bytes>>, Infallible> {
    let host = request.headers().get("host");
    let host = host.map(|host| String::from_utf8_lossy(host.as_bytes()));
    let text = format!("{}{}", host.unwrap_or_default(), request.uri());
    Ok(http::Response::new(Full::from(text)))
}

/// Accepts TLS for `localhost` and `server.dc1.consul`.
fn acceptor(directory: &Path) -> TlsAcceptor {
    let certificate = CertificateDer::from_pem_file(directory.join("dc1-server-consul-0.pem"));
    let key = PrivateKeyDer::from_pem_file(directory.join("dc1-server-consul-0-key.pem"));
    let chain = vec![certificate.expect("the certificate is PEM")];
    let mut config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider has these versions")
        .with_no_client_auth()
        .with_single_cert(chain, key.expect("the key is PEM"))
        .expect("the key fits");
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    TlsAcceptor::from(Arc::new(config))
}

/// Starts an HTTPS server, and returns its port. As most servers do, it speaks HTTP/2 only to a
/// client that has offered it.
async fn https_server(directory: &Path) -> u16 {
    let acceptor = acceptor(directory);
    let listener = TcpListener::bind("127.0.0.1:0")
        .await
        .expect("binding succeeds");
    let port = listener.local_addr().expect("it has an address").port();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            // Some clients of the test reject the certificate.
            let Ok(stream) = acceptor.accept(socket).await else {
                continue;
            };
            let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
            let io = TokioIo::new(stream);
            let service = service_fn(describe);
            if is_http2 {
                tokio::spawn(
                    http2::Builder::new(TokioExecutor::new()).serve_connection(io, service),
                );
            } else {
                tokio::spawn(http1::Builder::new().serve_connection(io, service));
            }
        }
    });
    port
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_instance_is_verified_by_its_name_and_gets_that_as_its_host() {
    let node = Node::dev();
    let directory = tempfile::tempdir().unwrap();
    certificates(directory.path());
    let port = https_server(directory.path()).await;
    let outside = json!({"Node": "outside", "Address": "localhost",
        "Service": {"Service": "pay", "Port": port}});
    node.http.put_json("/v1/catalog/register", &outside);

    let ca = directory.path().join("consul-agent-ca.pem");
    let ca = ca.to_str().unwrap();
    let flags = [
        format!("--upstream pay,tls-ca={ca} --outbound auto"),
        format!("--upstream pay,name=h2,protocol=http2,tls-ca={ca}"),
        format!("--upstream pay,name=named,tls-name=server.dc1.consul,tls-ca={ca}"),
        format!("--upstream pay,name=wrong,tls-name=other.invalid,tls-ca={ca}"),
        "--upstream pay,name=system,tls".to_owned(),
    ];
    let run = Run::start(node.http.address, &flags.join(" "));
    let call = |prefix, path| run.upstream(prefix).get(path).text();

    assert_eq!(call("PAY", "/a"), format!("localhost:{port}/a"));
    assert_eq!(call("SERVICES", "/pay/a"), format!("localhost:{port}/a"));
    assert_eq!(call("H2", "/a"), format!("https://localhost:{port}/a"));
    assert_eq!(call("NAMED", "/a"), format!("server.dc1.consul:{port}/a"));
    for (prefix, reason) in [("WRONG", "not valid for name"), ("SYSTEM", "UnknownIssuer")] {
        let text = call(prefix, "/a");
        assert!(text.contains(reason), "{text}");
    }

    let trusted = [("SSL_CERT_FILE", ca)];
    let run = Run::start_with(node.http.address, "--upstream pay,tls", &trusted);
    assert_eq!(run.upstream("PAY").get("/a").status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_body_may_end_with_a_connection_that_does_not_end_its_tls() {
    let node = Node::dev();
    let directory = tempfile::tempdir().unwrap();
    certificates(directory.path());
    let acceptor = acceptor(directory.path());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let outside = json!({"Node": "outside", "Address": "localhost",
        "Service": {"Service": "pay", "Port": listener.local_addr().unwrap().port()}});
    node.http.put_json("/v1/catalog/register", &outside);
    tokio::spawn(async move {
        let socket = listener.accept().await.unwrap().0;
        let mut stream = acceptor.accept(socket).await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        stream
            .write_all(b"HTTP/1.0 200 OK\r\n\r\npaid")
            .await
            .unwrap();
        stream.flush().await.unwrap();
    });

    let ca = directory.path().join("consul-agent-ca.pem");
    let flags = format!("--upstream pay,tls-ca={}", ca.display());
    let run = Run::start(node.http.address, &flags);
    assert_eq!(run.upstream("PAY").get("/").ok().text(), "paid");
}
