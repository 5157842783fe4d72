//! The task that probes one check, and passes its results to the watcher.

use callboard::internal::check::{CheckResult, Runner};
use callboard::server::check::Context;
use callboard_proto::condition::Cause;
use callboard_proto::text::Text;
use callboard_proto::{CheckDefinition, CheckStatus};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::finding::Finding;
use super::key::Key;
use super::script_run::Script;

/// The maximum number of results that wait to be written. A result beyond this is dropped; the next
/// run of the check repeats it.
pub(super) const VERDICTS_MAX: usize = 4096;

/// All that the task starts from, also after a panic.
#[derive(Clone)]
pub(super) struct ProbeTask {
    pub(super) key: Key,
    pub(super) definition: CheckDefinition,
    pub(super) script: Option<Script>,
    pub(super) context: Context,
    pub(super) status: CheckStatus,
    pub(super) output: Text,
    pub(super) cause: Cause,
    /// The port of the check's instance.
    pub(super) port: Option<u16>,
    pub(super) results: mpsc::Sender<(Key, Finding)>,
    pub(super) end: CancellationToken,
}

impl ProbeTask {
    /// Probes until `end` is cancelled.
    pub(super) async fn run(self) {
        let runner = match self.script {
            Some(script) => {
                let run = move || script.clone().run();
                Ok(Runner::of_function(self.definition, run, self.status))
            }
            None => Runner::new(self.definition, self.context, self.status),
        };
        let mut runner = match runner {
            Ok(runner) => runner.with_output(self.output).with_cause(self.cause),
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                return warn!(error, "could not start a check");
            }
        };
        if let Some(port) = self.port {
            runner = runner.with_port(port);
        }

        let sink = |result| pass_on(&self.results, &self.key, result);
        runner.run(sink, self.end).await;
    }
}

fn pass_on(results: &mpsc::Sender<(Key, Finding)>, key: &Key, result: CheckResult) {
    let finding = Finding::of_probe(result.status, result.output, result.cause);
    if results.try_send((key.clone(), finding)).is_err() {
        warn!(
            node = %key.0,
            check = %key.1,
            bound = VERDICTS_MAX,
            "too many check results are waiting; result dropped until the next run"
        );
    }
}
