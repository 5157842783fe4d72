//! A server in front of Pebble that changes its responses, for the faults that Pebble cannot make.

use std::sync::Arc;

use bytes::Bytes;
use callboard::internal::net::crypto_provider;
use http::header::CONTENT_LENGTH;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::pebble::Pebble;

/// Gets the path of a request and the body of Pebble's response, and returns another response.
type Rule = Box<dyn FnMut(&str, Value) -> Option<(u16, Value)> + Send>;
type Error = Box<dyn std::error::Error + Send + Sync>;

pub(super) struct Front {
    way: Arc<Way>,
    _runtime: Runtime,
}

struct Way {
    rule: Mutex<Rule>,
    tls: TlsConnector,
    port: u16,
}

pub(super) fn problem(kind: &str) -> Value {
    json!({"type": format!("urn:ietf:params:acme:error:{kind}"), "detail": kind})
}

impl Front {
    /// Edges that start later find Pebble through it. Pebble names the host of a request in its URLs.
    pub(super) fn of(pebble: &mut Pebble) -> Front {
        let certificate = CertificateDer::from_pem_file(pebble.api_certificate()).unwrap();
        let key = PrivateKeyDer::from_pem_file(pebble.api_key()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(certificate.clone()).unwrap();
        let client = ClientConfig::builder_with_provider(crypto_provider().into())
            .with_safe_default_protocol_versions()
            .expect("ring has all versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        let server = ServerConfig::builder_with_provider(crypto_provider().into())
            .with_safe_default_protocol_versions()
            .expect("ring has all versions")
            .with_no_client_auth()
            .with_single_cert(vec![certificate], key);
        let acceptor = TlsAcceptor::from(Arc::new(server.unwrap()));
        let way = Arc::new(Way {
            rule: Mutex::new(Box::new(|_, _| None)),
            tls: TlsConnector::from(Arc::new(client)),
            port: pebble.port,
        });

        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        pebble.url = format!("https://{}/dir", listener.local_addr().unwrap());
        let shared = Arc::clone(&way);
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(acceptor.clone(), stream, Arc::clone(&shared)));
            }
        });
        Front {
            way,
            _runtime: runtime,
        }
    }

    pub(super) fn set(
        &self,
        rule: impl FnMut(&str, Value) -> Option<(u16, Value)> + Send + 'static,
    ) {
        *self.way.rule.lock() = Box::new(rule);
    }
}

/// An error closes the connection, which is what the edge then reports.
async fn serve(acceptor: TlsAcceptor, stream: TcpStream, way: Arc<Way>) -> Result<(), Error> {
    let stream = TokioIo::new(acceptor.accept(stream).await?);
    let service = hyper::service::service_fn(|request| pass(request, Arc::clone(&way)));
    Ok(hyper::server::conn::http1::Builder::new()
        .serve_connection(stream, service)
        .await?)
}

async fn pass(request: Request<Incoming>, way: Arc<Way>) -> Result<Response<Full<Bytes>>, Error> {
    let stream = TcpStream::connect(("127.0.0.1", way.port)).await?;
    let stream = way.tls.connect("127.0.0.1".try_into()?, stream).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);

    let path = request.uri().path().to_owned();
    let (mut head, body) = sender.send_request(request).await?.into_parts();
    let mut body = body.collect().await?.to_bytes();
    let json = serde_json::from_slice(&body).unwrap_or_default();
    if let Some((status, other)) = way.rule.lock()(&path, json) {
        head.status = StatusCode::from_u16(status)?;
        head.headers.remove(CONTENT_LENGTH);
        body = other.to_string().into();
    }
    Ok(Response::from_parts(head, Full::new(body)))
}
