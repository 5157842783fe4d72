//! Runs one check periodically and reports its status.
//!
//! There is one task per check. `schedule` decides when it runs and what several results in a row
//! mean, `limits` applies first, so that a metric beyond its limit counts like any other bad
//! result. Runs of one check never overlap: the interval starts at the end of a run. Used by
//! control nodes, sidecars and applications, which receive the results in a sink.

use std::pin::Pin;
use std::time::{Duration, Instant};

use callboard_proto::CheckStatus;
use callboard_proto::condition::Cause;
use callboard_proto::definition::{CheckDefinition, Figures, Probe};
use callboard_proto::text::Text;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::limits::Quality;
use super::probe::{Context, Report, probe};
use super::process_usage::{ProcessMonitor, Usage};
use super::schedule::{Debounce, Step, first_delay, pause};
use crate::system::process::ProcessError;

/// The change since the previous result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum News {
    /// The status, and perhaps the output.
    Status,
    /// Only the output, which is not urgent.
    Output,
    /// Nothing.
    Nothing,
}

/// The state of a check after one more run, with thresholds and limits applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckResult {
    /// The status of the check.
    pub status: CheckStatus,
    /// The output of the run that led to this status.
    pub output: Text,
    /// Why that run has failed.
    pub cause: Cause,
    /// The change since the previous result.
    pub news: News,
    /// The time until the response of this run; none without a response.
    pub latency: Option<Duration>,
}

/// The error for a check of a kind that is not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a {0} check is not run")]
pub struct NotRun(pub &'static str);

/// Runs a check once, within its timeout.
type Run = dyn Fn() -> Pin<Box<dyn Future<Output = Report> + Send>> + Send + Sync;

enum Work {
    Probe(Context),
    Function(Box<Run>),
}

/// A check that is ready to run.
pub struct Runner {
    definition: CheckDefinition,
    work: Work,
    status: CheckStatus,
    output: Text,
    cause: Cause,
    debounce: Debounce,
    quality: Quality,
    monitor: Option<ProcessMonitor>,
    reported_metrics: Option<watch::Receiver<Figures>>,
}

impl Runner {
    /// Builds a runner from a check's definition and its current status.
    ///
    /// # Errors
    /// For script, TTL and alias checks, which have no probe.
    pub fn new(
        definition: CheckDefinition,
        context: Context,
        status: CheckStatus,
    ) -> Result<Runner, NotRun> {
        let check_type = definition.probe.check_type();
        if !check_type.is_periodic() || matches!(definition.probe, Probe::Script { .. }) {
            return Err(NotRun(check_type.name()));
        }
        Ok(Runner::of(definition, Work::Probe(context), status))
    }

    /// Builds a runner that calls `run` in place of a probe, as a control node does for a script.
    /// `run` applies the timeout and the output limit itself.
    pub fn of_function<R>(
        definition: CheckDefinition,
        run: impl Fn() -> R + Send + Sync + 'static,
        status: CheckStatus,
    ) -> Runner
    where
        R: Future<Output = Report> + Send + 'static,
    {
        let work = Work::Function(Box::new(move || Box::pin(run())));
        Runner::of(definition, work, status)
    }

    fn of(definition: CheckDefinition, work: Work, status: CheckStatus) -> Runner {
        let debounce = Debounce::new(definition.thresholds);
        let quality = Quality::new(definition.limits.clone());
        let limits = quality.limits();
        let monitor = (limits.memory.is_some() || limits.cpu.is_some())
            .then(|| ProcessMonitor::new(limits.pid, None));

        Runner {
            definition,
            work,
            status,
            output: Text::from(""),
            cause: Cause::Other,
            debounce,
            quality,
            monitor,
            reported_metrics: None,
        }
    }

    /// Sets the port of the instance, if it runs on this machine. When memory or CPU are limited
    /// and the definition names no process, the process that listens on this port is measured.
    #[must_use]
    pub fn with_port(mut self, port: u16) -> Runner {
        let pid = self.definition.limits.pid;
        self.monitor = self.monitor.map(|_| ProcessMonitor::new(pid, Some(port)));
        self
    }

    /// Sets the metrics that the application reports. The latest ones apply at each run, and take
    /// precedence over metrics read from the process.
    #[must_use]
    pub fn with_figures(mut self, figures: watch::Receiver<Figures>) -> Runner {
        self.reported_metrics = Some(figures);
        self
    }

    /// Sets the cause that belongs to the output of [`Self::with_output`].
    #[must_use]
    pub fn with_cause(mut self, cause: Cause) -> Runner {
        self.cause = cause;
        self
    }

    /// Sets the output that is already known, so that it is not reported as new.
    #[must_use]
    pub fn with_output(mut self, output: Text) -> Runner {
        self.output = output;
        self
    }

    /// Runs the check until `end`, and passes a result to `sink` after each run, even if nothing
    /// changed, because it can serve as a heartbeat. `sink` must not block. A run in progress
    /// at `end` is cancelled.
    pub async fn run(mut self, mut sink: impl FnMut(CheckResult), end: CancellationToken) {
        let mut wait = first_delay(self.definition.interval, fastrand::f64());
        loop {
            let step = async {
                tokio::time::sleep(wait).await;
                self.once().await
            };
            let result = tokio::select! {
                biased;
                () = end.cancelled() => return,
                result = step => result,
            };
            sink(result);
            wait = pause(self.definition.interval);
        }
    }

    /// Runs the check once, and applies the limits and then the thresholds to its result.
    async fn once(&mut self) -> CheckResult {
        let report = match &self.work {
            Work::Probe(context) => probe(&self.definition, context).await,
            Work::Function(run) => run().await,
        };
        let Report {
            status,
            output,
            cause,
            latency,
        } = report;

        if let Some(latency) = latency {
            self.quality.observe(latency.as_secs_f64());
        }
        let (figures, process_error) = self.collect_metrics().await;
        let (status, mut output) = self.quality.judge(&figures, status, output);

        // Unknown metrics exceed no limit, so only the output shows that a limit has no effect.
        if let Some(error) = process_error {
            let separator = if output.is_empty() { "" } else { "\n" };
            output = format!("{output}{separator}memory and CPU are unknown: {error}");
        }

        let news = self.apply(status, output, cause);
        CheckResult {
            news,
            status: self.status,
            output: self.output.clone(),
            cause: self.cause,
            latency,
        }
    }

    /// Applies one result and returns what it changed.
    fn apply(&mut self, result: CheckStatus, output: String, cause: Cause) -> News {
        let Step::Publish(status) = self.debounce.step(result) else {
            return News::Nothing;
        };

        self.cause = cause;
        let news = if status != self.status {
            News::Status
        } else if *output != *self.output {
            News::Output
        } else {
            return News::Nothing;
        };
        self.status = status;
        self.output = output.into();
        news
    }

    /// Collects the metrics of the instance, which are compared with the limits of the check.
    /// Values that the application reports take precedence; missing memory and CPU usage are read
    /// from its process. Also returns the error if that read fails.
    async fn collect_metrics(&mut self) -> (Figures, Option<ProcessError>) {
        let mut figures = self
            .reported_metrics
            .as_ref()
            .map(|figures| *figures.borrow())
            .unwrap_or_default();

        // The process is read only for a limit whose metric the application does not report.
        let limits = self.quality.limits();
        let lacks_memory = limits.memory.is_some() && figures.memory.is_none();
        let lacks_cpu = limits.cpu.is_some() && figures.cpu.is_none();
        if !lacks_memory && !lacks_cpu {
            return (figures, None);
        }
        let Some(mut monitor) = self.monitor.take() else {
            return (figures, None);
        };

        // Finding the process that listens on the instance's port reads many files of /proc, so
        // this runs on a blocking thread. The monitor moves there, and is put back afterwards.
        let read = tokio::task::spawn_blocking(move || {
            let usage = monitor.read(Instant::now());
            (monitor, usage)
        });
        // Fails only when the runtime shuts down.
        let Ok((monitor, usage)) = read.await else {
            return (figures, None);
        };
        self.monitor = Some(monitor);

        match usage {
            Ok(Usage { memory, cpu }) => {
                figures.memory = figures.memory.or(Some(memory));
                figures.cpu = figures.cpu.or(cpu);
                (figures, None)
            }
            Err(error) => (figures, Some(error)),
        }
    }
}

#[cfg(test)]
#[path = "runner_tests.rs"]
mod tests;
