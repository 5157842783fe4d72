//! The memory and CPU time of a process, on Linux.

use std::collections::BTreeMap;
use std::time::Duration;

use procfs_core::process::{Schedstat, Stat, Status};
use procfs_core::{FromRead as _, ProcResult};

/// Resident memory, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Resident {
    /// The total.
    pub all: u64,
    /// Private memory: heap, stacks, tables.
    pub own: u64,
    /// Pages of files, mainly code, which all processes of a binary share.
    pub files: u64,
    /// The highest total so far.
    pub peak: u64,
}

/// Reads the resident memory of a process.
///
/// # Errors
/// When the process has ended.
pub fn resident(pid: u32) -> ProcResult<Resident> {
    let status = Status::from_file(format!("/proc/{pid}/status"))?;
    let bytes = |kilobytes: Option<u64>| {
        kilobytes
            .map(|size| size * 1024)
            .ok_or("the process has no memory")
    };
    Ok(Resident {
        all: bytes(status.vmrss)?,
        own: bytes(status.rssanon)?,
        files: bytes(status.rssfile)?,
        peak: bytes(status.vmhwm)?,
    })
}

/// Reads the CPU time of a process, including threads that have ended, in steps of a clock tick.
///
/// # Errors
/// When the process has ended.
pub fn cpu(pid: u32) -> ProcResult<Duration> {
    let stat = Stat::from_file(format!("/proc/{pid}/stat"))?;
    Ok(from_ticks(stat.utime + stat.stime))
}

/// Reads the CPU time of the children of this process that have ended, in steps of a clock tick.
///
/// # Errors
/// When the system has no `/proc`.
pub fn cpu_of_children() -> ProcResult<Duration> {
    let stat = Stat::from_file("/proc/self/stat")?;
    Ok(from_ticks((stat.cutime + stat.cstime).unsigned_abs()))
}

fn from_ticks(ticks: u64) -> Duration {
    Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second())
}

/// Reads the exact CPU time of each living thread, and how often it has waited.
///
/// # Errors
/// When the process or one of its threads ends meanwhile.
pub fn threads(pid: u32) -> ProcResult<BTreeMap<i32, (Duration, u64)>> {
    let mut threads = BTreeMap::new();
    for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        let thread = thread?.path();
        let time =
            Duration::from_nanos(Schedstat::from_file(thread.join("schedstat"))?.sum_exec_runtime);
        let status = Status::from_file(thread.join("status"))?;
        threads.insert(
            status.pid,
            (
                time,
                status
                    .voluntary_ctxt_switches
                    .ok_or("the kernel counts no waits")?,
            ),
        );
    }
    Ok(threads)
}
