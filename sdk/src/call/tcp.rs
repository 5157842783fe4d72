//! TCP connections to the endpoints of a service, for every protocol that is not HTTP.
//!
//! Picks an endpoint and connects within a timeout; if that fails, tries another endpoint, since
//! nothing was sent. The stream counts as in flight at its endpoint while it is open, and records
//! the outcome: the first received byte is a success; a failed read or write, or an end without a
//! byte, is a failure. Used by [`crate::Client::connect`], the connector for hyper and the sidecar.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::attempt_log::AttemptLog;
use super::deadline::Deadline;
use super::destination::Destination;
use super::end_signal::{EndSignal, Half};
use super::mesh_access::{NeedsMutualTls, PlaintextCall};
use super::plan::{CallPlan, CallTarget, Subject};
use super::resolved_rules::TargetView;
use super::restart_wait::Refused;
use super::server_watch::REMOVED_GRACE;
use super::settings::HttpSettings;
use super::time_limits::TimeLimits;
use crate::balance::{Balancer, PickGuard, PickRequest};
use crate::endpoint::{Endpoint, OpenConnection, Outcome};
use crate::error::{CallError, Cause, Rejection};
use crate::net::{ConnectError, Dialer, Stream, TCP_SILENCE_MAX, open};
use crate::retry::RetryBudget;
use crate::snapshot::Member;

/// Settings of a [`Connector`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ConnectSettings {
    /// The timeout of one connection.
    pub timeout: Duration,
    /// How many attempts are made, at most 8.
    pub attempts_max: usize,
    /// How connections are opened.
    pub dialer: Dialer,
    /// See [`HttpSettings::wait_for_restart`].
    pub wait_for_restart: bool,
}

impl Default for ConnectSettings {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(1),
            attempts_max: 3,
            dialer: Dialer::Tcp,
            wait_for_restart: true,
        }
    }
}

impl ConnectSettings {
    /// Sets [`timeout`](field@Self::timeout).
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets [`attempts_max`](field@Self::attempts_max).
    #[must_use]
    pub fn attempts_max(mut self, attempts_max: usize) -> Self {
        self.attempts_max = attempts_max;
        self
    }

    /// Sets [`dialer`](field@Self::dialer).
    #[must_use]
    pub fn dialer(mut self, dialer: Dialer) -> Self {
        self.dialer = dialer;
        self
    }

    /// Sets [`wait_for_restart`](field@Self::wait_for_restart).
    #[must_use]
    pub fn wait_for_restart(mut self, wait_for_restart: bool) -> Self {
        self.wait_for_restart = wait_for_restart;
        self
    }
}

/// Opens connections to one service; clones share the balancer and the retry budget.
///
/// ```no_run
/// use callboard::balance::{PickRequest, Policy};
/// use callboard::call::Connector;
/// use tokio::io::AsyncWriteExt;
///
/// # async fn example(client: &callboard::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let caches = Connector::new(client.balancer("redis", Policy::RING_HASH)?);
/// let mut stream = caches.connect(&PickRequest::key(b"user:7")).await?;
/// println!("connected to {}", stream.endpoint().id());
/// stream.write_all(b"PING\r\n").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Connector {
    destination: Destination,
    settings: HttpSettings,
    removed_grace: Duration,
}

impl Connector {
    /// Builds a connector with default settings and its own retry budget.
    #[must_use]
    pub fn new(balancer: Balancer) -> Self {
        Self::with(balancer, ConnectSettings::default(), Arc::default())
    }

    /// Builds a connector with settings and a retry budget that may be shared.
    #[must_use]
    pub fn with(balancer: Balancer, settings: ConnectSettings, budget: Arc<RetryBudget>) -> Self {
        let mut calls = HttpSettings::without_timeout(settings.attempts_max);
        calls.pool.connect_timeout = settings.timeout;
        calls.pool.dialer = settings.dialer;
        calls.wait_for_restart = settings.wait_for_restart;
        Self::to(
            Destination::dialed_by(&calls.pool.dialer, balancer, budget),
            calls,
        )
    }

    pub(super) fn to(destination: Destination, settings: HttpSettings) -> Self {
        Self {
            destination,
            settings,
            removed_grace: REMOVED_GRACE,
        }
    }

    /// Sets the time for one attempt to connect, in place of that of its settings.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.settings.pool.connect_timeout = timeout;
        self
    }

    /// Sets how long a connection stays usable after its instance was deregistered, went into
    /// maintenance or lost the tag, or a rule or a failover led elsewhere: 30 s by default. With the
    /// default only, it ends sooner when another instance has that tag. With [`Duration::MAX`],
    /// connections never end for these reasons.
    #[must_use]
    pub fn removed_grace(self, removed_grace: Duration) -> Self {
        Self {
            removed_grace,
            ..self
        }
    }

    /// As [`Self::targets`]; none while the rules are unknown.
    #[must_use]
    pub(crate) fn known_targets(&self) -> Option<Vec<TargetView>> {
        self.destination.targets().known()
    }

    /// Returns where connections go: the targets of the registry's rules, or else the service
    /// itself.
    #[must_use]
    pub fn targets(&self) -> Vec<TargetView> {
        self.destination.targets().views()
    }

    /// Returns the balancer.
    #[must_use]
    pub fn balancer(&self) -> &Balancer {
        &self.destination.balancer
    }

    /// Opens a connection to an endpoint. The first connection waits for the registry's first
    /// response: [`crate::ClientBuilder::discover_timeout`].
    ///
    /// # Errors
    /// [`CallError`] when no connection could be opened; nothing was sent then.
    pub async fn connect(
        &self,
        request: &PickRequest<'_>,
    ) -> Result<ServiceStream, Box<CallError>> {
        let (stream, picked) = self
            .connect_with(request, None, |stream, _| std::future::ready(Ok(stream)))
            .await?;

        let end = EndSignal::start(
            self.destination.targets(),
            Arc::clone(picked.member()),
            self.removed_grace,
        );
        let is_in_mesh = picked.endpoint().mesh_service.is_some();
        Ok(ServiceStream {
            plaintext: self.destination.mesh.plaintext().filter(|_| is_in_mesh),
            stream,
            counted: picked.open_connection(),
            picked,
            end,
            written: false,
            recorded: Recorded::Nothing,
        })
    }

    /// Opens a connection for the client at `source`, and runs `handshake` on it, which gets the
    /// deadline of the call. If the handshake fails, another endpoint is tried, so it must send
    /// none of the client's bytes. The caller records the outcome with the guard.
    pub(crate) async fn connect_with<T, F: Future<Output = io::Result<T>>>(
        &self,
        request: &PickRequest<'_>,
        source: Option<IpAddr>,
        handshake: impl Fn(Stream, Option<Deadline>) -> F,
    ) -> Result<(T, PickGuard), Box<CallError>> {
        // The limits come first, because they also bound the wait for the registry.
        let limits = TimeLimits::new(&self.settings, None);
        let rules = self.destination.begin(&limits).await;
        let plan = CallPlan::new(
            &self.destination,
            rules.as_deref(),
            &self.settings,
            limits,
            Subject::Opaque(source),
            *request,
        );

        let mut log = AttemptLog::new(&plan)?.for_connection();
        let first_endpoint = log.first_pick(Refused::Connection).await;
        let ((opened, address), mut attempt) = log
            .connect(first_endpoint, |target, member| {
                self.attempt(&plan, target, member, &handshake)
            })
            .await?;

        attempt.picked.address = address;
        attempt.picked.may_be_stream();
        plan.succeeded();
        Ok((opened, *attempt.picked))
    }

    /// Connects to one endpoint and runs the handshake. For a host name, also returns the guard of
    /// the address. An error has the outcome for the endpoint.
    async fn attempt<T, F: Future<Output = io::Result<T>>>(
        &self,
        plan: &CallPlan<'_>,
        target: CallTarget<'_>,
        member: Arc<Member>,
        handshake: &impl Fn(Stream, Option<Deadline>) -> F,
    ) -> Result<(T, Option<Box<PickGuard>>), (Outcome, Cause)> {
        let endpoint = member.endpoint();
        let mut address = None;
        let dialed = if endpoint.has_host_name() && self.settings.pool.dialer.is_network() {
            let dial = |to: Arc<Member>| self.dial(target, endpoint, to.endpoint().socket());
            Box::pin(
                plan.addresses
                    .connect(target.balancer, &member, &mut address, dial),
            )
            .await
        } else {
            self.dial(target, endpoint, endpoint.socket()).await
        };
        let stream = dialed.map_err(|error| (Outcome::ConnectFailed, error.into()))?;

        match handshake(stream, plan.limits.deadline).await {
            Ok(opened) => Ok((opened, address)),
            Err(error) => {
                if let Some(address) = address {
                    address.finish(Outcome::Failed);
                }
                Err((Outcome::Failed, error.into()))
            }
        }
    }

    async fn dial(
        &self,
        target: CallTarget<'_>,
        endpoint: &Endpoint,
        socket: Option<SocketAddr>,
    ) -> Result<Stream, ConnectError> {
        let configured = &self.settings.pool.dialer;

        // With TLS, the dialer must expect the certificate of the service that gets the call.
        let adapted = match self.destination.mesh.dialer_for(endpoint).await {
            Some((mesh_dialer, service)) => Some(mesh_dialer.for_service(service)),
            None => target
                .other_service
                .map(|service| configured.for_service(service)),
        };
        let dialer = adapted.as_ref().unwrap_or(configured);

        let stream = open(dialer, endpoint.authority(), socket, target.connect_timeout).await?;
        stream.keep_alive(TCP_SILENCE_MAX);
        Ok(stream)
    }
}

/// A connection to an endpoint, which counts as in flight until it is dropped. Its reads and writes
/// fail with `ConnectionReset` when its host is gone or it has lost its tag, and another instance can
/// take its place; also after [`Connector::removed_grace`].
#[derive(Debug)]
pub struct ServiceStream {
    stream: Stream,
    picked: PickGuard,
    counted: OpenConnection,
    end: EndSignal,
    /// Whether the application has written to the stream.
    written: bool,
    recorded: Recorded,
    /// Set while an instance in the mesh may still refuse the stream for being in plaintext: until
    /// the first read.
    plaintext: Option<PlaintextCall>,
}

/// The outcome that was recorded for the endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Recorded {
    Nothing,
    Success,
    Failure,
}

impl ServiceStream {
    /// Returns the endpoint.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        self.picked.endpoint()
    }

    /// Records an outcome, for protocols in which a well-formed response can report a failure.
    pub fn record(&mut self, outcome: Outcome) {
        self.recorded = if outcome == Outcome::Success {
            Recorded::Success
        } else {
            Recorded::Failure
        };
        self.picked.record(outcome);
    }

    /// The first byte from the endpoint is the success of a connection.
    fn record_data(&mut self) {
        if self.recorded == Recorded::Nothing {
            self.record(Outcome::Success);
        }
    }

    /// Records that the endpoint closed the connection, which is a failure if it never sent a byte.
    fn record_end(&mut self) {
        if self.recorded != Recorded::Nothing {
            return;
        }

        self.recorded = Recorded::Failure;
        if self.written {
            self.picked.record_broken();
        } else {
            // Only in some protocols would the endpoint have spoken first.
            self.picked.record_silence();
        }
    }

    /// Fails if an instance in the mesh has refused the stream for being in plaintext. Otherwise the
    /// application would take the refusal for data of its own protocol.
    fn poll_plaintext_admitted(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (Some(call), Stream::Tcp(stream)) = (self.plaintext, &self.stream) else {
            return Poll::Ready(Ok(()));
        };

        let mut first = [0; Rejection::PLAINTEXT_STATUS_LINE.len()];
        let mut first = ReadBuf::new(&mut first);
        let peeked = ready!(stream.poll_peek(cx, &mut first));
        self.plaintext = None;

        let kind = match peeked {
            Ok(_) if refuses_plaintext(first.filled()) => {
                self.recorded = Recorded::Failure;
                self.picked.record_rejection(Rejection::Plaintext);
                io::ErrorKind::ConnectionReset
            }
            Ok(_) => return Poll::Ready(Ok(())),
            Err(error) => error.kind(),
        };
        self.record_error(Err(io::Error::new(kind, NeedsMutualTls(call))))
    }

    /// Passes on the result of a read or write. The first error is a failure of the endpoint, also
    /// after a success.
    fn record_error<T>(&mut self, result: io::Result<T>) -> Poll<io::Result<T>> {
        if let Err(error) = &result
            && self.recorded != Recorded::Failure
        {
            self.recorded = Recorded::Failure;
            match Rejection::of(error) {
                Some(rejection) => self.picked.record_rejection(rejection),
                None => self.picked.record_broken(),
            }
        }
        Poll::Ready(result)
    }
}

impl Drop for ServiceStream {
    fn drop(&mut self) {
        // Neither an unused connection nor a protocol without responses leaves a call unanswered.
        if !self.written || !self.picked.stats().service_has_answered() {
            self.picked.expect_no_response();
        }
    }
}

impl AsyncRead for ServiceStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.end.check(Half::Read, cx)?;
        ready!(this.poll_plaintext_admitted(cx))?;

        let filled_before = buf.filled().len();
        let has_room = buf.remaining() > 0;
        let read = ready!(Pin::new(&mut this.stream).poll_read(cx, buf));

        // A read without bytes is the end of the stream, unless the buffer was full.
        if buf.filled().len() > filled_before {
            this.counted.received(buf.filled().len() - filled_before);
            this.end.heard();
            this.record_data();
        } else if read.is_ok() && has_room {
            this.record_end();
        }
        this.record_error(read)
    }
}

/// Returns whether the first bytes of an instance in the mesh refuse a stream in plaintext. Envoy sends
/// any fatal alert of TLS (RFC 8446 section 5.1).
fn refuses_plaintext(first: &[u8]) -> bool {
    // The type of the record, its version, its length of two bytes, and the level.
    matches!(first, [21, 3, _, 0, 2, 2, ..]) || first == Rejection::PLAINTEXT_STATUS_LINE.as_bytes()
}

impl AsyncWrite for ServiceStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.end.check(Half::Write, cx)?;
        this.written = true;
        let written = ready!(Pin::new(&mut this.stream).poll_write(cx, bytes));
        this.record_error(written.inspect(|bytes| this.counted.sent(*bytes)))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.end.check(Half::Write, cx)?;
        this.written = true;
        let written = ready!(Pin::new(&mut this.stream).poll_write_vectored(cx, slices));
        this.record_error(written.inspect(|bytes| this.counted.sent(*bytes)))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.end.check(Half::Write, cx)?;
        let flushed = ready!(Pin::new(&mut this.stream).poll_flush(cx));
        this.record_error(flushed)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // An error while closing says nothing about the endpoint.
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}
