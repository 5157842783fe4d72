//! One run of a check: from a definition to a report.
//!
//! Selects the probe of the definition, and applies its timeout and output limit. The runner
//! decides what the result means for the status over time.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::CheckStatus;
use callboard_proto::condition::Cause;
use callboard_proto::definition::{CheckDefinition, Probe};
use callboard_proto::duration::GoDuration;
use tokio::time::{Instant, timeout_at};

use super::agent_tls::{AgentTls, Source};
use super::dial::Network;
use super::error::ProbeError;
use super::output::clip;
use super::response::ProbeResponse;
use super::tls::TlsClients;
use super::{grpc, h2ping, http, tcp, udp};

/// The default timeout of one run.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The default timeout of a script.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);

/// One run of a check of any type.
type Running<'a> = Pin<Box<dyn Future<Output = Result<ProbeResponse, ProbeError>> + Send + 'a>>;

/// The state that all checks of a process share. Build it once and clone it.
#[derive(Debug, Clone, Default)]
pub struct Context {
    network: Network,
}

impl Context {
    /// Trusts the platform's root certificates.
    #[must_use]
    pub fn new() -> Context {
        Context::default()
    }

    /// Also trusts these certificates (DER).
    #[must_use]
    pub fn trusting(roots: impl IntoIterator<Item = Vec<u8>>) -> Context {
        let network = Network {
            tls: Arc::new(TlsClients::trusting(roots)),
            ..Network::default()
        };
        Context { network }
    }

    /// Also trusts the CAs of a control node, and presents its certificate.
    #[must_use]
    pub(crate) fn with_agent_tls(source: Source) -> Context {
        let network = Network {
            agent_tls: Some(Arc::new(AgentTls::new(source))),
            ..Network::default()
        };
        Context { network }
    }

    /// Connects HTTP, TCP, gRPC and HTTP/2 checks without TLS to a Unix socket, whatever address
    /// they name.
    #[cfg(unix)]
    #[must_use]
    pub fn unix_socket(mut self, path: &std::path::Path) -> Context {
        self.network.socket = Some(path.into());
        self
    }
}

/// The result of one run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The status, by this run alone.
    pub status: CheckStatus,
    /// The output.
    pub output: String,
    /// Why the run has failed.
    pub cause: Cause,
    /// The time until the response; none without a response.
    pub latency: Option<Duration>,
}

/// Returns the timeout of one run of a check.
#[must_use]
pub fn timeout(definition: &CheckDefinition) -> Duration {
    match definition.probe {
        _ if !definition.timeout.is_zero() => definition.timeout,
        Probe::Script { .. } => SCRIPT_TIMEOUT,
        _ => TIMEOUT,
    }
}

/// Runs a check over the network once, within its timeout. Dropping the future cancels the run.
///
/// Script, TTL and alias checks are not run; their report is critical and says so.
pub async fn probe(definition: &CheckDefinition, context: &Context) -> Report {
    let started = Instant::now();
    let result = start(definition, context, started).await;
    report(result, started, definition.output_max)
}

/// The future is boxed, so that the tasks of idle checks stay small and the probes are compiled
/// only in this crate.
fn start<'a>(
    definition: &'a CheckDefinition,
    context: &'a Context,
    started: Instant,
) -> Running<'a> {
    let limit = timeout(definition);
    let max = definition.output_max;
    Box::pin(run(&definition.probe, context, max, started + limit, limit))
}

/// Converts the result of a run. An error is critical, and its text is cut at `max` bytes.
fn report(result: Result<ProbeResponse, ProbeError>, started: Instant, max: usize) -> Report {
    match result {
        Ok(response) => Report {
            status: response.status,
            output: response.output,
            cause: Cause::Other,
            latency: response.received.then(|| started.elapsed()),
        },
        Err(error) => Report {
            status: CheckStatus::Critical,
            output: clip(error.text, max),
            cause: error.cause,
            latency: None,
        },
    }
}

/// Runs a health check over the network once, and fails it if it has no result at `deadline`.
///
/// `limit` is the check's configured timeout, and is used only in the error text. `output_max`
/// limits how many bytes of an HTTP response body are kept.
async fn run(
    probe: &Probe,
    context: &Context,
    output_max: usize,
    deadline: Instant,
    limit: Duration,
) -> Result<ProbeResponse, ProbeError> {
    let network = &context.network;
    let timeout_error = |action: String| timed_out(limit).during(action);

    match probe {
        Probe::Http(request) => {
            let running = http::run(network, request, output_max, deadline);
            timeout_at(deadline, running).await.map_err(|_elapsed| {
                timeout_error(format!("HTTP {} {}", request.method, request.url))
            })?
        }
        Probe::Tcp { address, tls } => {
            let protocol = if tls.is_some() { "TCP+TLS" } else { "TCP" };
            let running = tcp::run(network, address, tls.as_ref(), deadline);
            timeout_at(deadline, running)
                .await
                .map_err(|_elapsed| timeout_error(format!("{protocol} connect {address}")))?
        }
        // A UDP server need not reply, so this probe passes if no error arrives before the
        // deadline. A timeout around it would turn that success into a failure.
        Probe::Udp { address } => udp::run(address, deadline).await,
        Probe::Grpc {
            address,
            service,
            tls,
        } => {
            let running = grpc::run(network, address, service, tls.as_ref(), deadline);
            timeout_at(deadline, running).await.map_err(|_elapsed| {
                timeout_error(format!("gRPC check {}", grpc::target(address, service)))
            })?
        }
        Probe::H2Ping { address, tls } => {
            let running = h2ping::run(network, address, tls.as_ref(), deadline);
            timeout_at(deadline, running)
                .await
                .map_err(|_elapsed| timed_out(limit).during(h2ping::FAILED))?
        }
        // Only control nodes start programs. TTL and alias checks have nothing to run: their status
        // is set from outside.
        Probe::Script { .. } | Probe::Ttl { .. } | Probe::Alias { .. } => Err(ProbeError::new(
            format!("a {} check cannot be run", probe.check_type().name()),
        )),
    }
}

fn timed_out(limit: Duration) -> ProbeError {
    ProbeError::timed_out(format!("timed out after {}", GoDuration::from(limit)))
}
