//! The external events that control a running sidecar. The binary derives them from signals.

use std::future::Future;
use std::pin::Pin;
use std::process::ExitStatus;
use std::sync::{Arc, OnceLock};

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::config::Config;

/// The external events that control a running sidecar.
pub struct Lifecycle {
    /// Resolves when the sidecar has to stop.
    pub shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// New settings while it runs.
    pub reloads: mpsc::Receiver<Config>,
    /// Requests to replace this process by a new one of the same binary, which takes over its
    /// ports.
    pub replacements: mpsc::Receiver<()>,
    /// Ends the application. Awaited in a shutdown after the inbound requests, while the upstreams
    /// can still be called.
    pub before_close: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    /// The sidecar cancels it when the registry first lists the application as fit for calls.
    pub in_service: CancellationToken,
    /// Set it before `shutdown` resolves, if the reason is that the application has ended.
    pub application_exit: Arc<OnceLock<ExitStatus>>,
}

impl Lifecycle {
    /// A sidecar that runs with the same settings until `shutdown` resolves.
    pub fn until(shutdown: impl Future<Output = ()> + Send + 'static) -> Lifecycle {
        let (_, reloads) = mpsc::channel(1);
        let (_, replacements) = mpsc::channel(1);
        Lifecycle {
            shutdown: Box::pin(shutdown),
            reloads,
            replacements,
            before_close: None,
            in_service: CancellationToken::new(),
            application_exit: Arc::default(),
        }
    }
}
