//! Shares out the file descriptors of the process, so that connections never take those of the log
//! and of checks.
//!
//! Every connection of a port, and every one to another node, holds a [`Descriptor`]. As they run
//! out, the least important [`Purpose`] is refused first. The count is global, because the limit
//! belongs to the process.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::{info, warn};

/// A share is a sixteenth of the limit, within these bounds.
const SHARE_MIN: u64 = 16;
const SHARE_MAX: u64 = 512;
/// The time between two warnings.
const QUIET: Duration = Duration::from_secs(60);

static LIMIT: AtomicU64 = AtomicU64::new(u64::MAX);
static TAKEN: AtomicU64 = AtomicU64::new(0);
static WARNED: Mutex<Option<Instant>> = Mutex::new(None);

/// What a descriptor is for. The value is the number of shares that must stay free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A client of HTTP, gRPC or DNS, or a query to a recursor.
    Client = 6,
    /// Telling a client that it is refused.
    Refusal = 5,
    /// A connection to a port between nodes.
    FromNode = 4,
    /// A connection to the RPC port from the address of a server.
    FromServer = 3,
    /// A connection to another node.
    ToNode = 2,
}

impl Purpose {
    /// The number of connections of all purposes at which this one is refused.
    fn bound(self, limit: u64) -> u64 {
        let share = (limit / 16).clamp(SHARE_MIN, SHARE_MAX).min(limit / 8);
        limit - share * self as u64
    }
}

/// States the limit on open files of this process. Until then, nothing is refused.
pub fn set_limit(limit: u64) {
    LIMIT.store(limit, Relaxed);
    info!(
        limit,
        client_connections = Purpose::Client.bound(limit),
        "limit on open files"
    );
}

/// Counts as one open descriptor until it is dropped.
#[derive(Debug)]
pub struct Descriptor(());

impl Descriptor {
    /// Counts a descriptor.
    ///
    /// # Errors
    /// If the remaining ones are reserved for more important purposes. This is logged once a
    /// minute.
    pub fn take(purpose: Purpose) -> io::Result<Descriptor> {
        let limit = LIMIT.load(Relaxed);
        let connections = TAKEN.fetch_add(1, Relaxed);
        let descriptor = Descriptor(());
        if connections < purpose.bound(limit) {
            return Ok(descriptor);
        }
        let mut warned = WARNED.lock();
        if warned.is_none_or(|at| at.elapsed() >= QUIET) {
            *warned = Some(Instant::now());
            warn!(
                connections,
                limit, "too many connections for the limit on open files; refusing new ones"
            );
        }
        Err(io::Error::other(format!(
            "this node has too many connections for its limit of {limit} open files"
        )))
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        TAKEN.fetch_sub(1, Relaxed);
    }
}
