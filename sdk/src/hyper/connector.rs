//! The connector, and the stream that hyper reads and writes.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;

use crate::balance::PickRequest;
use crate::call::{self, ConnectSettings, REMOVED_GRACE, ServiceStream};
use crate::directory::Directory;
use crate::error::Error;
use crate::retry::RetryBudget;

const NAME: &str = "hyper::Connector";

/// Opens connections by URI for `hyper_util::client::legacy::Client`; clones share the directory
/// and the retry budget. The endpoint's port replaces the one of the URI. A host that is not a
/// service is refused.
///
/// ```
/// use callboard::watch::Catalog;
/// use callboard::balance::Endpoint;
/// use callboard::hyper::Connector;
/// use hyper_util::client::legacy::Client;
/// use hyper_util::rt::TokioExecutor;
///
/// let catalog = Catalog::fixed([("users", [Endpoint::new("users-1", "127.0.0.1", 8080)])]);
/// let client: Client<_, String> =
///     Client::builder(TokioExecutor::new()).build(Connector::new(&catalog));
/// let response = client.get("http://users/7".parse().unwrap());
/// # drop(response);
/// ```
#[derive(Debug, Clone)]
pub struct Connector {
    shared: Arc<Shared>,
    removed_grace: Duration,
}

#[derive(Debug)]
struct Shared {
    directory: Directory,
    settings: ConnectSettings,
    budget: Arc<RetryBudget>,
}

impl Connector {
    /// Builds a connector over a client, a fixed catalog or a directory, with default settings.
    #[must_use]
    pub fn new(directory: impl Into<Directory>) -> Self {
        Self::with(directory, ConnectSettings::default(), Arc::default())
    }

    /// Builds a connector with settings and a retry budget that may be shared.
    #[must_use]
    pub fn with(
        directory: impl Into<Directory>,
        settings: ConnectSettings,
        budget: Arc<RetryBudget>,
    ) -> Self {
        let directory = directory.into();
        if let Err(error) = directory.refuse_hashing(NAME) {
            tracing::warn!(%error, "connections go to any endpoint");
        }
        Self {
            shared: Arc::new(Shared {
                directory,
                settings,
                budget,
            }),
            removed_grace: REMOVED_GRACE,
        }
    }

    /// See [`call::Connector::removed_grace`]. A request that is in flight at its end fails.
    #[must_use]
    pub fn removed_grace(self, removed_grace: Duration) -> Self {
        Self {
            removed_grace,
            ..self
        }
    }

    /// Builds a connector as [`Self::with`], and refuses what that only warns of.
    ///
    /// # Errors
    /// [`Error::Config`] for a hash policy.
    pub fn try_with(
        directory: impl Into<Directory>,
        settings: ConnectSettings,
        budget: Arc<RetryBudget>,
    ) -> Result<Self, Error> {
        let directory = directory.into();
        directory.refuse_hashing(NAME)?;
        Ok(Self::with(directory, settings, budget))
    }
}

impl tower_service::Service<Uri> for Connector {
    type Response = HttpStream;
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<HttpStream, Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        // The future must not borrow the connector.
        let Self {
            shared,
            removed_grace,
        } = self.clone();
        Box::pin(async move {
            let host = uri.host().unwrap_or_default();
            let service = Directory::service_of(host).ok_or_else(|| Error::Config {
                setting: "host",
                reason: format!("{host:?} is not a service; expected NAME or NAME.service.consul"),
            })?;
            let balancer = shared.directory.balancer(service)?;

            let connector = call::Connector::with(
                balancer,
                shared.settings.clone(),
                Arc::clone(&shared.budget),
            );
            let stream = connector
                .removed_grace(removed_grace)
                .connect(&PickRequest::any())
                .await?;
            Ok(HttpStream(TokioIo::new(stream)))
        })
    }
}

/// An HTTP connection to an endpoint.
#[derive(Debug)]
pub struct HttpStream(TokioIo<ServiceStream>);

impl Connection for HttpStream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Read for HttpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().0).poll_read(cx, buf)
    }
}

impl Write for HttpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().0).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().0).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().0).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().0).poll_shutdown(cx)
    }
}
