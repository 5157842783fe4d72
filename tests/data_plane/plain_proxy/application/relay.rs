//! Makes an instance far away: a relay before it delays the bytes of both directions.
//!
//! It does not limit the bandwidth, so only the windows of HTTP/2 slow a transfer down.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

const READ_BYTES_MAX: usize = 64 * 1024;
/// How many reads may be on their way in one direction.
const READS_MAX: usize = 1024;

/// Relays the connections of the listener, if there is one.
pub(super) async fn serve(
    listener: Option<TcpListener>,
    target: SocketAddr,
    round_trip_ms: u64,
) -> io::Result<()> {
    let Some(listener) = listener else {
        return std::future::pending().await;
    };
    loop {
        let (caller, _) = listener.accept().await?;
        tokio::spawn(relay(
            caller,
            target,
            Duration::from_millis(round_trip_ms) / 2,
        ));
    }
}

/// An error closes both connections, and the client reports it.
async fn relay(mut caller: TcpStream, target: SocketAddr, delay: Duration) -> io::Result<()> {
    let mut instance = TcpStream::connect(target).await?;
    instance.set_nodelay(true)?;

    let (from_caller, to_caller) = caller.split();
    let (from_instance, to_instance) = instance.split();
    let (there, back) = tokio::join!(
        copy_late(from_caller, to_instance, delay),
        copy_late(from_instance, to_caller, delay)
    );
    there.and(back)
}

async fn copy_late(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    delay: Duration,
) -> io::Result<()> {
    let (sender, mut receiver) = mpsc::channel(READS_MAX);
    let reading = async move {
        let mut buffer = vec![0; READ_BYTES_MAX];
        // A reset ends the direction as a close does, after the bytes that are on their way.
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            let piece = (Instant::now() + delay, buffer[..count].to_vec());
            sender.send(piece).await.map_err(io::Error::other)?;
        }
        Ok(())
    };
    let writing = async move {
        while let Some((due, bytes)) = receiver.recv().await {
            sleep_until(due).await;
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(reading, writing).map(drop)
}
