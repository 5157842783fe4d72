//! A gRPC server inside the test: an instance of the service `greeter` that responds to each call
//! with its name. It accepts TLS with the certificate of its service, too, so that Envoy can call
//! it without a second proxy.

use std::convert::Infallible;
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use callboard::internal::net::crypto_provider;
use callboard_tests::http::Http;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio_rustls::TlsAcceptor;
use tokio_util::either::Either;

/// A running server. Dropping it closes its port and all connections, as when its process is
/// killed.
pub(crate) struct Greeter {
    pub(crate) name: &'static str,
    pub(crate) port: u16,
    shared: Arc<Shared>,
    _runtime: Runtime,
}

#[derive(Default)]
struct Shared {
    tls: OnceLock<TlsAcceptor>,
    fails: AtomicBool,
    calls: AtomicUsize,
}

impl Greeter {
    pub(crate) fn start(name: &'static str) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        let runtime = runtime.expect("starting a runtime succeeds");
        let listener = TcpListener::bind("127.0.0.1:0").expect("binding to loopback succeeds");
        listener
            .set_nonblocking(true)
            .expect("a socket can be non-blocking");
        let port = listener
            .local_addr()
            .expect("a bound listener has an address")
            .port();
        let shared = Arc::<Shared>::default();
        let state = shared.clone();
        runtime.spawn(async move {
            let listener = tokio::net::TcpListener::from_std(listener)
                .expect("the runtime accepts the socket");
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, name, state.clone()));
            }
        });
        Self {
            name,
            port,
            shared,
            _runtime: runtime,
        }
    }

    /// Registers the instance, with a check that the test sets. `more` are further fields.
    pub(crate) fn register(&self, http: &Http, service: &str, more: &Value) {
        let check = json!({"CheckID": self.name, "TTL": "1h", "Status": "passing"});
        let mut row = json!({
            "Name": service,
            "ID": self.name,
            "Address": "127.0.0.1",
            "Port": self.port,
            "Check": check,
        });
        row["Connect"] = json!({"Native": true});
        self.shared.tls.get_or_init(|| acceptor(http, service));
        for (key, value) in more.as_object().into_iter().flatten() {
            row[key] = value.clone();
        }
        http.put_json("/v1/agent/service/register", &row);
    }

    /// Lets all further calls fail as unavailable.
    pub(crate) fn fail_calls(&self) {
        self.shared.fails.store(true, Ordering::Relaxed);
    }

    /// How many calls have arrived.
    pub(crate) fn calls(&self) -> usize {
        self.shared.calls.load(Ordering::Relaxed)
    }

    /// Sets its check: `pass`, `warn` or `fail`.
    pub(crate) fn turn(&self, http: &Http, status: &str) {
        let _ = http
            .put(&format!("/v1/agent/check/{status}/{}", self.name), "")
            .ok();
    }
}

fn acceptor(http: &Http, service: &str) -> TlsAcceptor {
    let leaf = http
        .get(&format!("/v1/agent/connect/ca/leaf/{service}"))
        .ok()
        .json();
    let pem = |field: &str| {
        leaf[field]
            .as_str()
            .expect("a leaf has certificate and key")
            .as_bytes()
    };
    let chain = CertificateDer::pem_slice_iter(pem("CertPEM"))
        .collect::<Result<_, _>>()
        .expect("it is PEM");
    let key = PrivateKeyDer::from_pem_slice(pem("PrivateKeyPEM")).expect("it is PEM");
    let config = rustls::ServerConfig::builder_with_provider(crypto_provider().into())
        .with_safe_default_protocol_versions()
        .expect("ring has all versions")
        .with_no_client_auth()
        .with_single_cert(chain, key);
    Arc::new(config.expect("the key belongs to the certificate")).into()
}

/// Serves a connection. It fails when the caller closes it.
async fn serve(stream: TcpStream, name: &'static str, shared: Arc<Shared>) -> std::io::Result<()> {
    const TLS_HANDSHAKE: u8 = 22;
    let mut first = [0];
    stream.set_nodelay(true)?;
    stream.peek(&mut first).await?;
    let stream = match shared.tls.get().filter(|_| first == [TLS_HANDSHAKE]) {
        Some(tls) => Either::Left(tls.accept(stream).await?),
        None => Either::Right(stream),
    };
    let answer = service_fn(move |request| {
        shared.calls.fetch_add(1, Ordering::Relaxed);
        answer(request, name, shared.fails.load(Ordering::Relaxed))
    });
    let builder = Builder::new(TokioExecutor::new());
    builder
        .serve_connection(TokioIo::new(stream), answer)
        .await
        .map_err(std::io::Error::other)
}

/// The response of a unary call: a `google.protobuf.StringValue`. The header `x-seen` has the name,
/// the path and the user; the path `/silent` is never answered, `/500` has that status, and
/// what begins with `/plain` is not declared as gRPC.
async fn answer(
    request: Request<Incoming>,
    name: &str,
    fails: bool,
) -> Result<Response<BoxBody<Bytes, Infallible>>, hyper::Error> {
    let (head, body) = request.into_parts();
    body.collect().await?;
    if head.uri.path() == "/silent" {
        std::future::pending::<()>().await;
    }
    let users: Vec<_> = head
        .headers
        .get_all("x-user")
        .iter()
        .filter_map(|user| user.to_str().ok())
        .collect();
    let user = if users.is_empty() {
        "-".to_owned()
    } else {
        users.join(",")
    };
    let response = Response::builder()
        .status(if head.uri.path() == "/500" { 500 } else { 200 })
        .header(
            "content-type",
            if head.uri.path().starts_with("/plain") {
                "text/plain"
            } else {
                "application/grpc"
            },
        )
        .header("x-seen", format!("{name} {} {user}", head.uri.path()));
    if fails {
        return Ok(response
            .header("grpc-status", "14")
            .body(BoxBody::default())
            .expect("the headers are valid"));
    }
    let length = u8::try_from(name.len()).expect("names are short");
    // A frame without compression, its length, and field 1 with the length of the text.
    let frame = [&[0, 0, 0, 0, length + 2, 0x0a, length], name.as_bytes()].concat();
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    let body = Full::new(Bytes::from(frame)).with_trailers(std::future::ready(Some(Ok(trailers))));
    Ok(response.body(body.boxed()).expect("the headers are valid"))
}
