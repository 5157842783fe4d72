//! The checks that decide tags, such as `primary`, and leave the status alone.
//!
//! An instance has such a tag only while the last run has confirmed it. A failure, a timeout and a
//! missing result all take it away: no primary is safer than two.

use std::sync::Arc;
use std::time::Duration;

use callboard::Service;
use callboard::internal::InProcessCheckExt as _;
use callboard::internal::registration::Finding;
use callboard::registration::InProcessCheck;
use callboard_proto::CheckStatus;
use futures_util::future::join_all;
use parking_lot::Mutex;

use super::checks::SPARE_TIME;
use super::probe::{ApplicationAddress, ApplicationProbe, reason};
use crate::config::ServiceConfig;

/// How long the first runs may delay the registration, whose TTL is running in a hot restart.
const FIRST_RUN_MAX: Duration = Duration::from_secs(1);

/// Adds the tag checks of the settings to `service`, and the tags that they confirm now. So the
/// registration neither keeps a tag of an earlier process, nor drops a true one for a moment.
pub(super) async fn add_to(
    mut service: Service,
    config: &ServiceConfig,
    application: &Arc<ApplicationAddress>,
) -> Service {
    let checks: Vec<TagCheck> = config
        .tag_checks
        .iter()
        .map(|(tag, target)| TagCheck::new(tag, target, application, config.check_timeout))
        .collect();

    let first_runs = checks
        .iter()
        .map(|check| tokio::time::timeout(FIRST_RUN_MAX, check.run()));
    let findings = join_all(first_runs).await;

    for (check, finding) in checks.into_iter().zip(findings) {
        if finding.is_ok_and(|finding| finding.status == CheckStatus::Passing) {
            service = service.tags([&check.tag]);
        }
        service = service.probe(check.schedule(config));
    }
    service
}

struct TagCheck {
    tag: String,
    probe: ApplicationProbe,
    /// Whether the log has last called the tag confirmed.
    logged: Mutex<Option<bool>>,
}

impl TagCheck {
    fn new(
        tag: &str,
        target: &str,
        application: &Arc<ApplicationAddress>,
        timeout: Duration,
    ) -> TagCheck {
        let target = Some(target.to_owned());
        let probe = ApplicationProbe::new(Arc::clone(application), target, timeout);
        TagCheck {
            tag: tag.to_owned(),
            // A standby may redirect to the primary, whose response is not its own.
            probe: probe.without_redirects(),
            logged: Mutex::default(),
        }
    }

    fn schedule(self, config: &ServiceConfig) -> InProcessCheck {
        let tag = self.tag.clone();
        let check = Arc::new(self);
        InProcessCheck::with_cause(format!("tag {tag}"), config.check_interval, move || {
            let check = Arc::clone(&check);
            async move { check.run().await }
        })
        .timeout(config.check_timeout + SPARE_TIME)
        .deciding_tag(&tag)
    }

    /// Probes once, and logs a change.
    async fn run(&self) -> Finding {
        let finding = self.probe.run().await;

        let is_confirmed = finding.status == CheckStatus::Passing;
        if self.logged.lock().replace(is_confirmed) != Some(is_confirmed) {
            let tag = &self.tag;
            if is_confirmed {
                tracing::info!(tag, "the instance has the tag");
            } else {
                let reason = reason(&finding.output);
                tracing::info!(tag, reason, "the instance does not have the tag");
            }
        }
        finding
    }
}
