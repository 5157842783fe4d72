//! The memory and CPU time of a process, and which process listens on a port.
//!
//! Reads `/proc`, so it supports Linux only; elsewhere every function returns an error, which
//! appears in the check's output.

#[cfg(not(target_os = "linux"))]
pub(crate) use elsewhere::listener;
#[cfg(not(target_os = "linux"))]
pub use elsewhere::read;
#[cfg(target_os = "linux")]
pub(crate) use linux::listener;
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
    pub(crate) fn listener(port: u16) -> Result<u32, ProcessError> {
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
    pub(crate) fn listener(_port: u16) -> Result<u32, ProcessError> {
        Err(ProcessError::NotSupported)
    }
}
