//! The memory and CPU usage of a process, and which process listens on a port.
//!
//! Reads `/proc`, so it supports Linux only; elsewhere every function returns an error, which
//! appears in the check's output. Used by the runner when a check limits memory or CPU and the
//! application does not report them.

use std::time::Instant;

#[cfg(not(target_os = "linux"))]
pub use elsewhere::listener;
#[cfg(not(target_os = "linux"))]
pub use elsewhere::read;
#[cfg(target_os = "linux")]
pub use linux::listener;
#[cfg(target_os = "linux")]
pub use linux::read;

/// Why the metrics of a process are unknown.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProcessError {
    /// This system has no readable `/proc`.
    #[error("reading processes is not supported on this system")]
    NotSupported,
    /// No process listens on the port, or its owner may not be read.
    #[error("no readable process listens on port {0}")]
    NobodyListens(u16),
    /// The check names neither a process nor a port.
    #[error("neither a process nor a port is configured")]
    Unnamed,
    /// The process has ended, or its files cannot be read or parsed.
    #[error("reading process {pid}: {reason}")]
    Read {
        /// The process.
        pid: u32,
        /// The cause.
        reason: String,
    },
}

/// One reading of a process.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Reading {
    /// Resident memory, in bytes.
    pub memory: f64,
    /// CPU time used since it started, in seconds.
    pub cpu_seconds: f64,
    /// When it started, in clock ticks since boot. With the PID it identifies the process.
    pub started: u64,
}

/// Resident memory, and the CPU usage since the previous reading.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Usage {
    /// In bytes.
    pub memory: f64,
    /// In cores; none at the first reading.
    pub cpu: Option<f64>,
}

/// Reads one process repeatedly.
#[derive(Debug)]
pub struct ProcessMonitor {
    pid: Option<u32>,
    port: Option<u16>,
    last: Option<Sample>,
}

/// A reading, with its process and its time.
#[derive(Debug, Clone, Copy)]
struct Sample {
    pid: u32,
    reading: Reading,
    taken_at: Instant,
}

impl Sample {
    /// Returns the cores used since an earlier sample; none if that is of another process, or no
    /// time has passed.
    fn cpu_since(&self, earlier: &Sample) -> Option<f64> {
        let is_same_process =
            self.pid == earlier.pid && self.reading.started == earlier.reading.started;
        let elapsed = self.taken_at.saturating_duration_since(earlier.taken_at);
        if !is_same_process || elapsed.is_zero() {
            return None;
        }

        let cpu_seconds = (self.reading.cpu_seconds - earlier.reading.cpu_seconds).max(0.0);
        Some(cpu_seconds / elapsed.as_secs_f64())
    }
}

impl ProcessMonitor {
    /// Monitors the given process, or else the one that listens on the port.
    #[must_use]
    pub fn new(pid: Option<u32>, port: Option<u16>) -> ProcessMonitor {
        ProcessMonitor {
            pid,
            port,
            last: None,
        }
    }

    /// Reads the process at `now`. Reads files, so it must not run on the thread of an async
    /// runtime.
    ///
    /// # Errors
    /// When the process does not exist or cannot be read. The next reading searches for it again.
    pub fn read(&mut self, now: Instant) -> Result<Usage, ProcessError> {
        let last = self.last.take();

        // Another start time means that the PID has been reused by another process.
        let (pid, reading) = if let Some(last) = last
            && let Ok(reading) = read(last.pid)
            && reading.started == last.reading.started
        {
            (last.pid, reading)
        } else {
            self.find()?
        };

        let sample = Sample {
            pid,
            reading,
            taken_at: now,
        };
        let cpu = last.and_then(|last| sample.cpu_since(&last));
        self.last = Some(sample);
        Ok(Usage {
            memory: reading.memory,
            cpu,
        })
    }

    fn find(&self) -> Result<(u32, Reading), ProcessError> {
        let pid = match (self.pid, self.port) {
            (Some(pid), _) => pid,
            (None, Some(port)) => listener(port)?,
            (None, None) => return Err(ProcessError::Unnamed),
        };
        Ok((pid, read(pid)?))
    }
}

#[cfg(target_os = "linux")]
mod linux {
    use std::collections::HashSet;

    use procfs::ProcError;
    use procfs::net::TcpState;
    use procfs::process::{FDTarget, Process};

    use super::ProcessError;
    use super::Reading;

    /// Reads a process.
    ///
    /// # Errors
    /// When it has ended, or its files cannot be read or parsed.
    pub fn read(pid: u32) -> Result<Reading, ProcessError> {
        let failed = |error: ProcError| ProcessError::Read {
            pid,
            reason: error.to_string(),
        };
        let process = Process::new(pid.cast_signed()).map_err(failed)?;
        let stat = process.stat().map_err(failed)?;
        let pages = process.statm().map_err(failed)?;
        Ok(Reading {
            memory: pages.resident as f64 * procfs::page_size() as f64,
            cpu_seconds: (stat.utime + stat.stime) as f64 / procfs::ticks_per_second() as f64,
            started: stat.starttime,
        })
    }

    /// Finds the process that listens on a TCP port; the lowest PID when several share it.
    ///
    /// # Errors
    /// When no process listens, or its owner's files cannot be read.
    pub fn listener(port: u16) -> Result<u32, ProcessError> {
        // A kernel without IPv6 has only the first table.
        let tables = [procfs::net::tcp(), procfs::net::tcp6()];
        let rows = tables.into_iter().flatten().flatten();
        let listening =
            rows.filter(|row| row.state == TcpState::Listen && row.local_address.port() == port);
        let sockets: HashSet<u64> = listening.map(|row| row.inode).collect();

        let not_found = ProcessError::NobodyListens(port);
        if sockets.is_empty() {
            return Err(not_found);
        }

        // The tables name a socket only by its inode, so the open files of all processes are read.
        let processes = procfs::process::all_processes()
            .map_err(|_unreadable_proc| ProcessError::NotSupported)?;
        let holders = processes
            .flatten()
            .filter(|process| holds(process, &sockets));
        holders
            .map(|process| process.pid.cast_unsigned())
            .min()
            .ok_or(not_found)
    }

    /// Returns whether a process has one of these sockets open. Processes of other users cannot be
    /// read and count as not having it.
    fn holds(process: &Process, sockets: &HashSet<u64>) -> bool {
        let Ok(files) = process.fd() else {
            return false;
        };
        files
            .flatten()
            .any(|file| matches!(file.target, FDTarget::Socket(inode) if sockets.contains(&inode)))
    }
}

#[cfg(not(target_os = "linux"))]
mod elsewhere {
    use super::ProcessError;
    use super::Reading;

    /// Not supported on this system.
    ///
    /// # Errors
    /// Always.
    pub fn read(_pid: u32) -> Result<Reading, ProcessError> {
        Err(ProcessError::NotSupported)
    }

    /// Not supported on this system.
    ///
    /// # Errors
    /// Always.
    pub fn listener(_port: u16) -> Result<u32, ProcessError> {
        Err(ProcessError::NotSupported)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::TcpListener;
    use std::process;
    use std::time::Duration;

    use super::*;

    #[test]
    fn this_process_is_found_by_its_port_and_read() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        assert_eq!(super::listener(port).unwrap(), process::id());

        let mut monitor = ProcessMonitor::new(None, Some(port));
        let start = Instant::now();
        let first = monitor.read(start).unwrap();
        assert!(first.memory > 100_000.0 && first.cpu.is_none());
        let second = monitor.read(start + Duration::from_secs(1000)).unwrap();
        assert!(second.cpu.is_some_and(|cores| (0.0..1.0).contains(&cores)));

        // Bound but not listening, so that no other test can take the port.
        let bound = tokio::net::TcpSocket::new_v4().unwrap();
        bound.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let port = bound.local_addr().unwrap().port();
        assert!(matches!(
            super::listener(port),
            Err(ProcessError::NobodyListens(_))
        ));
        assert!(matches!(
            ProcessMonitor::new(None, None).read(start),
            Err(ProcessError::Unnamed)
        ));
        assert!(matches!(
            ProcessMonitor::new(Some(u32::MAX), None).read(start),
            Err(ProcessError::Read { .. })
        ));
    }
}
