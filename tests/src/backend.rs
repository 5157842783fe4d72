//! A small HTTP server inside the test, as the target of checks and of a metrics scraper.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A running server. Dropping it closes its listener.
#[derive(Debug)]
pub struct Backend {
    /// The address.
    pub address: SocketAddr,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    status: AtomicU16,
    body: Mutex<String>,
    requests: AtomicU64,
    ended: AtomicBool,
}

impl Backend {
    /// Starts a server on a free port that responds with 200 and `body`.
    ///
    /// # Panics
    /// When binding to loopback fails.
    #[must_use]
    pub fn start(body: &str) -> Self {
        Self::start_at(([127, 0, 0, 1], 0).into(), body)
    }

    /// The same at a given address.
    ///
    /// # Panics
    /// When binding to it fails.
    #[must_use]
    pub fn start_at(address: SocketAddr, body: &str) -> Self {
        let listener = TcpListener::bind(address).expect("binding succeeds");
        let address = listener
            .local_addr()
            .expect("a bound listener has an address");

        let shared = Arc::new(Shared {
            status: AtomicU16::new(200),
            body: Mutex::new(body.to_owned()),
            requests: AtomicU64::new(0),
            ended: AtomicBool::new(false),
        });

        let served = Arc::clone(&shared);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                if served.ended.load(Ordering::Acquire) {
                    return;
                }
                let Ok(stream) = stream else { continue };
                let served = Arc::clone(&served);
                std::thread::spawn(move || serve(stream, &served));
            }
        });

        Self { address, shared }
    }

    /// Sets the status of the next responses.
    pub fn set_status(&self, status: u16) {
        self.shared.status.store(status, Ordering::Release);
    }

    /// The number of requests received.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.shared.requests.load(Ordering::Acquire)
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.shared.ended.store(true, Ordering::Release);
        // A connection wakes the accept loop, which then notices the shutdown.
        let _ = TcpStream::connect_timeout(&self.address, Duration::from_secs(1));
    }
}

/// Responds to the requests of one connection until it closes; request bodies are not read.
fn serve(stream: TcpStream, shared: &Shared) {
    let Ok(mut out) = stream.try_clone() else {
        return;
    };
    let _ = stream.set_read_timeout(Some(Duration::from_secs(60)));
    let mut input = BufReader::new(stream);

    while skip_request_head(&mut input, shared) {
        shared.requests.fetch_add(1, Ordering::AcqRel);
        if out.write_all(response(shared).as_bytes()).is_err() {
            return;
        }
    }
}

/// Reads up to the empty line that ends the next request head. Returns false if the connection or
/// the server ends first.
fn skip_request_head(input: &mut impl BufRead, shared: &Shared) -> bool {
    let mut line = String::new();
    let mut has_begun = false;
    loop {
        line.clear();
        if !matches!(input.read_line(&mut line), Ok(1..)) || shared.ended.load(Ordering::Acquire) {
            return false;
        }

        // Empty lines before a request do not count as one.
        let is_empty = line.trim_end().is_empty();
        if is_empty && has_begun {
            return true;
        }
        has_begun |= !is_empty;
    }
}

/// The response to any request. Its content type is the one that a metrics scraper expects.
fn response(shared: &Shared) -> String {
    let status = shared.status.load(Ordering::Acquire);
    let reason = if status == 200 { "OK" } else { "Other" };
    let body = shared
        .body
        .lock()
        .expect("no thread panics while holding the lock");
    format!(
        "HTTP/1.1 {status} {reason}\r\nContent-Type: text/plain; version=0.0.4\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    )
}
