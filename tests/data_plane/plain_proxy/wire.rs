//! What clients and applications say to each other.
//!
//! Bodies are gRPC messages, also over HTTP/1.1. The TCP protocol has lines: the server greets with
//! its name, the client logs in, and each query is the number of milliseconds that it takes.

use bytes::Bytes;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};

use super::Error;

/// A path is this, and the name of a route.
pub(super) const PATH: &str = "/world.Routes/";
/// The header with the name of the service. Only a response as the route intends it has one.
pub(super) const SERVED_BY: &str = "served-by";
/// A message of 8 bytes.
pub(super) const SMALL_MESSAGE: Bytes = Bytes::from_static(b"\0\0\0\0\x08message.");
pub(super) const LOGIN: &str = "login";

/// The flag for compression and the length.
const PREFIX_BYTES: usize = 5;

/// A message of this size, with its prefix.
pub(super) fn message(size: usize) -> Bytes {
    let mut bytes = vec![0; size];
    let length = (size - PREFIX_BYTES) as u32;
    bytes[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    bytes.into()
}

pub(super) struct Lines<T>(BufReader<T>);

impl<T: AsyncRead + AsyncWrite + Unpin> Lines<T> {
    pub(super) fn new(connection: T) -> Self {
        Self(BufReader::new(connection))
    }

    pub(super) async fn send(&mut self, line: &str) -> Result<(), Error> {
        self.0.write_all(format!("{line}\n").as_bytes()).await?;
        Ok(self.0.flush().await?)
    }

    pub(super) async fn receive(&mut self) -> Result<String, Error> {
        let mut line = String::new();
        self.0.read_line(&mut line).await?;
        let line = line.strip_suffix('\n').ok_or("the connection was closed")?;
        Ok(line.to_owned())
    }
}

/// Runs a query that takes this long.
pub(super) async fn query<T>(lines: &mut Lines<T>, work_ms: u64) -> Result<(), Error>
where
    T: AsyncRead + AsyncWrite + Unpin,
{
    lines.send(&work_ms.to_string()).await?;
    lines.receive().await.map(drop)
}
