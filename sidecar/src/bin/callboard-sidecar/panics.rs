//! Notices a task that panics. A sidecar that serves without, say, its heartbeats is worse than one
//! that its service manager restarts.

use std::backtrace::{Backtrace, BacktraceStatus};

use tokio_util::sync::CancellationToken;

/// Logs every panic, and returns a token that is cancelled if the sidecar has to end for it.
///
/// On a worker thread, a panic costs only its connection. The worker watches its other tasks itself.
pub(crate) fn watch() -> CancellationToken {
    let failed = CancellationToken::new();
    let token = failed.clone();

    std::panic::set_hook(Box::new(move |panic| {
        let thread = std::thread::current();
        let name = thread.name().unwrap_or_default();
        let backtrace = Some(Backtrace::capture())
            .filter(|it| it.status() == BacktraceStatus::Captured)
            .map(tracing::field::display);
        tracing::error!(
            thread = name,
            error = panic.to_string(),
            backtrace,
            "a task panicked"
        );

        if !name.starts_with("worker-") {
            token.cancel();
        }
    }));
    failed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_panic_outside_the_workers_ends_the_sidecar() {
        let original = std::panic::take_hook();
        let failed = watch();
        let outcomes = ["worker-0", "callboard-watch"].map(|name| {
            let thread = std::thread::Builder::new().name(name.to_owned());
            thread
                .spawn(|| panic!("on purpose"))
                .unwrap()
                .join()
                .unwrap_err();
            failed.is_cancelled()
        });

        std::panic::set_hook(original);
        assert_eq!(outcomes, [false, true]);
    }
}
