//! Copies bytes between two connections: raw TCP upstreams, `CONNECT` tunnels, upgraded
//! connections.
//!
//! Plain sockets share one buffer per thread, so that an idle connection needs none; streams of
//! HTTP/2 and TLS have buffers of their own. The end of one direction is forwarded alone, a reset
//! resets the other side.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::mem::take;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use callboard::internal::call::ServerWatch;
use futures_util::TryFutureExt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

use super::flow::{Flow, Side};
use super::link::{Link, Transport};
use super::websocket::{CLOSE_TO_CLIENT, CLOSE_TO_SERVER};
use crate::ports::socket::Socket;
use crate::upstreams::tunnels::{CloseReason, Tunnel};
use crate::upstreams::upstream::WorkerUpstream;
use crate::worker::Worker;

/// The size of a thread's buffer: large enough that the kernel limits bulk transfers.
const BUFFER: usize = 64 * 1024;
/// The size of each buffer of other streams.
const STREAM_BUFFER: usize = 16 * 1024;
/// How long the peers of an idle tunnel get to close their sides too.
const CLOSE_WAIT: Duration = Duration::from_millis(500);

thread_local!(static SHARED: RefCell<Box<[u8]>> = RefCell::new(vec![0; BUFFER].into_boxed_slice()));

/// Runs a tunnel between a client and the instance of `watch`: copies bytes both ways until both directions have
/// ended, one fails, or the sidecar closes the tunnel. `flow` counts the bytes, and notes which
/// side has failed.
pub(crate) async fn relay(
    [client, server]: [&mut Link; 2],
    worker: &Worker,
    upstream: &Arc<WorkerUpstream>,
    watch: ServerWatch,
    flow: &Flow<'_>,
) {
    upstream.counters().tunnels.fetch_add(1, Relaxed);
    client.keep_alive(upstream.shared.timeouts.keepalive);
    server.adjust_keep_alive(upstream.shared.timeouts.keepalive);
    // The worker aborts a tracked tunnel if it stays idle, or has outlived its use.
    let tunnel = worker.tunnels.add(upstream, watch, flow.state());

    let websocket_is_over = async {
        worker.closed.of(&upstream.shared).overdue.cancelled().await;
        flow.finish_frames().await;
    };
    let copied = {
        let copying = pin!(copy_both_ways(client, server, &tunnel, flow));
        tokio::select! {
            biased;
            copied = flow.run_until_aborted(copying) => copied,
            () = websocket_is_over, if flow.is_websocket() => None,
        }
    };
    match copied {
        Some(Ok(())) => return,
        // The kernel has given up on a peer that acknowledges neither data nor keepalive probes.
        Some(Err(error)) if error.kind() == io::ErrorKind::TimedOut => {
            tunnel.log(CloseReason::Unreachable);
        }
        // Raw TCP has no way to tell the client the reason.
        Some(Err(error)) if flow.rejection().is_some() => {
            tracing::warn!(
                service = upstream.shared.label,
                instance = tunnel.instance_id(),
                %error,
                "the instance refused the connection; client connection reset"
            );
        }
        Some(Err(error)) => {
            tracing::debug!(
                error = &error as &dyn std::error::Error,
                "tunnel failed; resetting both sides"
            );
        }
        // The sidecar has aborted the tunnel: it was idle, its instance has left, or the drain time
        // is over.
        None => {
            tunnel.log(tunnel.close_reason());
            // The end of an idle connection is no error, so its peers get an orderly close. So do
            // those of a WebSocket, whose close frame tells them the reason.
            let is_idle = matches!(
                tunnel.close_reason(),
                CloseReason::Idle(_) | CloseReason::IdleAtStop
            );
            let sends_close_frame = matches!(tunnel.close_reason(), CloseReason::Stopping)
                && flow.is_websocket()
                && flow.state().tunnel.is_at_rest();
            if (is_idle || sends_close_frame) && !flow.state().tunnel.has_unwritten() {
                return Box::pin(close_both(client, server, flow)).await;
            }
        }
    }

    // Reset both connections, because a normal close would look like the complete end of the data.
    client.reset_on_close();
    server.reset_on_close();
}

/// Closes both sides of a tunnel as their own peer would.
async fn close_both(client: &mut Link, server: &mut Link, flow: &Flow<'_>) {
    let [to_client, to_server] = if flow.is_websocket() && flow.state().tunnel.is_at_rest() {
        [CLOSE_TO_CLIENT, CLOSE_TO_SERVER]
    } else {
        [&[][..]; 2]
    };

    // A peer that has gone already, or that does not close its side, needs nothing more.
    let both = async { tokio::join!(close(client, to_client), close(server, to_server)) };
    let _ = tokio::time::timeout(CLOSE_WAIT, both).await;
}

/// Sends the last bytes, and waits for the peer's end. Bytes that were left unread would turn the
/// close into a reset.
async fn close(link: &mut Link, last: &[u8]) -> io::Result<()> {
    let stream = link.stream();
    stream.write_all(last).await?;
    stream.shutdown().await?;
    while stream.read(&mut [0; 4096]).await? > 0 {}
    Ok(())
}

/// Copies the bytes of a tunnel until both directions have ended. The end of one direction is
/// passed on as a half-close, but an error in one ends both.
async fn copy_both_ways(
    client: &mut Link,
    server: &mut Link,
    tunnel: &Tunnel,
    flow: &Flow<'_>,
) -> io::Result<()> {
    // Bytes that were read before the tunnel began, as for protocol detection, are sent first.
    let client_buffered = take(&mut client.buffered);
    let server_buffered = take(&mut server.buffered);
    let client_ended = |()| tunnel.client_ended();
    let instance_ended = |()| tunnel.instance_ended();

    // Two plain sockets can use the thread's shared buffer, so an idle tunnel needs none of its
    // own.
    if let (Transport::Plain(client), Transport::Plain(server)) =
        (&mut client.transport, &mut server.transport)
    {
        return tokio::try_join!(
            copy_one_way(Side::Client, client, client_buffered, server, flow).map_ok(client_ended),
            copy_one_way(Side::Instance, server, server_buffered, client, flow)
                .map_ok(instance_ended),
        )
        .map(drop);
    }

    // TLS and HTTP/2 streams need their own buffers. This future is boxed, so that it does not
    // enlarge the future of a plain tunnel.
    Box::pin(async move {
        // For TLS directly over TCP, an end without `close_notify` is tolerated as a normal end.
        let client_is_tcp = client.stream().socket().is_some();
        let server_is_tcp = server.stream().socket().is_some();
        let (from_client, to_client) = tokio::io::split(client.stream());
        let (from_server, to_server) = tokio::io::split(server.stream());
        let from_client = client_buffered.as_ref().chain(from_client);
        let from_server = server_buffered.as_ref().chain(from_server);

        tokio::try_join!(
            copy_one_way_layered(Side::Client, from_client, client_is_tcp, to_server, flow)
                .map_ok(client_ended),
            copy_one_way_layered(Side::Instance, from_server, server_is_tcp, to_client, flow)
                .map_ok(instance_ended),
        )
        .map(drop)
    })
    .await
}

/// Reads the next bytes into `link.buffered`. At the end of the stream that is left empty, and a
/// later read sees the end again.
pub(super) async fn read_ahead(link: &mut Link) -> io::Result<()> {
    poll_fn(|cx| {
        SHARED.with_borrow_mut(|buffer| {
            let mut read = ReadBuf::new(buffer);
            Pin::new(link.stream())
                .poll_read(cx, &mut read)
                .map_ok(|()| link.buffered = Bytes::copy_from_slice(read.filled()))
        })
    })
    .await
}

/// Copies what `side` sends between plain sockets, until it ends. `buffered` has the bytes that
/// were read from it already.
async fn copy_one_way(
    side: Side,
    from: &Socket,
    buffered: Bytes,
    to: &Socket,
    flow: &Flow<'_>,
) -> io::Result<()> {
    let read_failed = |error| flow.record_error(side, error);
    let write_failed = |error| flow.record_error(side.other(), error);

    if !buffered.is_empty() {
        let length = flow.read(side, &buffered)?;
        let writing = flow
            .state()
            .tunnel
            .writing(to.write_all(&buffered[..length]));
        writing.await.map_err(write_failed)?;
        flow.moved(side, length);
        drop(buffered);
    }

    loop {
        from.readable().await.map_err(read_failed)?;
        let step = SHARED.with_borrow_mut(|buffer| try_copy(side, from, to, buffer, flow))?;
        match step {
            Step::End => {
                flow.ended(side);
                return to.end_writing().map_err(write_failed);
            }
            Step::NothingToRead => continue,
            Step::Copied(length) => flow.moved(side, length),
            Step::Partial { length, unwritten } => {
                let writing = flow.state().tunnel.writing(to.write_all(&unwritten));
                writing.await.map_err(write_failed)?;
                flow.moved(side, length);
            }
        }

        // A busy connection must not starve the others on its thread.
        tokio::task::coop::consume_budget().await;
    }
}

/// The result of [`try_copy`].
enum Step {
    End,
    NothingToRead,
    Copied(usize),
    /// Of `length` bytes that were read, the receiver has not taken the last ones yet.
    Partial {
        length: usize,
        unwritten: Vec<u8>,
    },
}

/// Reads once and writes once, without waiting. The thread's other connections use `buffer` too, so
/// bytes that cannot be written at once are copied out of it.
#[inline]
fn try_copy(
    side: Side,
    from: &Socket,
    to: &Socket,
    buffer: &mut [u8],
    flow: &Flow<'_>,
) -> io::Result<Step> {
    let length = match from.try_read(buffer) {
        Ok(0) => return Ok(Step::End),
        Ok(length) => length,
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(Step::NothingToRead),
        Err(error) => return Err(flow.record_error(side, error)),
    };
    let length = flow.read(side, &buffer[..length])?;

    let written = match to.try_write(&buffer[..length]) {
        Ok(written) => written,
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
        Err(error) => return Err(flow.record_error(side.other(), error)),
    };
    if written == length {
        return Ok(Step::Copied(length));
    }
    let unwritten = buffer[written..length].to_vec();
    Ok(Step::Partial { length, unwritten })
}

/// Copies what `side` sends, between streams that are not both plain sockets. `is_tcp` says whether
/// `from` has a TCP connection of its own.
async fn copy_one_way_layered(
    side: Side,
    mut from: impl AsyncRead + Unpin,
    is_tcp: bool,
    mut to: impl AsyncWrite + Unpin,
    flow: &Flow<'_>,
) -> io::Result<()> {
    let write_failed = |error| flow.record_error(side.other(), error);
    let mut buffer = Vec::with_capacity(STREAM_BUFFER);

    loop {
        match from.read_buf(&mut buffer).await {
            Ok(0) => break,
            Ok(_) => {}
            // Many peers close TCP without ending TLS. A reset for that would discard the last
            // bytes that they have sent.
            Err(error) if is_tcp && error.kind() == io::ErrorKind::UnexpectedEof => break,
            Err(error) => return Err(flow.record_error(side, error)),
        }

        buffer.truncate(flow.read(side, &buffer)?);
        let writing = flow.state().tunnel.writing(async {
            to.write_all(&buffer).await?;
            to.flush().await
        });
        writing.await.map_err(write_failed)?;
        flow.moved(side, buffer.len());
        buffer.clear();
    }

    flow.ended(side);
    to.shutdown().await.map_err(write_failed)
}
