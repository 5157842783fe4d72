//! A connection of the [`super::Pool`], held for one request.

use std::fmt;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use tokio::runtime;

use super::connect::Http1Sender;
use super::header_scan::{find_header, has_header};
use super::idle_connections::IdleConnections;
use super::pool_settings::Protocol;
use super::replay_body::ReplayBody;
use super::request_body::RequestBody;
use super::shared_connections::Stream;

static KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");

pub(super) enum Sender<K, B> {
    Http1 {
        sender: Http1Sender<B>,
        key: K,
        /// The runtime that drives the connection.
        runtime: runtime::Id,
        pool: Arc<IdleConnections<K, B>>,
        keep_alive: Option<Duration>,
    },
    Http2 {
        sender: http2::SendRequest<ReplayBody<B>>,
        stream: Stream,
    },
}

/// A connection held for one request.
pub struct PooledConnection<K, B> {
    pub(super) sender: Sender<K, B>,
    pub(super) reused: bool,
}

impl<K, B> fmt::Debug for PooledConnection<K, B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PooledConnection")
            .field("reused", &self.reused)
            .finish_non_exhaustive()
    }
}

/// Why no response arrived.
#[derive(Debug)]
pub struct SendError<B> {
    /// The request, if no byte of it was sent, so that it may be sent to any other endpoint.
    pub request: Option<Box<Request<ReplayBody<B>>>>,
    /// The cause.
    pub cause: hyper::Error,
}

impl<K: Copy + Eq + Hash + Send + 'static, B: RequestBody> PooledConnection<K, B> {
    /// Returns whether an earlier request used the connection, so that the server may have closed
    /// it since.
    #[must_use]
    pub fn is_reused(&self) -> bool {
        self.reused
    }

    /// Returns the protocol of the connection.
    #[must_use]
    pub fn protocol(&self) -> Protocol {
        match self.sender {
            Sender::Http1 { .. } => Protocol::Http1,
            Sender::Http2 { .. } => Protocol::Http2,
        }
    }

    /// Sends a request and returns the response once its headers have arrived. For HTTP/1.1 the
    /// request needs a `Host` header and an origin-form target, for HTTP/2 an absolute target.
    ///
    /// # Errors
    /// [`SendError`] when the connection closed or broke before the response headers were complete.
    pub async fn send(
        &mut self,
        request: Request<ReplayBody<B>>,
    ) -> Result<Response<Incoming>, SendError<B>> {
        let sent = match &mut self.sender {
            Sender::Http1 {
                sender, keep_alive, ..
            } => {
                let logs_in = authenticates_connection(request.headers());
                let sent = sender.try_send_request(request).await;

                if let Ok(headers) = sent.as_ref().map(Response::headers) {
                    // NTLM and Negotiate authenticate the whole connection, so it must not serve
                    // another user. An idle time of zero keeps it out of the pool.
                    *keep_alive = if logs_in {
                        Some(Duration::ZERO)
                    } else {
                        announced_keep_alive(headers).or(*keep_alive)
                    };
                }
                sent
            }
            Sender::Http2 { sender, .. } => sender.try_send_request(request).await,
        };

        sent.map_err(|mut error| SendError {
            request: error.take_message().map(Box::new),
            cause: error.into_error(),
        })
    }

    /// Ends the use of an HTTP/2 connection for further requests, because its server refuses them
    /// or it broke. Its other streams continue.
    pub(crate) fn retire(&self) {
        if let Sender::Http2 { stream, .. } = &self.sender {
            stream.retire_connection();
        }
    }

    /// Returns whether the server has ended the connection because of its pings.
    pub(crate) fn has_ping_complaint(&self) -> bool {
        matches!(&self.sender, Sender::Http2 { stream, .. } if stream.has_ping_complaint())
    }

    /// Returns the connection to the pool. Call it when the response has been read to its end.
    pub fn give_back(self) {
        if let Sender::Http1 {
            sender,
            key,
            runtime,
            pool,
            keep_alive,
        } = self.sender
        {
            pool.put(key, runtime, sender, keep_alive);
        }
    }
}

/// Returns whether the server may serve all later requests of the connection as the user of this
/// one (RFC 4559 section 6).
fn authenticates_connection(headers: &HeaderMap) -> bool {
    has_header(headers, &AUTHORIZATION)
        && headers
            .get_all(AUTHORIZATION)
            .iter()
            .any(is_connection_login)
}

/// Returns whether the value of an `Authorization` header logs a user in for the whole connection.
fn is_connection_login(credentials: &HeaderValue) -> bool {
    /// The beginning of NTLM's first message in Base64. It names no user, and the login continues
    /// on its connection.
    const NTLM_OPENING: &[u8] = b"TlRMTVNTUAABAAAA";

    let credentials = credentials.as_bytes().trim_ascii();
    let mut words = credentials.split(u8::is_ascii_whitespace);
    let scheme = words.next().unwrap_or_default();
    let is_connection_scheme = ["ntlm", "negotiate", "kerberos"]
        .iter()
        .any(|name| scheme.eq_ignore_ascii_case(name.as_bytes()));
    if !is_connection_scheme {
        return false;
    }

    let token = words.next().unwrap_or_default();
    !token.starts_with(NTLM_OPENING)
}

/// Returns how long a connection may be idle by `Keep-Alive: timeout=N`: a second less, and at
/// least half, because a request that meets the server's close cannot be repeated safely.
fn announced_keep_alive(headers: &HeaderMap) -> Option<Duration> {
    let value = find_header(headers, &KEEP_ALIVE)?.to_str().ok()?;
    let (_, seconds) = value
        .split([',', ';'])
        .filter_map(|parameter| parameter.split_once('='))
        .find(|(name, _)| name.trim().eq_ignore_ascii_case("timeout"))?;
    let timeout = Duration::from_secs(seconds.trim().trim_matches('"').parse().ok()?);

    let a_second_less = timeout.saturating_sub(Duration::from_secs(1));
    Some(a_second_less.max(timeout / 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_given_up_before_the_announced_timeout() {
        for (value, millis) in [
            ("timeout=5, max=100", Some(4000)),
            ("max=9,Timeout = \"1\"", Some(500)),
            ("timeout=0", Some(0)),
            ("timeout=x", None),
            ("300", None),
        ] {
            let headers = HeaderMap::from_iter([(KEEP_ALIVE.clone(), value.parse().unwrap())]);
            assert_eq!(
                announced_keep_alive(&headers),
                millis.map(Duration::from_millis),
                "{value}"
            );
        }
    }
}
