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
    asked: AtomicU64,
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
            asked: AtomicU64::new(0),
            ended: AtomicBool::new(false),
        });
        let seen = Arc::clone(&shared);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                if seen.ended.load(Ordering::Acquire) {
                    return;
                }
                let Ok(stream) = stream else { continue };
                let seen = Arc::clone(&seen);
                std::thread::spawn(move || serve(stream, &seen));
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
        self.shared.asked.load(Ordering::Acquire)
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
    let mut lines = BufReader::new(stream);
    let mut line = String::new();
    loop {
        let mut begun = false;
        loop {
            line.clear();
            if !matches!(lines.read_line(&mut line), Ok(1..))
                || shared.ended.load(Ordering::Acquire)
            {
                return;
            }
            if line.trim_end().is_empty() {
                break;
            }
            begun = true;
        }
        if !begun {
            continue;
        }
        shared.asked.fetch_add(1, Ordering::AcqRel);
        let status = shared.status.load(Ordering::Acquire);
        let body = shared
            .body
            .lock()
            .expect("no thread panics while holding the lock")
            .clone();
        let answer = format!(
            "HTTP/1.1 {status} {}\r\nContent-Type: text/plain; version=0.0.4\r\nContent-Length: \
             {}\r\n\r\n{body}",
            if status == 200 { "OK" } else { "Other" },
            body.len()
        );
        if out.write_all(answer.as_bytes()).is_err() {
            return;
        }
    }
}
