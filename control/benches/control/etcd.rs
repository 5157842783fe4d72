//! etcd for comparison: a process for each member, and a client for its protocol, gRPC over HTTP/2.
//!
//! The client is as simple as the one for HTTP/1.1: it encodes a few protobuf fields by hand, and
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
use prost::encoding::{WireType, encode_key, encode_varint, uint64};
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
    put_uri: Uri,
    lease_uri: Uri,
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
            put_uri: format!("http://{address}/etcdserverpb.KV/Put").parse()?,
            lease_uri: format!("http://{address}/etcdserverpb.Lease/LeaseGrant").parse()?,
        })
    }

    /// Writes a key and waits until etcd confirms that it is durable.
    pub(crate) async fn put(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.call(self.put_uri.clone(), &put_request(key, value))
            .await
    }

    /// Creates a lease of an hour with this id, and writes a key that ends with it.
    pub(crate) async fn put_leased(&mut self, key: &[u8], value: &[u8], lease: u64) -> Result<()> {
        let mut grant = Vec::new();
        uint64::encode(1, &3600, &mut grant);
        uint64::encode(2, &lease, &mut grant);
        self.call(self.lease_uri.clone(), &grant).await?;

        let mut put = put_request(key, value);
        uint64::encode(3, &lease, &mut put);
        self.call(self.put_uri.clone(), &put).await
    }

    async fn call(&mut self, uri: Uri, message: &[u8]) -> Result<()> {
        let request = Request::post(uri)
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        self.requests = self.requests.clone().ready().await?;
        let (response, mut body) = self.requests.send_request(request, false)?;
        body.send_data(grpc_frame(message), true)?;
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

/// Encodes a `PutRequest`: field 1 is the key, field 2 the value.
fn put_request(key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut fields = Vec::with_capacity(key.len() + value.len() + 16);
    for (tag, bytes) in [(1, key), (2, value)] {
        encode_key(tag, WireType::LengthDelimited, &mut fields);
        encode_varint(bytes.len() as u64, &mut fields);
        fields.put_slice(bytes);
    }
    fields
}

fn grpc_frame(message: &[u8]) -> Bytes {
    let mut frame = BytesMut::with_capacity(message.len() + 5);
    frame.put_u8(0);
    frame.put_u32(message.len() as u32);
    frame.put_slice(message);
    frame.freeze()
}
