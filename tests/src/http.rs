//! A small blocking HTTP/1.1 client. It sends the given bytes unchanged, so suites can also send
//! malformed requests, and reads bodies with a length, in chunks, or up to the end of the stream.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value;

/// How long a response may take by default; longer than any blocking query of the suites.
const RESPONSE_MAX: Duration = Duration::from_secs(30);

/// The longest accepted body, in bytes; a longer one is an error of the server.
const BODY_MAX: u64 = 64 << 20;

/// A response.
#[derive(Debug, Clone)]
pub struct Reply {
    /// The status code.
    pub status: u16,
    /// The headers in order, names as sent.
    pub headers: Vec<(String, String)>,
    /// The body, without chunk framing.
    pub body: Vec<u8>,
}

impl Reply {
    /// The first value of a header; the name is compared without case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(key, _)| key.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.as_str())
    }

    /// The body as text; invalid bytes are replaced.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON.
    ///
    /// # Panics
    /// When it is not JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("{error} in {self:?} with text {}", self.text()))
    }

    /// `X-Consul-Index`.
    ///
    /// # Panics
    /// When it is missing, not a number, or 0, which the API forbids.
    #[must_use]
    pub fn index(&self) -> u64 {
        let index = self
            .header("X-Consul-Index")
            .and_then(|value| value.parse().ok());
        let index = index.unwrap_or_else(|| panic!("no X-Consul-Index in {self:?}"));
        assert!(index > 0, "an index is never 0");
        index
    }

    /// Returns the response if its status is 200.
    ///
    /// # Panics
    /// With any other status.
    #[must_use]
    pub fn ok(self) -> Self {
        assert_eq!(self.status, 200, "{}", self.text());
        self
    }
}

/// An HTTP server. Each request uses a new connection.
#[derive(Debug, Clone, Copy)]
pub struct Http {
    /// The address.
    pub address: SocketAddr,
    /// The token of each request.
    pub token: Option<&'static str>,
}

impl Http {
    /// Creates a client for an address.
    #[must_use]
    pub fn new(address: SocketAddr) -> Self {
        Self {
            address,
            token: None,
        }
    }

    /// The same server, with an ACL token for each request that names none.
    #[must_use]
    pub fn with_token(self, token: &'static str) -> Self {
        Self {
            token: Some(token),
            ..self
        }
    }

    /// Sends a request on a new connection.
    ///
    /// # Errors
    /// When connecting fails or the response is malformed.
    pub fn request(&self, method: &str, path: &str, body: &[u8]) -> io::Result<Reply> {
        self.request_as(self.token, method, path, body)
    }

    /// The same with an ACL token.
    ///
    /// # Errors
    /// When connecting fails or the response is malformed.
    pub fn request_as(
        &self,
        token: Option<&str>,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> io::Result<Reply> {
        let header = token.map(|token| ("X-Consul-Token", token));
        Connection::open(self.address)?.request_with(header.as_slice(), method, path, body)
    }

    /// GET.
    ///
    /// # Panics
    /// When the request fails.
    #[must_use]
    pub fn get(&self, path: &str) -> Reply {
        self.request("GET", path, b"")
            .unwrap_or_else(|error| panic!("GET {path}: {error}"))
    }

    /// PUT.
    ///
    /// # Panics
    /// When the request fails.
    #[must_use]
    pub fn put(&self, path: &str, body: impl AsRef<[u8]>) -> Reply {
        self.request("PUT", path, body.as_ref())
            .unwrap_or_else(|error| panic!("PUT {path}: {error}"))
    }

    /// DELETE.
    ///
    /// # Panics
    /// When the request fails.
    #[must_use]
    pub fn delete(&self, path: &str) -> Reply {
        self.request("DELETE", path, b"")
            .unwrap_or_else(|error| panic!("DELETE {path}: {error}"))
    }

    /// Sends a PUT request with a JSON body.
    ///
    /// # Panics
    /// When the status is not 200.
    pub fn put_json(&self, path: &str, body: &Value) -> Reply {
        self.put(path, body.to_string()).ok()
    }

    /// Sends bytes unchanged, closes the sending side, and reads one response.
    ///
    /// # Errors
    /// When the response is not HTTP.
    pub fn raw(&self, bytes: &[u8], timeout: Duration) -> io::Result<Reply> {
        let mut connection = Connection::open(self.address)?;
        connection
            .stream
            .get_ref()
            .set_read_timeout(Some(timeout))?;
        // The server may respond and close before it has received everything; only the response
        // matters.
        let _ = connection.stream.get_mut().write_all(bytes);
        let _ = connection
            .stream
            .get_ref()
            .shutdown(std::net::Shutdown::Write);
        connection.reply("GET")
    }
}

/// A persistent connection.
#[derive(Debug)]
pub struct Connection {
    stream: BufReader<TcpStream>,
    host: SocketAddr,
}

impl Connection {
    /// Connects to a server.
    ///
    /// # Errors
    /// When connecting fails.
    pub fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, Duration::from_secs(5))?;
        stream.set_read_timeout(Some(RESPONSE_MAX))?;
        stream.set_write_timeout(Some(RESPONSE_MAX))?;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream: BufReader::new(stream),
            host: address,
        })
    }

    /// Sets how long a response may take.
    ///
    /// # Errors
    /// When the socket rejects the value.
    pub fn timeout(self, limit: Duration) -> io::Result<Self> {
        self.stream.get_ref().set_read_timeout(Some(limit))?;
        Ok(self)
    }

    /// Sends a request and reads the response.
    ///
    /// # Errors
    /// When the connection closes or the response is not HTTP; the server may have executed the
    /// request.
    pub fn request(&mut self, method: &str, path: &str, body: &[u8]) -> io::Result<Reply> {
        self.request_with(&[], method, path, body)
    }

    /// The same with further headers.
    ///
    /// # Errors
    /// As [`Self::request`].
    pub fn request_with(
        &mut self,
        headers: &[(&str, &str)],
        method: &str,
        path: &str,
        body: &[u8],
    ) -> io::Result<Reply> {
        let host = self.host;
        let length = body.len();
        let more: String = headers
            .iter()
            .map(|(name, value)| format!("{name}: {value}\r\n"))
            .collect();
        let mut message = format!(
            "{method} {path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {length}\r\n{more}\r\n"
        )
        .into_bytes();
        message.extend_from_slice(body);
        self.send(&message)?;
        self.reply(method)
    }

    /// Sends bytes unchanged; [`Self::reply`] reads the response.
    ///
    /// # Errors
    /// When the connection closes; an unknown part was sent.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.get_mut().write_all(bytes)
    }

    /// Reads the response to a request with this method.
    ///
    /// # Errors
    /// When the connection closes or times out first, or the response is not HTTP.
    pub fn reply(&mut self, method: &str) -> io::Result<Reply> {
        loop {
            let reply = self.read_reply(method)?;
            // Informational responses such as 100 Continue precede the final one.
            if reply.status >= 200 || reply.status == 101 {
                return Ok(reply);
            }
        }
    }

    fn read_reply(&mut self, method: &str) -> io::Result<Reply> {
        let mut reply = self.read_head()?;
        let has_no_body = method == "HEAD" || matches!(reply.status, ..200 | 204 | 304);
        if has_no_body {
            return Ok(reply);
        }

        let is_chunked = reply
            .header("Transfer-Encoding")
            .is_some_and(|coding| coding.eq_ignore_ascii_case("chunked"));
        if is_chunked {
            reply.body = self.read_chunks()?;
        } else if let Some(length) = reply.header("Content-Length") {
            let length = length
                .parse()
                .map_err(|_| bad("Content-Length".to_owned()))?;
            reply.body = self.read_body(length)?;
        } else {
            // Without either header, the body ends with the connection.
            (&mut self.stream)
                .take(BODY_MAX)
                .read_to_end(&mut reply.body)?;
        }
        Ok(reply)
    }

    fn read_body(&mut self, length: u64) -> io::Result<Vec<u8>> {
        if length > BODY_MAX {
            return Err(bad(format!("a body of {length} bytes")));
        }

        let mut body = Vec::new();
        (&mut self.stream).take(length).read_to_end(&mut body)?;
        if body.len() as u64 != length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(body)
    }

    /// Reads status and headers; the body follows.
    pub(crate) fn read_head(&mut self) -> io::Result<Reply> {
        let line = self.read_line()?;
        let status = line
            .strip_prefix("HTTP/1.")
            .and_then(|rest| rest.get(2..5))
            .and_then(|code| code.parse().ok())
            .ok_or_else(|| bad(format!("malformed status line: {line:?}")))?;

        let mut headers = Vec::new();
        loop {
            let line = self.read_line()?;
            if line.is_empty() {
                break;
            }
            let (name, value) = line
                .split_once(':')
                .ok_or_else(|| bad(format!("malformed header: {line:?}")))?;
            headers.push((name.trim().to_owned(), value.trim().to_owned()));
        }

        Ok(Reply {
            status,
            headers,
            body: Vec::new(),
        })
    }

    fn read_chunks(&mut self) -> io::Result<Vec<u8>> {
        let mut body = Vec::new();
        while self.read_chunk(&mut body)? {}
        Ok(body)
    }

    /// Appends the next chunk to a body; false at the end.
    pub(crate) fn read_chunk(&mut self, body: &mut Vec<u8>) -> io::Result<bool> {
        let line = self.read_line()?;
        let size = line.split(';').next().unwrap_or_default().trim();
        let size = u64::from_str_radix(size, 16)
            .map_err(|_| bad(format!("malformed chunk size: {line:?}")))?;
        if size > BODY_MAX || body.len() as u64 > BODY_MAX {
            return Err(bad("the body exceeds the limit".to_owned()));
        }

        if size == 0 {
            // Trailers may follow the last chunk, up to an empty line.
            while !self.read_line()?.is_empty() {}
            return Ok(false);
        }

        let before = body.len() as u64;
        (&mut self.stream).take(size).read_to_end(body)?;
        if body.len() as u64 - before != size {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        // The line break behind the data.
        self.read_line()?;
        Ok(true)
    }

    fn read_line(&mut self) -> io::Result<String> {
        let mut line = Vec::new();
        (&mut self.stream)
            .take(64 * 1024)
            .read_until(b'\n', &mut line)?;
        if line.pop() != Some(b'\n') {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if line.last() == Some(&b'\r') {
            line.pop();
        }
        String::from_utf8(line).map_err(|_| bad("a header is not UTF-8".to_owned()))
    }
}

fn bad(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
