//! Both ends of HTTP/1.1 for the workload, with a thread for each connection.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

/// How long a client waits for a response.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// A connection.
pub(crate) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(crate) fn open(address: SocketAddr) -> Result<Connection> {
        let stream = TcpStream::connect(address).with_context(|| format!("connecting to {address}"))?;
        stream.set_read_timeout(Some(WAIT_MAX))?;
        Connection::of(stream)
    }

    fn of(stream: TcpStream) -> Result<Connection> {
        stream.set_nodelay(true)?;
        Ok(Connection(BufReader::new(stream)))
    }

    /// Sends a request, such as `GET /`, which must succeed.
    pub(crate) fn call(&mut self, request: &str, body: &str) -> Result<()> {
        let length = if body.is_empty() { String::new() } else { format!("Content-Length: {}\r\n", body.len()) };
        let message = format!("{request} HTTP/1.1\r\nHost: localhost\r\nAccept: */*\r\n{length}\r\n{body}");
        self.0.get_mut().write_all(message.as_bytes())?;
        let status = self.read()?.context("the connection was closed")?;
        ensure!(status.starts_with("HTTP/1.1 200"), "{request}: {status}");
        Ok(())
    }

    /// Reads a message and returns its first line; none at the end of the connection.
    fn read(&mut self) -> Result<Option<String>> {
        let Some(first) = self.line()? else { return Ok(None) };
        let (mut length, mut is_chunked) = (0, false);
        while let Some(line) = self.line()? {
            match line.to_ascii_lowercase().split_once(": ") {
                Some(("content-length", value)) => length = value.parse()?,
                Some(("transfer-encoding", _)) => is_chunked = true,
                _ => {}
            }
        }
        self.skip(length)?;
        while is_chunked {
            let length = u64::from_str_radix(&self.line()?.context("a chunk has no length")?, 16)?;
            self.skip(length + 2)?;
            is_chunked = length > 0;
        }
        Ok(Some(first))
    }

    /// The next line, unless it is empty.
    fn line(&mut self) -> io::Result<Option<String>> {
        Ok((&mut self.0).lines().next().transpose()?.filter(|line| !line.is_empty()))
    }

    fn skip(&mut self, bytes: u64) -> Result<()> {
        ensure!(io::copy(&mut (&mut self.0).take(bytes), &mut io::sink())? == bytes, "a body is incomplete");
        Ok(())
    }

    /// Answers `/chunked` without a length, `/large` with 256 KB, and anything else with 100 bytes.
    fn answer_all(&mut self) -> Result<()> {
        let head = "HTTP/1.1 200 OK\r\nDate: Thu, 01 Jan 2026 00:00:00 GMT\r\nServer: workload\r\n\
                    Content-Type: text/plain\r\nConnection: keep-alive";
        while let Some(request) = self.read()? {
            let body = "x".repeat(if request.contains(" /large ") { 256_000 } else { 100 });
            let message = match request.contains(" /chunked ") {
                true => format!("{head}\r\nTransfer-Encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n", body.len()),
                false => format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()),
            };
            self.0.get_mut().write_all(message.as_bytes())?;
        }
        Ok(())
    }
}

/// Starts a server that runs until this process ends, and returns its port.
pub(crate) fn serve() -> Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0").context("opening a port")?;
    let port = listener.local_addr()?.port();
    thread::spawn(move || {
        for stream in listener.incoming() {
            // A failure shows at the client, unless that has closed its connection.
            thread::spawn(move || Connection::of(stream?)?.answer_all());
        }
    });
    Ok(port)
}
