//! The shutdown signals of the process: SIGTERM and Ctrl-C.
//!
//! What happens then is the caller's decision: see [`crate::Registered::run_until_drained`].

#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind};
use tracing::{error, info};

/// Completes when the process is asked to stop. The signal handlers are installed when this
/// function returns, not when the future is first polled, so that no signal is missed; from then on
/// these signals do not end the process by themselves. Must be called within a tokio runtime with
/// I/O. If a handler cannot be installed, that is logged and only the other signal counts.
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
    #[cfg(unix)]
    {
        let mut terminate = install_handler(SignalKind::terminate(), "SIGTERM");
        let mut interrupt = install_handler(SignalKind::interrupt(), "SIGINT");

        async move {
            let name = tokio::select! {
                () = wait(&mut terminate) => "SIGTERM",
                () = wait(&mut interrupt) => "SIGINT",
            };
            info!(signal = name, "received shutdown signal");
        }
    }

    #[cfg(not(unix))]
    async move {
        if let Err(error) = tokio::signal::ctrl_c().await {
            error!(error = %error, "could not install the Ctrl-C handler");
            std::future::pending::<()>().await;
        }
        info!(signal = "Ctrl-C", "received shutdown signal");
    }
}

#[cfg(unix)]
fn install_handler(kind: SignalKind, name: &'static str) -> Option<Signal> {
    match tokio::signal::unix::signal(kind) {
        Ok(signal) => Some(signal),
        Err(error) => {
            error!(signal = name, error = %error, "could not install the signal handler");
            None
        }
    }
}

/// Waits for a signal; forever if its handler could not be installed.
#[cfg(unix)]
async fn wait(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => drop(signal.recv().await),
        None => std::future::pending().await,
    }
}
