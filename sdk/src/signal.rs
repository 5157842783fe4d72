//! The shutdown signals of the process: SIGTERM and Ctrl-C. On Windows they are Ctrl-C, Ctrl-Break,
//! the closing of the console, and the shutdown of the system.
//!
//! What happens then is the caller's decision: see [`crate::Registered::run_until_drained`].

use std::future::{pending, poll_fn};
use std::io;
use std::task::{Context, Poll};

use tracing::{error, info};

/// Completes when the process is asked to stop. The signal handlers are installed when this
/// function returns, not when the future is first polled, so that no signal is missed; from then on
/// these signals do not end the process by themselves. Must be called within a tokio runtime with
/// I/O. If a handler cannot be installed, that is logged and only the other signals count.
///
/// ```no_run
/// # async fn example() -> Result<(), callboard::Error> {
/// use callboard::{Client, Drain, Service};
///
/// let shutdown = callboard::signal::shutdown();
/// let client = Client::from_env()?;
/// let registered = client.register(Service::new("web").port(8080)).await?;
/// let drained = registered
///     .run_until_drained(shutdown, Drain::default())
///     .await;
/// # let _ = drained;
/// # Ok(())
/// # }
/// ```
pub fn shutdown() -> impl Future<Output = ()> + Send + 'static {
    let first = first_signal();
    async move {
        let name = first.await;
        info!(signal = name, "received shutdown signal");
    }
}

#[cfg(unix)]
fn first_signal() -> impl Future<Output = &'static str> {
    use tokio::signal::unix::{Signal, SignalKind, signal};

    let terminate = wait(
        "SIGTERM",
        signal(SignalKind::terminate()),
        Signal::poll_recv,
    );
    let interrupt = wait("SIGINT", signal(SignalKind::interrupt()), Signal::poll_recv);

    async move {
        tokio::select! {
            name = terminate => name,
            name = interrupt => name,
        }
    }
}

#[cfg(windows)]
fn first_signal() -> impl Future<Output = &'static str> {
    use tokio::signal::windows::{self, CtrlBreak, CtrlC, CtrlClose, CtrlShutdown};

    let ctrl_c = wait("Ctrl-C", windows::ctrl_c(), CtrlC::poll_recv);
    let ctrl_break = wait("Ctrl-Break", windows::ctrl_break(), CtrlBreak::poll_recv);
    let close = wait("close", windows::ctrl_close(), CtrlClose::poll_recv);
    let shutdown = wait(
        "shutdown",
        windows::ctrl_shutdown(),
        CtrlShutdown::poll_recv,
    );

    async move {
        tokio::select! {
            name = ctrl_c => name,
            name = ctrl_break => name,
            name = close => name,
            name = shutdown => name,
        }
    }
}

/// Waits for a signal and returns its name; waits forever if its handler could not be installed.
/// The types of tokio's handlers share no trait, so the caller names their method `poll`.
fn wait<Handler>(
    name: &'static str,
    installed: io::Result<Handler>,
    poll: fn(&mut Handler, &mut Context<'_>) -> Poll<Option<()>>,
) -> impl Future<Output = &'static str> {
    if let Err(error) = &installed {
        error!(signal = name, error = %error, "could not install the signal handler");
    }

    async move {
        let Ok(mut handler) = installed else {
            return pending().await;
        };
        poll_fn(|cx| poll(&mut handler, cx)).await;
        name
    }
}
