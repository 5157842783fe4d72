//! A thread with its own small runtime, for tasks that must not depend on a runtime of the
//! application.

use std::io;

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Runs tasks until it is dropped.
#[derive(Debug)]
pub(super) struct RuntimeThread {
    pub(super) handle: Handle,
    _end: DropGuard,
}

impl RuntimeThread {
    pub(super) fn start(name: &str) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();

        // The runtime runs its tasks only while the thread blocks on it.
        let end = CancellationToken::new();
        let ended = end.clone().cancelled_owned();
        std::thread::Builder::new()
            .name(name.into())
            .spawn(move || runtime.block_on(ended))?;

        Ok(Self {
            handle,
            _end: end.drop_guard(),
        })
    }
}
