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

use bytes::Bytes;
use callboard::endpoint::Endpoint;
use futures_util::TryFutureExt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

use super::flow::{Flow, Side};
use super::link::{Link, Transport};
use crate::ports::socket::Socket;
use crate::upstreams::tunnels::{Cut, Tunnel};
use crate::upstreams::upstream::WorkerUpstream;
use crate::worker::Worker;

/// The size of a thread's buffer: large enough that the kernel limits bulk transfers.
const BUFFER: usize = 64 * 1024;
/// The size of each buffer of other streams.
const STREAM_BUFFER: usize = 16 * 1024;

thread_local!(static SHARED: RefCell<Box<[u8]>> = RefCell::new(vec![0; BUFFER].into_boxed_slice()));

/// Copies in both directions until both have ended, one fails, or the sidecar closes the tunnel.
pub(crate) async fn join(
    [client, server]: [&mut Link; 2],
    worker: &Worker,
    local: &Arc<WorkerUpstream>,
    instance: &Endpoint,
    flow: &Flow<'_>,
) {
    local.counters().tunnels.fetch_add(1, Relaxed);
    client.keep_alive(local.upstream.timeouts.keepalive);
    server.keep_alive(local.upstream.timeouts.keepalive);
    let tunnel = worker.tunnels.add(local, instance, flow.state());
    let copied = flow
        .unless_dropped(pin!(both_ways(client, server, &tunnel, flow)))
        .await;
    match copied {
        Some(Ok(())) => return,
        Some(Err(error)) if error.kind() == io::ErrorKind::TimedOut => tunnel.log(Cut::Unreachable),
        Some(Err(error)) => {
            tracing::debug!(
                error = &error as &dyn std::error::Error,
                "tunnel failed; resetting both sides"
            );
        }
        None => {
            tunnel.log(tunnel.cut());
            if matches!(tunnel.cut(), Cut::Idle(_)) {
                return;
            }
        }
    }
    // A plain close would look like the end of the data.
    client.reset_on_close();
    server.reset_on_close();
}

/// An error in one direction ends both, because half of an exchange is useless.
async fn both_ways(
    client: &mut Link,
    server: &mut Link,
    tunnel: &Tunnel,
    flow: &Flow<'_>,
) -> io::Result<()> {
    let from_client = take(&mut client.ahead);
    let from_server = take(&mut server.ahead);
    let ended = |()| tunnel.half_closed();
    if let (Transport::Plain(client), Transport::Plain(server)) =
        (&mut client.transport, &mut server.transport)
    {
        return tokio::try_join!(
            one_way(Side::Client, client, from_client, server, flow).map_ok(ended),
            one_way(Side::Instance, server, from_server, client, flow).map_ok(ended),
        )
        .map(drop);
    }
    // In a box, so that a plain connection keeps no room for it.
    Box::pin(async move {
        let is_tcp = [
            client.stream().socket().is_some(),
            server.stream().socket().is_some(),
        ];
        let client = tokio::io::split(client.stream());
        let server = tokio::io::split(server.stream());
        tokio::try_join!(
            one_way_buffered(
                Side::Client,
                from_client.as_ref().chain(client.0),
                is_tcp[0],
                server.1,
                flow
            )
            .map_ok(ended),
            one_way_buffered(
                Side::Instance,
                from_server.as_ref().chain(server.0),
                is_tcp[1],
                client.1,
                flow
            )
            .map_ok(ended),
        )
        .map(drop)
    })
    .await
}

/// Reads the next bytes into `ahead`; none at the end of the stream, which a further read finds
/// again.
pub(super) async fn read_ahead(link: &mut Link) -> io::Result<()> {
    poll_fn(|cx| {
        SHARED.with_borrow_mut(|buffer| {
            let mut read = ReadBuf::new(buffer);
            Pin::new(link.stream())
                .poll_read(cx, &mut read)
                .map_ok(|()| link.ahead = Bytes::copy_from_slice(read.filled()))
        })
    })
    .await
}

/// Copies what `side` sends.
async fn one_way(
    side: Side,
    from: &Socket,
    ahead: Bytes,
    to: &Socket,
    flow: &Flow<'_>,
) -> io::Result<()> {
    let reading = |error| flow.broke(side, error);
    let writing = |error| flow.broke(side.other(), error);
    if !ahead.is_empty() {
        to.write_all(&ahead).await.map_err(writing)?;
        flow.moved(side, ahead.len());
        drop(ahead);
    }
    loop {
        from.readable().await.map_err(reading)?;
        let step = SHARED.with_borrow_mut(|buffer| match from.try_read(buffer) {
            Ok(0) => Ok(Step::End),
            Ok(length) => match to.try_write(&buffer[..length]) {
                Ok(written) if written == length => Ok(Step::Moved(length)),
                Ok(written) => Ok(Step::Rest(length, buffer[written..length].to_vec())),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    Ok(Step::Rest(length, buffer[..length].to_vec()))
                }
                Err(error) => Err(writing(error)),
            },
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(Step::Wait),
            Err(error) => Err(reading(error)),
        })?;
        match step {
            Step::End => {
                flow.ended(side);
                return to.end_writing().map_err(writing);
            }
            Step::Wait => continue,
            Step::Moved(length) => flow.moved(side, length),
            Step::Rest(length, rest) => {
                to.write_all(&rest).await.map_err(writing)?;
                flow.moved(side, length);
            }
        }
        // A busy connection must not starve the others on its thread.
        tokio::task::coop::consume_budget().await;
    }
}

/// The result of one copy step.
enum Step {
    End,
    Wait,
    Moved(usize),
    /// The number of bytes read, and those that have not been written yet.
    Rest(usize, Vec<u8>),
}

/// Copies what `side` sends, between streams that are not both plain sockets.
async fn one_way_buffered(
    side: Side,
    mut from: impl AsyncRead + Unpin,
    is_tcp: bool,
    mut to: impl AsyncWrite + Unpin,
    flow: &Flow<'_>,
) -> io::Result<()> {
    let reading = |error| flow.broke(side, error);
    let writing = |error| flow.broke(side.other(), error);
    let mut buffer = Vec::with_capacity(STREAM_BUFFER);
    // Many peers close TCP without ending TLS. A reset for that would discard the last bytes that
    // they have sent.
    let closed = |error: io::Error| {
        if is_tcp && error.kind() == io::ErrorKind::UnexpectedEof {
            Ok(0)
        } else {
            Err(error)
        }
    };
    while from
        .read_buf(&mut buffer)
        .await
        .or_else(closed)
        .map_err(reading)?
        > 0
    {
        to.write_all(&buffer).await.map_err(writing)?;
        to.flush().await.map_err(writing)?;
        flow.moved(side, buffer.len());
        buffer.clear();
    }
    flow.ended(side);
    to.shutdown().await.map_err(writing)
}
