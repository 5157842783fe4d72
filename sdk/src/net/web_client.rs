//! Sends requests to a server outside the catalog: a CA, an issuer of tokens, a collector of spans.
//!
//! As curl does, it tries all addresses of a name, and follows the variables `https_proxy`,
//! `http_proxy`, `all_proxy` and `no_proxy`. hyper-util does both.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::header::PROXY_AUTHORIZATION;
use http::uri::Scheme;
use http::{Request, Response, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use tower_service::Service;

use super::address::without_brackets;
use super::tls::Tls;
use crate::error::Cause;

/// How long an unused connection is kept. Few servers close one sooner.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// An HTTP/1.1 client. Clones share their connections.
#[derive(Debug, Clone)]
pub struct WebClient {
    client: Client<Connector, Full<Bytes>>,
    proxies: Arc<Matcher>,
}

impl WebClient {
    /// Without `tls` it refuses HTTPS. The addresses of a name share `connect_timeout`, so it must
    /// be shorter than the time for a request.
    #[must_use]
    pub fn new(tls: Option<Tls>, connect_timeout: Duration) -> Self {
        Self::with_proxies(tls, connect_timeout, Matcher::from_env())
    }

    fn with_proxies(tls: Option<Tls>, connect_timeout: Duration, proxies: Matcher) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(connect_timeout));

        let proxies = Arc::new(proxies);
        let connector = Connector {
            tcp,
            tls,
            proxies: Arc::clone(&proxies),
        };
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(connector);
        Self { client, proxies }
    }

    /// Sends a request with a whole URL. The response has its status even if its body is larger
    /// than `body_max` bytes, or takes longer than `body_timeout`.
    ///
    /// # Errors
    /// When no response arrives. The caller limits the time for that.
    pub async fn send(
        &self,
        mut request: Request<Bytes>,
        body_max: usize,
        body_timeout: Duration,
    ) -> Result<Response<Result<Bytes, Cause>>, Cause> {
        let proxy = proxy_for(&self.proxies, request.uri());
        if let Some(proxy) = proxy.filter(|proxy| reads_requests(proxy, request.uri()))
            && let Some(credentials) = proxy.basic_auth()
        {
            let headers = request.headers_mut();
            headers.insert(PROXY_AUTHORIZATION, credentials.clone());
        }

        let (head, body) = self
            .client
            .request(request.map(Full::new))
            .await?
            .into_parts();
        let reading = Limited::new(body, body_max).collect();
        let body = match tokio::time::timeout(body_timeout, reading).await {
            Ok(body) => body.map(|body| body.to_bytes()),
            Err(_elapsed) => Err(format!("no whole response within {body_timeout:?}").into()),
        };
        Ok(Response::from_parts(head, body))
    }
}

/// Plain HTTP to this host takes no proxy. `http_proxy` often names a sidecar, whose own requests
/// to a local collector would otherwise come back to it.
fn proxy_for(proxies: &Matcher, target: &Uri) -> Option<Intercept> {
    let host = without_brackets(target.host()?);
    let is_local = host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
    proxies
        .intercept(target)
        .filter(|_| is_https(target) || !is_local)
}

/// Returns whether a proxy gets the requests themselves, and no tunnel.
fn reads_requests(proxy: &Intercept, target: &Uri) -> bool {
    !is_https(target) && proxy.uri().scheme() == Some(&Scheme::HTTP)
}

fn is_https(uri: &Uri) -> bool {
    uri.scheme() == Some(&Scheme::HTTPS)
}

/// Returns a URL of the same server that states its port.
fn with_port(uri: &Uri, default: u16) -> Result<Uri, Cause> {
    let host = uri.host().ok_or("the URL has no host")?;
    let port = uri.port_u16().unwrap_or(default);
    Ok(format!("http://{host}:{port}").parse()?)
}

#[derive(Debug, Clone)]
struct Connector {
    tcp: HttpConnector,
    tls: Option<Tls>,
    proxies: Arc<Matcher>,
}

impl Connector {
    async fn connect(mut self, target: Uri) -> Result<Link, Cause> {
        let server = with_port(&target, if is_https(&target) { 443 } else { 80 })?;
        let proxy = proxy_for(&self.proxies, &target);
        let is_proxy = proxy.as_ref().is_some_and(|it| reads_requests(it, &target));
        let stream = match &proxy {
            None => self.tcp.call(server.clone()).await?,
            Some(proxy) if is_proxy => self.tcp.call(proxy.uri().clone()).await?,
            Some(proxy) => tunnel(self.tcp, proxy, server.clone()).await?,
        };

        let stream = if is_https(&target) {
            let tls = self.tls.ok_or("this client has no settings for HTTPS")?;
            let authority = server.authority().map_or("", |it| it.as_str());
            Either::Right(Box::new(tls.wrap(stream.into_inner(), authority).await?))
        } else {
            Either::Left(stream.into_inner())
        };
        Ok(Link {
            stream: TokioIo::new(stream),
            is_proxy,
        })
    }
}

/// Connects to a server through a proxy.
async fn tunnel(
    tcp: HttpConnector,
    proxy: &Intercept,
    server: Uri,
) -> Result<TokioIo<TcpStream>, Cause> {
    match proxy.uri().scheme_str().unwrap_or_default() {
        "http" => {
            let mut tunnel = Tunnel::new(proxy.uri().clone(), tcp);
            if let Some(credentials) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(credentials.clone());
            }
            Ok(tunnel.call(server).await?)
        }
        scheme @ ("socks5" | "socks5h") => {
            let address = with_port(proxy.uri(), 1080)?;
            let mut socks = SocksV5::new(address, tcp).local_dns(scheme == "socks5");
            if let Some((user, password)) = proxy.raw_auth() {
                socks = socks.with_auth(user.to_owned(), password.to_owned());
            }
            Ok(socks.call(server).await?)
        }
        other => Err(format!(
            "the proxy variable names a {other}:// proxy; use http://, socks5:// or socks5h://"
        )
        .into()),
    }
}

impl Service<Uri> for Connector {
    type Response = Link;
    type Error = Cause;
    type Future = Pin<Box<dyn Future<Output = Result<Link, Cause>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Cause>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        Box::pin(self.clone().connect(target))
    }
}

/// An open connection.
struct Link {
    stream: TokioIo<Either<TcpStream, Box<TlsStream<TcpStream>>>>,
    /// Whether requests must name their whole URL.
    is_proxy: bool,
}

impl Connection for Link {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_proxy)
    }
}

impl Read for Link {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl Write for Link {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn plain_http_takes_the_proxy_unless_the_server_is_on_this_host() {
        // It is both the proxy and the local server, and responds with the request.
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = [0; 1024];
                let length = stream.read(&mut request).await.unwrap();
                let response = [b"HTTP/1.0 200 OK\r\n\r\n", &request[..length]].concat();
                stream.write_all(&response).await.unwrap();
            }
        });
        let proxies = Matcher::builder().http(format!("http://a:b@{address}"));
        let client = WebClient::with_proxies(None, LIMIT, proxies.build_lossy());

        for (url, line, has_credentials) in [
            (
                "http://keys.test/a".to_owned(),
                "GET http://keys.test/a ",
                true,
            ),
            (format!("http://{address}/a"), "GET /a ", false),
        ] {
            let request = Request::get(url).body(Bytes::new()).unwrap();
            let response = client.send(request, 1024, LIMIT).await.unwrap();
            let seen = String::from_utf8(response.into_body().unwrap().into()).unwrap();
            assert!(seen.starts_with(line), "{seen}");
            assert_eq!(
                seen.contains("proxy-authorization: Basic YTpi"),
                has_credentials
            );
        }
    }
}
