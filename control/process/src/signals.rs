//! What this process has inherited for its signals.

/// Returns whether SIGHUP is certain to end this process, which it does not under `nohup`. Safe Rust
/// can only tell that on Linux.
#[must_use]
pub fn is_ended_by_hangup() -> bool {
    ignored().is_some_and(|mask| mask & HANGUP_BIT == 0)
}

/// The bit of signal 1 in a mask of signals.
const HANGUP_BIT: u64 = 1;

#[cfg(target_os = "linux")]
fn ignored() -> Option<u64> {
    let own = procfs::process::Process::myself().ok()?;
    Some(own.status().ok()?.sigign)
}

#[cfg(not(target_os = "linux"))]
fn ignored() -> Option<u64> {
    None
}
