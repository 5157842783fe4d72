//! The health checks of the local application. They run in this process, their results travel with
//! its heartbeats, and each change is logged.

use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard::internal::InProcessCheckExt as _;
use callboard::internal::registration::Finding;
use callboard::registration::InProcessCheck;
use callboard_proto::condition::{Cause, Condition};
use callboard_proto::{CheckStatus, conceal};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::probe::{ApplicationAddress, ApplicationProbe, reason};
use super::reach::Reach;
use crate::config::ServiceConfig;

/// The time that a run gets beyond the timeout of its probe. Each step enforces its own limit, so
/// this only covers one that never returns.
pub(super) const SPARE_TIME: Duration = Duration::from_secs(10);
/// How long an application may take to listen before the log warns.
const START_PATIENCE: Duration = Duration::from_secs(10);

/// Builds the checks of the settings, which probe `application`. They have `initial_status` until
/// their first run. Once `leaving` is cancelled, the end of the application is no news for the log.
pub(super) fn all(
    config: &ServiceConfig,
    application: &Arc<ApplicationAddress>,
    reach: &Arc<Reach>,
    initial_status: CheckStatus,
    leaving: &CancellationToken,
) -> Vec<InProcessCheck> {
    let mut probes = Vec::new();
    if let Some(target) = &config.check_http {
        probes.push((
            format!("http {}", conceal::url(target)),
            Some(target.clone()),
        ));
    }
    if config.check_tcp {
        probes.push((format!("tcp {}", application.current()), None));
    }
    // The first check looks for the application at its registered address, which a URL cannot.
    if config.health_path().is_none() {
        probes.reverse();
    }

    // With its check turned off, an instance passes while its sidecar lives and it is in reach.
    if probes.is_empty() {
        let check = Check::new("address".to_owned(), None, Some(Arc::clone(reach)));
        let status = if reach.awaits_address() {
            initial_status
        } else {
            CheckStatus::Passing
        };
        return vec![check.schedule(config, leaving.clone()).initially(status)];
    }

    // One verdict on the address is enough, so only the first check gives it.
    let mut reach = Some(Arc::clone(reach));
    let checks = probes.into_iter().map(|(name, target)| {
        let probe = ApplicationProbe::new(Arc::clone(application), target, config.check_timeout);
        let check = Check::new(name, Some(probe), reach.take());
        check
            .schedule(config, leaving.clone())
            .initially(initial_status)
    });
    checks.collect()
}

/// One check, with what the log has said about it.
struct Check {
    name: String,
    probe: Option<ApplicationProbe>,
    reach: Option<Arc<Reach>>,
    logged: Mutex<Logged>,
}

#[derive(PartialEq, Eq)]
enum Logged {
    Nothing,
    /// The application has not listened yet, since this time.
    Starting(Instant),
    Passing,
    /// With the reason.
    Failing(String),
}

impl Check {
    fn new(name: String, probe: Option<ApplicationProbe>, reach: Option<Arc<Reach>>) -> Check {
        // A check that the user did not ask for is mentioned only when it fails.
        let logged = match probe {
            Some(_) => Logged::Nothing,
            None => Logged::Passing,
        };
        Check {
            name,
            probe,
            reach,
            logged: Mutex::new(logged),
        }
    }

    fn schedule(self, config: &ServiceConfig, leaving: CancellationToken) -> InProcessCheck {
        let name = self.name.clone();
        let check = Arc::new(self);
        InProcessCheck::with_cause(name, config.check_interval, move || {
            let check = Arc::clone(&check);
            let leaving = leaving.clone();
            async move {
                let finding = check.run().await;
                // The registration logs it while the registry is away.
                let is_early = finding.condition.cause == Cause::ListensElsewhere
                    && check
                        .reach
                        .as_deref()
                        .is_some_and(Reach::awaits_registration);
                if !leaving.is_cancelled() && !is_early {
                    check.log_change(&finding);
                }
                finding
            }
        })
        .timeout(config.check_timeout + SPARE_TIME)
    }

    async fn run(&self) -> Finding {
        let finding = match &self.probe {
            Some(probe) => self.run_probe(probe).await,
            None => Finding::of_output(CheckStatus::Passing, String::new()),
        };
        let Some(reach) = &self.reach else {
            return finding;
        };

        if finding.status == CheckStatus::Critical {
            // The application may come back on another address.
            reach.doubt();
        } else if let Err(unreachable) = reach.verify().await {
            return Finding::critical(Cause::ListensElsewhere, unreachable.to_string());
        } else if finding.status == CheckStatus::Passing
            && let Some(address) = reach.open_port().await
        {
            return Finding {
                output: format!("{address} accepts callers without a certificate"),
                condition: Condition::caused_by(Cause::OpenPort),
                ..finding
            };
        }
        finding
    }

    /// An application that does not listen on loopback may do so on its registered address alone.
    async fn run_probe(&self, probe: &ApplicationProbe) -> Finding {
        let finding = probe.run().await;
        if finding.condition.cause == Cause::NotListening
            && probe.lacks_registered_address()
            && let Some(reach) = &self.reach
            && let Some(address) = reach.application_address().await
        {
            probe.add_registered_address(address);
            return probe.run().await;
        }
        finding
    }

    /// Logs the result of a run, unless the log has said the same last.
    fn log_change(&self, finding: &Finding) {
        let status = finding.status;
        let cause = finding.condition.cause;
        // The body of a response may differ in every run, and would fill the log.
        let reason = reason(&finding.output);
        let check = &self.name;
        let mut logged = self.logged.lock();

        // Every application needs a moment to start, so that is no failure at first.
        let is_refused = cause == Cause::NotListening;
        match *logged {
            Logged::Nothing if is_refused => {
                tracing::info!(check, reason, "waiting for the application to listen");
                *logged = Logged::Starting(Instant::now());
                return;
            }
            Logged::Starting(since) if is_refused && since.elapsed() < START_PATIENCE => return,
            _ => {}
        }

        let latest = match status {
            CheckStatus::Passing => Logged::Passing,
            CheckStatus::Warning | CheckStatus::Critical => Logged::Failing(reason.to_owned()),
        };
        if *logged == latest {
            return;
        }
        match status {
            CheckStatus::Passing => tracing::info!(check, "check passes"),
            CheckStatus::Critical if is_refused && matches!(*logged, Logged::Starting(_)) => {
                tracing::warn!(
                    check,
                    reason,
                    hint = "with --port auto, it must use the variable PORT, or {port} in its \
                         command; a port of UDP needs --check-tcp=false",
                    "the application does not listen on its port; the instance gets no calls"
                );
            }
            CheckStatus::Critical if *logged == Logged::Passing && cause == Cause::TimedOut => {
                tracing::warn!(
                    check,
                    reason,
                    "check timed out; the instance gets calls only if no other is healthy"
                );
            }
            CheckStatus::Critical => {
                tracing::warn!(check, reason, "check fails; the instance gets no calls");
            }
            CheckStatus::Warning => tracing::warn!(check, reason, "check warns"),
        }
        *logged = latest;
    }
}
