//! A pool of connections that write to PostgreSQL without a pause, and note each result.
//!
//! Like the pools of applications, it has no timeout for a query, and keeps a connection whose
//! statement was refused. So it recovers only if the way to the database ends the connection.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::runtime::Runtime;

const CONNECTIONS: usize = 4;
/// The time between two writes or attempts of one connection.
const PAUSE: Duration = Duration::from_millis(100);
/// Each promotion begins a timeline, with which the names of the log files begin.
const INSERT: &str = "INSERT INTO writes DEFAULT VALUES \
    RETURNING left(pg_walfile_name(pg_current_wal_lsn()), 8)";
/// The field of an error with the code `read_only_sql_transaction`.
const READ_ONLY: &[u8] = b"C25006";

/// A write that has reached a server.
#[derive(Debug, Clone, Copy)]
pub(super) struct Write {
    pub(super) connection: usize,
    pub(super) ended: SystemTime,
    /// That of the primary that has taken it; none if a replica has refused it.
    pub(super) timeline: Option<u32>,
}

pub(super) struct Pool {
    pub(super) way: &'static str,
    writes: Arc<Mutex<Vec<Write>>>,
}

impl Pool {
    /// Writes until the runtime ends. `connect` returns none if it fails.
    pub(super) fn start<F, S>(
        way: &'static str,
        runtime: &Runtime,
        connect: impl Fn() -> F + Clone + Send + 'static,
    ) -> Pool
    where
        F: Future<Output = Option<S>> + Send,
        S: AsyncRead + AsyncWrite + Unpin + Send,
    {
        let writes = Arc::new(Mutex::default());
        for connection in 0..CONNECTIONS {
            let connect = connect.clone();
            let writes = Arc::clone(&writes);
            runtime.spawn(async move {
                loop {
                    if let Some(stream) = connect().await {
                        // Whatever has broken the connection, it is replaced.
                        let _ = keep_writing(stream, connection, &writes).await;
                    }
                    tokio::time::sleep(PAUSE).await;
                }
            });
        }
        Pool { way, writes }
    }

    pub(super) fn writes(&self) -> Vec<Write> {
        self.writes.lock().unwrap().clone()
    }

    /// Returns when each connection has first written on a timeline; none until all have.
    pub(super) fn first_writes(&self, timeline: u32) -> Option<Vec<SystemTime>> {
        let mut writes = self.writes();
        writes.retain(|write| write.timeline == Some(timeline));
        let first_of = |connection| writes.iter().find(|write| write.connection == connection);
        (0..CONNECTIONS)
            .map(|connection| Some(first_of(connection)?.ended))
            .collect()
    }
}

async fn keep_writing(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    connection: usize,
    writes: &Mutex<Vec<Write>>,
) -> io::Result<()> {
    let start = b"\0\x03\0\0user\0writer\0database\0postgres\0\0";
    exchange(&mut stream, b"", start).await?;

    loop {
        for (kind, body) in exchange(&mut stream, b"Q", format!("{INSERT}\0").as_bytes()).await? {
            let timeline = match kind {
                // The row has a count of columns and a length before its value.
                b'D' => Some(u32::from_str_radix(str::from_utf8(&body[6..]).unwrap(), 16).unwrap()),
                b'E' if body.split(|byte| *byte == 0).any(|it| it == READ_ONLY) => None,
                _ => continue,
            };
            writes.lock().unwrap().push(Write {
                connection,
                ended: SystemTime::now(),
                timeline,
            });
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Sends a message of PostgreSQL's protocol, and returns those before the server is ready again.
async fn exchange(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    kind: &[u8],
    body: &[u8],
) -> io::Result<Vec<(u8, Vec<u8>)>> {
    let length = u32::try_from(body.len() + 4).unwrap().to_be_bytes();
    stream.write_all(&[kind, &length, body].concat()).await?;
    stream.flush().await?;

    let mut messages = Vec::new();
    loop {
        let kind = stream.read_u8().await?;
        let mut body = vec![0; stream.read_u32().await? as usize - 4];
        stream.read_exact(&mut body).await?;
        if kind == b'Z' {
            return Ok(messages);
        }
        messages.push((kind, body));
    }
}
