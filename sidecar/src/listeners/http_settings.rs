//! The settings of hyper's servers, and the errors by which it reports their limits.

use std::error::Error as _;

use callboard::internal::net::{CONNECTION_WINDOW, REQUEST_WINDOW};
use callboard_proto::http2::{EARLY_RESETS_MAX, STREAM_ERRORS_MAX};
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioTimer};

use crate::clients::limits::Limit;

/// Concurrent streams on one HTTP/2 connection.
const STREAMS_MAX: u32 = 1_024;
/// How much of a response is buffered for an HTTP/2 client that does not read it.
const SEND_BUFFER: usize = 128 * 1024;
/// The maximum size of the headers of an HTTP/2 request, as RFC 9113 section 6.5.2 counts it. At the
/// edge it applies to HTTP/1 too.
const HEADERS_MAX: u32 = 64 * 1024;
/// The maximum number of headers of an HTTP/1 request.
const HEADER_COUNT_MAX: usize = 1_024;
/// At the edge: concurrent streams on one HTTP/2 connection.
const EDGE_STREAMS_MAX: u32 = 128;
/// At the edge: the unread request bodies of one connection, in bytes.
const EDGE_UPLOADS_MAX: u32 = 32 * 1024 * 1024;

/// Returns hyper's settings for an HTTP/1 client. By default, hyper adds a date only where the
/// instance has set none (RFC 9110 section 6.6.1).
pub(super) fn http1_server(is_edge: bool) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        // `ConnectionTracker` enforces the time limits, instead of a timer for each connection.
        .header_read_timeout(None)
        .max_headers(HEADER_COUNT_MAX)
        // `ClientIo` finds out whether a client that sends no more has left.
        .half_close(true);
    if is_edge {
        builder.max_header_size(HEADERS_MAX as usize);
    }
    builder
}

/// Returns hyper's settings for an HTTP/2 client.
pub(super) fn http2_server(is_edge: bool) -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_pending_accept_reset_streams(EARLY_RESETS_MAX)
        .max_local_error_reset_streams(STREAM_ERRORS_MAX)
        .max_header_list_size(HEADERS_MAX)
        .max_send_buf_size(SEND_BUFFER)
        .initial_stream_window_size(REQUEST_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    if is_edge {
        builder
            .max_concurrent_streams(EDGE_STREAMS_MAX)
            .initial_connection_window_size(EDGE_UPLOADS_MAX);
    }
    builder
}

/// Returns the limit for which hyper has ended a connection, if that was the reason.
pub(super) fn limit_of(error: &hyper::Error) -> Option<Limit> {
    if error.is_parse_too_large() {
        return Some(Limit::HeadSize);
    }

    let cause = error.source()?.downcast_ref::<h2::Error>()?;
    let is_flood = cause.is_library() && cause.reason() == Some(h2::Reason::ENHANCE_YOUR_CALM);
    is_flood.then_some(Limit::Http2Frames)
}
