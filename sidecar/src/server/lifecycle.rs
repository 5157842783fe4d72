//! The external events that control a running sidecar. The binary derives them from signals.

use std::future::Future;
use std::pin::Pin;
use std::process::ExitStatus;
use std::sync::{Arc, OnceLock};

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::config::{Config, ExtendedConfig};

/// The external events that control a running sidecar.
///
/// This struct keeps its fields. New events are in [`ExtendedLifecycle`].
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

/// All events of a running sidecar: a [`Lifecycle`], and those that later versions add beside it.
///
/// Make one from a [`Lifecycle`], and then assign to its fields.
#[non_exhaustive]
pub struct ExtendedLifecycle {
    /// The events that version 0.7 has. Its reloads leave the added settings as they are.
    pub base: Lifecycle,
    /// New settings while it runs, with the added ones.
    pub reloads: mpsc::Receiver<ExtendedConfig>,
}

/// The added events never occur.
impl From<Lifecycle> for ExtendedLifecycle {
    fn from(base: Lifecycle) -> ExtendedLifecycle {
        let (_, reloads) = mpsc::channel(1);
        ExtendedLifecycle { base, reloads }
    }
}
