//! Health checks that this process runs; their results are sent with the heartbeats.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "check")]
use callboard_proto::CheckDefinition;
use callboard_proto::CheckStatus;
#[cfg(feature = "check")]
use callboard_proto::api::check::CheckRequest;
use callboard_proto::condition::Cause;
use tokio::task::JoinSet;
#[cfg(feature = "check")]
use tokio_util::sync::CancellationToken;

use super::finding::Finding;
#[cfg(feature = "check")]
use crate::check::{CheckResult, Context, Runner};
#[cfg(feature = "check")]
use crate::error::Error;
use crate::net::cause_of_connect_error;

/// Runs a check once.
type Run = dyn Fn() -> Pin<Box<dyn Future<Output = Finding> + Send>> + Send + Sync;

/// The default timeout of one run.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum length of the output that is sent, in bytes.
const OUTPUT_MAX: usize = 4096;

/// A health check that runs in this process.
#[derive(Clone)]
#[must_use]
pub struct InProcessCheck {
    name: String,
    interval: Duration,
    timeout: Duration,
    initial_status: CheckStatus,
    /// The tag that its results decide, instead of the status of the instance.
    pub(super) tag: Option<String>,
    kind: Kind,
}

#[derive(Clone)]
enum Kind {
    Function(Arc<Run>),
    #[cfg(feature = "check")]
    Defined(Box<CheckDefinition>, Context),
}

impl fmt::Debug for InProcessCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InProcessCheck")
            .field("name", &self.name)
            .field("interval", &self.interval)
            .finish_non_exhaustive()
    }
}

impl InProcessCheck {
    /// Builds a check of an async function: `Ok` is passing, `Err` is critical with the error's
    /// text as output.
    pub fn new<R, E>(
        name: impl Into<String>,
        interval: Duration,
        run: impl Fn() -> R + Send + Sync + 'static,
    ) -> Self
    where
        R: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display,
    {
        Self::graded(name, interval, move || {
            let run = run();
            async move {
                match run.await {
                    Ok(()) => (CheckStatus::Passing, String::new()),
                    Err(error) => (CheckStatus::Critical, error.to_string()),
                }
            }
        })
    }

    /// Builds a check of an async function that returns status and output.
    pub fn graded<R>(
        name: impl Into<String>,
        interval: Duration,
        run: impl Fn() -> R + Send + Sync + 'static,
    ) -> Self
    where
        R: Future<Output = (CheckStatus, String)> + Send + 'static,
    {
        Self::with_cause(name, interval, move || {
            let run = run();
            async move {
                let (status, output) = run.await;
                Finding::of_output(status, output)
            }
        })
    }

    /// Builds a check of an async function that knows the cause of its failure.
    pub(crate) fn with_cause<R>(
        name: impl Into<String>,
        interval: Duration,
        run: impl Fn() -> R + Send + Sync + 'static,
    ) -> Self
    where
        R: Future<Output = Finding> + Send + 'static,
    {
        Self {
            name: name.into(),
            interval: interval.max(Duration::from_millis(10)),
            timeout: TIMEOUT,
            initial_status: CheckStatus::Critical,
            tag: None,
            kind: Kind::Function(Arc::new(move || Box::pin(run()))),
        }
    }

    /// Builds a check that passes while a TCP connection to `host:port` can be opened.
    pub fn tcp(address: impl Into<String>, interval: Duration) -> Self {
        let address: Arc<str> = address.into().into();
        Self::with_cause(format!("tcp {address}"), interval, move || {
            let address = Arc::clone(&address);
            async move {
                match crate::net::knock_by_name(&address).await {
                    Ok(()) => Finding::of_output(CheckStatus::Passing, String::new()),
                    Err(error) => {
                        Finding::critical(cause_of_connect_error(&error), error.to_string())
                    }
                }
            }
        })
    }

    /// Builds a check from a definition as the registry uses them (HTTP, TCP, gRPC and so on,
    /// with thresholds and limits), run by this process. All checks share one `context`.
    ///
    /// # Errors
    /// [`Error::Config`] when the definition is invalid, or is a script, a TTL or an alias.
    #[cfg(feature = "check")]
    pub fn defined(
        name: impl Into<String>,
        check: &CheckRequest,
        context: Context,
    ) -> Result<Self, Error> {
        let definition = check.definition().map_err(invalid_check)?;
        // Validates the definition before the task starts.
        Runner::new(definition.clone(), context.clone(), CheckStatus::Critical)
            .map_err(invalid_check)?;

        Ok(Self {
            name: name.into(),
            interval: definition.interval,
            timeout: crate::check::timeout(&definition),
            initial_status: CheckStatus::Critical,
            tag: None,
            kind: Kind::Defined(Box::new(definition), context),
        })
    }

    /// Sets the timeout of one run of a function, 10 s by default. A run that takes longer is
    /// critical.
    pub fn timeout(mut self, time: Duration) -> Self {
        self.timeout = time;
        self
    }

    /// Sets the status before the first run, critical by default: for a process that replaces
    /// another one, whose check passed.
    pub fn initially(mut self, status: CheckStatus) -> Self {
        self.initial_status = status;
        self
    }

    /// Makes the check decide a tag instead of the status: the instance has it while the check
    /// passes. Until the first result, the tags of the service hold.
    pub(crate) fn deciding_tag(mut self, tag: &str) -> Self {
        self.tag = Some(tag.to_owned());
        self
    }

    pub(super) fn initial_status(&self) -> CheckStatus {
        self.initial_status
    }

    /// Returns the name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Runs the check periodically and passes each result to `report`, until the future is dropped.
    pub(super) async fn run(self, report: impl Fn(Finding)) {
        match self.kind {
            Kind::Function(run) => repeat(&run, self.interval, self.timeout, report).await,
            #[cfg(feature = "check")]
            Kind::Defined(definition, context) => {
                // `defined` has validated the definition.
                let Ok(runner) = Runner::new(*definition, context, self.initial_status) else {
                    return;
                };
                let sink = |result: CheckResult| {
                    report(Finding::of_probe(
                        result.status,
                        result.output.to_string(),
                        result.cause,
                    ));
                };
                runner.run(sink, CancellationToken::new()).await;
            }
        }
    }
}

#[cfg(feature = "check")]
fn invalid_check(reason: impl fmt::Display) -> Error {
    Error::Config {
        setting: "check",
        reason: reason.to_string(),
    }
}

/// Runs a function again and again, with a pause of `interval` after each result.
async fn repeat(run: &Arc<Run>, interval: Duration, timeout: Duration, report: impl Fn(Finding)) {
    loop {
        let run = Arc::clone(run);
        // A separate task converts a panic into a result. It ends with the set.
        let mut task = JoinSet::new();
        task.spawn(async move { run().await });
        let mut finding = match tokio::time::timeout(timeout, task.join_next()).await {
            Ok(Some(Ok(result))) => result,
            Ok(Some(Err(_)) | None) => {
                Finding::critical(Cause::Other, "the check panicked".to_owned())
            }
            Err(_elapsed) => {
                Finding::critical(Cause::TimedOut, format!("no result within {timeout:?}"))
            }
        };

        let output = &mut finding.output;
        output.truncate(output.floor_char_boundary(OUTPUT_MAX));
        report(finding);
        tokio::time::sleep(interval).await;
    }
}
