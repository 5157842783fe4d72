//! etcd for comparison: a process for each member, and a client for its protocol, gRPC over HTTP/2.
//!
//! The client is as simple as the one for HTTP/1.1: it encodes two protobuf fields by hand, and
//! uses eight connections with many concurrent requests each, as etcd's own benchmark recommends.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::{BufMut as _, Bytes, BytesMut};
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use h2::client::SendRequest;
use http::{Request, Uri};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::needs::program;
use crate::node::folder;

/// The time limit of a start.
const START_MAX: Duration = Duration::from_secs(30);

/// A running member, killed when dropped.
pub(crate) struct Etcd {
    process: Process,
    address: SocketAddr,
    _dir: TempDir,
}

impl Etcd {
    /// Starts a cluster. The leader comes first.
    pub(crate) async fn cluster(size: usize) -> Result<Vec<Etcd>> {
        program("etcd", "etcd-server")?;
        let peers = (0..size).map(|_| free_port()).collect::<Vec<u16>>();
        let all: Vec<String> = peers
            .iter()
            .map(|peer| format!("bench-{peer}=http://127.0.0.1:{peer}"))
            .collect();
        let mut members = peers
            .iter()
            .map(|peer| Etcd::spawn(*peer, &all.join(",")))
            .collect::<Result<Vec<_>>>()?;
        for at in 0..size {
            tokio::time::timeout(START_MAX, members[at].wait_until_serving())
                .await
                .context("etcd does not respond")??;
            if members[at].leads().await? {
                members.swap(0, at);
            }
        }
        ensure!(members[0].leads().await?, "etcd has no leader");
        Ok(members)
    }

    fn spawn(peer: u16, cluster: &str) -> Result<Etcd> {
        let dir = folder()?;
        let client = free_port();
        let client_url = format!("http://127.0.0.1:{client}");
        let peer_url = format!("http://127.0.0.1:{peer}");
        let process = Process::start(
            Command::new("etcd")
                .args([
                    "--name",
                    &format!("bench-{peer}"),
                    "--log-level",
                    "error",
                    "--data-dir",
                ])
                .arg(dir.path().join("data"))
                .args([
                    "--listen-client-urls",
                    &client_url,
                    "--advertise-client-urls",
                    &client_url,
                ])
                .args([
                    "--listen-peer-urls",
                    &peer_url,
                    "--initial-advertise-peer-urls",
                    &peer_url,
                ])
                .args(["--initial-cluster", cluster]),
        );
        Ok(Etcd {
            process,
            address: SocketAddr::from(([127, 0, 0, 1], client)),
            _dir: dir,
        })
    }

    async fn wait_until_serving(&mut self) -> Result<()> {
        loop {
            if let Ok(mut channel) = Channel::open(self.address).await
                && channel.put(b"ready", b"yes").await.is_ok()
            {
                return Ok(());
            }
            ensure!(
                self.process.is_alive(),
                "etcd exited at its start: {}",
                self.process.stderr()
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn leads(&self) -> Result<bool> {
        let mut stream = TcpStream::connect(self.address).await?;
        let mut metrics = String::new();
        stream
            .write_all(b"GET /metrics HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n")
            .await?;
        stream.read_to_string(&mut metrics).await?;
        Ok(metrics
            .lines()
            .any(|line| line == "etcd_server_is_leader 1"))
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.pid()
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }
}

/// An HTTP/2 connection; clones share it.
#[derive(Clone)]
pub(crate) struct Channel {
    requests: SendRequest<Bytes>,
    uri: Uri,
}

impl Channel {
    pub(crate) async fn open(address: SocketAddr) -> Result<Channel> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (requests, connection) = h2::client::Builder::new()
            .initial_connection_window_size(1 << 20)
            .handshake(stream)
            .await?;
        tokio::spawn(async move {
            // A closed connection shows in its requests.
            let _ = connection.await;
        });
        Ok(Channel {
            requests,
            uri: format!("http://{address}/etcdserverpb.KV/Put").parse()?,
        })
    }

    /// Writes a key and waits until etcd confirms that it is durable.
    pub(crate) async fn put(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        let request = Request::post(self.uri.clone())
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        self.requests = self.requests.clone().ready().await?;
        let (response, mut body) = self.requests.send_request(request, false)?;
        body.send_data(message(key, value), true)?;
        let mut answer = response.await?.into_body();
        while let Some(piece) = answer.data().await {
            let length = piece?.len();
            answer.flow_control().release_capacity(length)?;
        }
        match answer
            .trailers()
            .await?
            .as_ref()
            .and_then(|trailers| trailers.get("grpc-status"))
        {
            Some(status) if status == "0" => Ok(()),
            status => bail!("etcd returned {status:?}"),
        }
    }
}

/// Encodes a gRPC frame with a `PutRequest`: field 1 is the key, field 2 the value.
fn message(key: &[u8], value: &[u8]) -> Bytes {
    let mut fields = BytesMut::with_capacity(key.len() + value.len() + 16);
    for (tag, bytes) in [(0x0a, key), (0x12, value)] {
        fields.put_u8(tag);
        let mut length = bytes.len();
        while length >= 0x80 {
            fields.put_u8(length as u8 | 0x80);
            length >>= 7;
        }
        fields.put_u8(length as u8);
        fields.put_slice(bytes);
    }
    let mut frame = BytesMut::with_capacity(fields.len() + 5);
    frame.put_u8(0);
    frame.put_u32(fields.len() as u32);
    frame.put_slice(&fields);
    frame.freeze()
}
