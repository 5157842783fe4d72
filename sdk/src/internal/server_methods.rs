//! The internal methods of the types that register, check and serve an instance. Each calls the
//! method of the same name.

use std::pin::Pin;
use std::time::Duration;

#[cfg(feature = "check")]
use crate::check::{Context, Source};
use crate::load::LoadReporter;
use crate::registration::{Finding, InProcessCheck, Registered, Service};
#[cfg(feature = "tls")]
use {
    crate::mesh::{Mesh, MeshStream, accept::RefusedCaller},
    tokio::net::TcpStream,
};

/// What the sidecar adds to a [`Service`].
pub trait ServiceExt {
    /// Adds a metadata pair, unless the key is set or there is no room.
    fn default_meta(self, key: &str, value: &str) -> Self;
}

impl ServiceExt for Service {
    fn default_meta(self, key: &str, value: &str) -> Self {
        self.default_meta(key, value)
    }
}

/// What the sidecar tells a [`Registered`] about its application.
pub trait RegisteredExt {
    /// Has the drain say that it follows a crash.
    fn note_crash(&self);

    /// Asks whether the callers of this draining instance have no other, when it is first polled.
    fn is_last(&self) -> Pin<Box<dyn Future<Output = bool> + Send>>;
}

impl RegisteredExt for Registered {
    fn note_crash(&self) {
        self.note_crash();
    }

    fn is_last(&self) -> Pin<Box<dyn Future<Output = bool> + Send>> {
        Box::pin(self.is_last())
    }
}

/// How the sidecar builds its application's checks.
pub trait InProcessCheckExt {
    /// Builds a check of an async function that knows the cause of its failure.
    fn with_cause<R>(
        name: impl Into<String>,
        interval: Duration,
        run: impl Fn() -> R + Send + Sync + 'static,
    ) -> Self
    where
        R: Future<Output = Finding> + Send + 'static;

    /// Makes the check decide a tag instead of the status.
    #[must_use]
    fn deciding_tag(self, tag: &str) -> Self;
}

impl InProcessCheckExt for InProcessCheck {
    fn with_cause<R>(
        name: impl Into<String>,
        interval: Duration,
        run: impl Fn() -> R + Send + Sync + 'static,
    ) -> Self
    where
        R: Future<Output = Finding> + Send + 'static,
    {
        Self::with_cause(name, interval, run)
    }

    fn deciding_tag(self, tag: &str) -> Self {
        self.deciding_tag(tag)
    }
}

/// How a control node lends its TLS to checks.
#[cfg(feature = "check")]
pub trait ContextExt {
    /// Also trusts the CAs of a control node, and presents its certificate.
    fn with_agent_tls(source: Source) -> Self;
}

#[cfg(feature = "check")]
impl ContextExt for Context {
    fn with_agent_tls(source: Source) -> Self {
        Self::with_agent_tls(source)
    }
}

/// What a proxy needs of a [`LoadReporter`].
pub trait LoadReporterExt {
    /// Returns how many of the requests in flight are streams.
    fn streams(&self) -> u32;
}

impl LoadReporterExt for LoadReporter {
    fn streams(&self) -> u32 {
        self.streams()
    }
}

/// How a proxy accepts the callers of a [`Mesh`].
#[cfg(feature = "tls")]
pub trait MeshExt {
    /// Authenticates a caller of HTTP, and also authorizes any other.
    fn open(
        &self,
        stream: TcpStream,
        is_http: bool,
    ) -> impl Future<Output = Result<MeshStream, Box<RefusedCaller>>>;
}

#[cfg(feature = "tls")]
impl MeshExt for Mesh {
    fn open(
        &self,
        stream: TcpStream,
        is_http: bool,
    ) -> impl Future<Output = Result<MeshStream, Box<RefusedCaller>>> {
        self.open(stream, is_http)
    }
}
