//! Opens one connection: TCP, the HTTP handshake, and the task that drives the connection.

use std::future::{Future as _, poll_fn};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::condition;
use callboard_proto::http2::STREAM_ERRORS_MAX;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;

use super::dialer::{Dialer, HTTP_SILENCE_MAX, Stream};
use super::http2_io::{Http2Io, Notice};
use super::pool_settings::Ping;
use super::replay_body::ReplayBody;
use super::request_body::RequestBody;
use super::shared_connections::Usage;
use super::tasks;
use super::windows::{CONNECTION_WINDOW, Path};
use crate::error::Cause;

/// How much of an HTTP/1.1 response is read ahead, and the maximum size of its head.
const READ_BUFFER: usize = 128 * 1024;
/// The maximum number of headers of an HTTP/1.1 response.
const HEADER_LINES_MAX: usize = 1024;
/// How much of a request body is buffered for an HTTP/2 server that does not read it.
const SEND_BUFFER: usize = 128 * 1024;
/// The maximum size of the headers of an HTTP/2 response, as RFC 9113 section 6.5.2 counts it.
const HEADERS_MAX: u32 = 64 * 1024;

/// hyper's limit on streams until the server's settings arrive. No server states this number.
const LIMIT_UNSTATED: usize = usize::MAX - 1;
/// The limit that is presumed of a server whose settings are late: the least that RFC 9113 section
/// 6.5.2 recommends.
const LIMIT_PRESUMED: usize = 100;
/// hyper does not tell when the settings arrive. These are the pauses between looks at them.
const SETTINGS_PAUSES_MS: [u64; 12] = [1, 1, 2, 4, 8, 16, 32, 64, 128, 250, 250, 250];

/// Counts one open connection while it is held: in the pool and for its key.
pub(super) type ConnectionCount = (Arc<()>, Arc<()>);

/// Why no connection could be opened. No byte of any request was sent.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The name could not be resolved, or the connection was refused.
    #[error("connecting to {authority}")]
    Tcp {
        /// The dialed address.
        authority: String,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The connection was not open in time.
    #[error("connecting to {authority} took longer than {after:?}")]
    Timeout {
        /// The dialed address.
        authority: String,
        /// The time allowed.
        after: Duration,
    },
    /// The connection was open, but the HTTP handshake failed.
    #[error("HTTP handshake with {authority}")]
    Handshake {
        /// The dialed address.
        authority: String,
        /// The cause.
        #[source]
        source: Cause,
    },
    /// A limit on connections was reached. Says nothing about the endpoint.
    #[error("connecting to {authority}: limit of {max} {what} reached")]
    Bound {
        /// The address that was not dialed.
        authority: String,
        /// The limited resource.
        what: &'static str,
        /// The limit.
        max: usize,
    },
}

/// Returns why a health check fails whose connection has failed with this error.
pub(crate) fn cause_of_connect_error(error: &std::io::Error) -> condition::Cause {
    match error.kind() {
        std::io::ErrorKind::ConnectionRefused => condition::Cause::NotListening,
        std::io::ErrorKind::TimedOut => condition::Cause::TimedOut,
        _ => condition::Cause::Other,
    }
}

/// Returns whether an error, or one of its causes, says that nothing listens at an address.
pub(crate) fn is_refusal(error: &(dyn std::error::Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| error.source())
        .filter_map(|error| error.downcast_ref::<std::io::Error>())
        .any(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
}

/// Opens a connection within a timeout.
pub(crate) async fn open(
    dialer: &Dialer,
    authority: &str,
    socket: Option<SocketAddr>,
    timeout: Duration,
) -> Result<Stream, ConnectError> {
    match tokio::time::timeout(timeout, dialer.dial(authority, socket)).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(source)) => Err(ConnectError::Tcp {
            authority: authority.to_owned(),
            source,
        }),
        Err(_elapsed) => Err(ConnectError::Timeout {
            authority: authority.to_owned(),
            after: timeout,
        }),
    }
}

/// Sends requests on an HTTP/1.1 connection.
pub(super) type Http1Sender<B> = http1::SendRequest<ReplayBody<B>>;

/// Starts HTTP/1.1. A task drives the connection until it ends or its sender is dropped.
pub(super) async fn http1<B: RequestBody>(
    stream: Stream,
    authority: &str,
    count: ConnectionCount,
) -> Result<Http1Sender<B>, ConnectError> {
    stream.keep_alive(HTTP_SILENCE_MAX);
    let handshake = http1::Builder::new()
        .max_buf_size(READ_BUFFER)
        .max_headers(HEADER_LINES_MAX)
        .handshake(TokioIo::new(stream))
        .await;
    let (sender, connection) = handshake.map_err(|error| ConnectError::Handshake {
        authority: authority.to_owned(),
        source: error.into(),
    })?;

    tasks::spawn(async move {
        // The pending request receives the error; the end of an idle connection needs no report.
        let _ = connection.with_upgrades().await;
        drop(count);
    });
    Ok(sender)
}

/// Starts HTTP/2 with prior knowledge on a stream that has taken `dialing` to open, and returns the
/// handle that sends requests.
///
/// A task drives the connection until it ends. It copies the server's limit on concurrent streams
/// to `usage`, where the pool reads it. It also holds `count`, which counts the connection against
/// the pool's limits.
pub(super) async fn http2<B: RequestBody>(
    mut stream: Stream,
    dialing: Duration,
    authority: &str,
    count: ConnectionCount,
    usage: Arc<Usage>,
    pool_ping: &Arc<Mutex<Ping>>,
) -> Result<http2::SendRequest<ReplayBody<B>>, ConnectError> {
    // This enables TCP keepalive. The connection works without it, so a failure is only logged.
    if let Err(error) = stream.detect_dead_host() {
        tracing::debug!(authority, %error, "no TCP keepalive; only pings detect a dead host");
    }

    let measured = Path::measure(&mut stream, dialing).await;
    let path = measured.map_err(|error| ConnectError::Handshake {
        authority: authority.to_owned(),
        source: error.into(),
    })?;

    let ping = *pool_ping.lock();
    let stream = Http2Io::client(stream, path.is_preface_sent, {
        let usage = Arc::clone(&usage);
        let pool_ping = Arc::clone(pool_ping);
        move |notice| match notice {
            Notice::PingComplaint => {
                usage.note_ping_complaint();
                pool_ping.lock().back_off(ping.interval);
            }
            Notice::WindowFull => usage.note_full_window(),
            Notice::WindowOpen => usage.note_open_window(),
        }
    });

    let handshake = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .initial_stream_window_size(path.response_window())
        .initial_connection_window_size(CONNECTION_WINDOW)
        .initial_max_send_streams(LIMIT_UNSTATED)
        .max_send_buf_size(SEND_BUFFER)
        .max_header_list_size(HEADERS_MAX)
        .max_local_error_reset_streams(STREAM_ERRORS_MAX)
        .keep_alive_interval(ping.interval)
        .keep_alive_timeout(ping.timeout)
        .keep_alive_while_idle(ping.while_idle)
        .handshake(TokioIo::new(stream))
        .await;
    let (sender, connection) = handshake.map_err(|error| ConnectError::Handshake {
        authority: authority.to_owned(),
        source: error.into(),
    })?;

    tasks::spawn(async move {
        let mut connection = pin!(connection);
        let _ends_the_wait = usage.has_limit.clone().drop_guard();

        let mut pauses = pin!(async {
            for pause_ms in SETTINGS_PAUSES_MS {
                tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            }
        });
        let mut is_waiting = true;

        // The server may change its limit on streams at any time, so read it after each poll.
        let driving = poll_fn(|cx| {
            let polled = connection.as_mut().poll(cx);
            if polled.is_ready() {
                return polled;
            }

            let limit = match connection.current_max_send_streams() {
                LIMIT_UNSTATED if is_waiting && pauses.as_mut().poll(cx).is_pending() => {
                    return polled;
                }
                LIMIT_UNSTATED => LIMIT_PRESUMED,
                stated => stated,
            };
            usage.limit(limit);
            if std::mem::take(&mut is_waiting) {
                usage.has_limit.cancel();
            }
            polled
        });

        // The pending requests receive the error; the end of an idle connection needs no report.
        let _ = driving.await;
        drop(count);
    });
    Ok(sender)
}
