//! Follows the memory and CPU usage of a process from one run of a check to the next.
//!
//! Used by the runner when a check limits memory or CPU and the application does not report them.

use std::time::Instant;

use crate::system::process::{ProcessError, Reading, listener, read};

/// Resident memory, and the CPU usage since the previous reading.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Usage {
    /// In bytes.
    pub memory: f64,
    /// In cores; none at the first reading.
    pub cpu: Option<f64>,
}

/// Reads one process repeatedly.
#[derive(Debug)]
pub(super) struct ProcessMonitor {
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
    pub(super) fn new(pid: Option<u32>, port: Option<u16>) -> ProcessMonitor {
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
    pub(super) fn read(&mut self, now: Instant) -> Result<Usage, ProcessError> {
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
