//! The HTTP/1.1 client of the load generator: one persistent connection with one request at a time,
//! and very little overhead.
//!
//! It only parses what the control node and Consul send (a status line, headers, a body with a
//! length or in chunks), so that the results are those of the server.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// The longest response, in bytes.
const ANSWER_MAX: usize = 16 << 20;

/// A persistent connection.
pub(crate) struct Connection {
    stream: TcpStream,
    buffer: Vec<u8>,
    /// The headers of every request, each with the end of its line.
    headers: String,
}

/// A response.
#[derive(Debug)]
pub(crate) struct Reply<'a> {
    pub(crate) status: u16,
    /// The index header; 0 without one.
    pub(crate) index: u64,
    pub(crate) body: &'a [u8],
}

impl Reply<'_> {
    /// Fails unless the status is 200.
    pub(crate) fn ok(self) -> Result<Self> {
        let text = String::from_utf8_lossy;
        ensure!(self.status == 200, "{}: {}", self.status, text(self.body));
        Ok(self)
    }
}

impl Connection {
    pub(crate) async fn open(address: SocketAddr) -> Result<Connection> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Connection {
            stream,
            buffer: Vec::new(),
            headers: "Host: bench\r\n".to_owned(),
        })
    }

    pub(crate) fn with_token(mut self, secret: &str) -> Connection {
        self.headers += &format!("X-Consul-Token: {secret}\r\n");
        self
    }

    pub(crate) async fn get(&mut self, path: &str) -> Result<Reply<'_>> {
        self.send(path).await?;
        self.answer().await
    }

    pub(crate) async fn put(&mut self, path: &str, body: &str) -> Result<Reply<'_>> {
        self.with_body("PUT", path, body).await
    }

    pub(crate) async fn put_json(&mut self, path: &str, body: &Value) -> Result<Value> {
        self.send_json("PUT", path, body).await
    }

    /// Sends a request that must succeed, and returns the JSON of its response; null without a body.
    pub(crate) async fn send_json(
        &mut self,
        method: &str,
        path: &str,
        body: &Value,
    ) -> Result<Value> {
        let reply = self.with_body(method, path, &body.to_string()).await?;
        match reply.ok().with_context(|| format!("{method} {path}"))?.body {
            [] => Ok(Value::Null),
            json => Ok(serde_json::from_slice(json)?),
        }
    }

    async fn with_body(&mut self, method: &str, path: &str, body: &str) -> Result<Reply<'_>> {
        let request = format!(
            "{method} {path} HTTP/1.1\r\n{}Content-Length: {}\r\n\r\n{body}",
            self.headers,
            body.len()
        );
        self.exchange(request.as_bytes()).await
    }

    /// Registers an instance of a service with a check of this status, on one of the nodes with ten
    /// instances each.
    pub(crate) async fn register(
        &mut self,
        service: &str,
        instance: usize,
        status: &str,
    ) -> Result<()> {
        let node = instance / 10;
        let port = 20_000 + instance;
        let body = format!(
            r#"{{"Node": "host-{service}-{node}", "Address": "10.0.{node}.1",
                "Service": {{"ID": "{service}-{instance}", "Service": "{service}", "Port": {port},
                             "Tags": ["v1", "primary"], "Meta": {{"version": "1.2.3"}}}},
                "Check": {{"Node": "host-{service}-{node}", "CheckID": "service:{service}-{instance}",
                           "Name": "Service '{service}' check", "Status": "{status}",
                           "ServiceID": "{service}-{instance}"}}}}"#
        );
        let reply = self.put("/v1/catalog/register", &body).await?;
        ensure!(
            reply.status == 200,
            "registering: {}",
            String::from_utf8_lossy(reply.body)
        );
        Ok(())
    }

    /// Sends a request and reads the response.
    pub(crate) async fn exchange(&mut self, request: &[u8]) -> Result<Reply<'_>> {
        self.stream.write_all(request).await?;
        self.answer().await
    }

    /// Sends a request; [`Self::answer`] reads the response later.
    pub(crate) async fn send(&mut self, path: &str) -> Result<()> {
        let request = format!("GET {path} HTTP/1.1\r\n{}\r\n", self.headers);
        Ok(self.stream.write_all(request.as_bytes()).await?)
    }

    /// Reads a response.
    pub(crate) async fn answer(&mut self) -> Result<Reply<'_>> {
        // The buffer exists only while reading, because thousands of waiting connections would
        // otherwise fill the client's memory.
        self.buffer.clear();
        self.stream.readable().await?;
        self.buffer.reserve(8192);
        let head = loop {
            self.read_more().await?;
            if let Some(head) = head(&self.buffer)? {
                break head;
            }
        };

        let end = match head.length {
            Some(length) => head.size + length,
            None => self.join_chunks(head.size).await?,
        };
        self.read_up_to(end).await?;
        Ok(Reply {
            status: head.status,
            index: head.index,
            body: &self.buffer[head.size..end],
        })
    }

    /// Reads a chunked body that begins at `begin`, and removes its framing. Returns its end.
    async fn join_chunks(&mut self, begin: usize) -> Result<usize> {
        let mut end = begin;
        loop {
            let Some(digits) = self.buffer[end..].windows(2).position(|two| two == b"\r\n") else {
                self.read_more().await?;
                continue;
            };
            let size = usize::from_str_radix(str::from_utf8(&self.buffer[end..end + digits])?, 16)?;
            self.buffer.drain(end..end + digits + 2);

            end += size;
            self.read_up_to(end + 2).await?;
            self.buffer.drain(end..end + 2);
            if size == 0 {
                return Ok(end);
            }
        }
    }

    async fn read_up_to(&mut self, end: usize) -> Result<()> {
        self.buffer.reserve(end.saturating_sub(self.buffer.len()));
        while self.buffer.len() < end {
            self.read_more().await?;
        }
        Ok(())
    }

    async fn read_more(&mut self) -> Result<()> {
        ensure!(self.buffer.len() < ANSWER_MAX, "the response is too long");
        ensure!(
            self.stream.read_buf(&mut self.buffer).await? > 0,
            "the server closed the connection"
        );
        Ok(())
    }

    /// Opens a change stream and reads its first line.
    pub(crate) async fn follow(&mut self, path: &str) -> Result<usize> {
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: bench\r\nAccept: application/x-ndjson\r\n\r\n");
        self.stream.write_all(request.as_bytes()).await?;
        self.line().await
    }

    /// Reads the next line of a change stream, which the server sends as one chunk, and returns its
    /// size.
    pub(crate) async fn line(&mut self) -> Result<usize> {
        self.stream.readable().await?;
        let mut line = Vec::with_capacity(4096);
        while !line.ends_with(b"}\n\r\n") {
            ensure!(
                self.stream.read_buf(&mut line).await? > 0,
                "the server closed the connection"
            );
            ensure!(line.len() < ANSWER_MAX, "the line is too long");
        }
        Ok(line.len())
    }

    /// Frees the memory of the last response.
    pub(crate) fn shrink(&mut self) {
        self.buffer = Vec::new();
    }
}

/// What precedes the body of a response.
struct Head {
    status: u16,
    index: u64,
    /// Its own size, in bytes.
    size: usize,
    /// The length of the body; `None` if it comes in chunks.
    length: Option<usize>,
}

/// Parses the head of a response, once it is complete.
fn head(bytes: &[u8]) -> Result<Option<Head>> {
    let Some(end) = bytes.windows(4).position(|four| four == b"\r\n\r\n") else {
        return Ok(None);
    };
    let text = std::str::from_utf8(&bytes[..end])?;
    let mut lines = text.split("\r\n");
    let status = lines
        .next()
        .and_then(|line| line.split(' ').nth(1))
        .context("the response has no status line")?
        .parse()?;
    let mut index = 0;
    let mut length = None;
    for line in lines {
        let Some((name, value)) = line.split_once(':') else {
            bail!("malformed header: {line}")
        };
        if name.eq_ignore_ascii_case("content-length") {
            length = Some(value.trim().parse::<usize>()?);
        } else if name.eq_ignore_ascii_case("x-consul-index") {
            index = value.trim().parse()?;
        }
    }
    ensure!(
        length.is_some() || text.contains("chunked"),
        "the response has no length"
    );
    Ok(Some(Head {
        status,
        index,
        size: end + 4,
        length,
    }))
}
