//! The liveness probe of an application that listens on loopback, where a kubelet cannot reach it.
//!
//! It runs for each request to `/live?application`, and asks only the application: neither the
//! registry nor an upstream can get it restarted.

use std::sync::Arc;
use std::time::Duration;

use callboard_proto::CheckStatus;

use super::probe::{ApplicationAddress, ApplicationProbe, reason};
use crate::config::Config;

/// Long, so that the `timeoutSeconds` of the kubelet's probe decides.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The probe; none for an application without a port.
#[derive(Clone)]
pub(crate) struct Liveness(Option<Arc<ApplicationProbe>>);

impl Liveness {
    /// `chosen_port` is the port that the sidecar has chosen for the application, if any.
    pub(crate) fn new(config: &Config, chosen_port: Option<u16>) -> Liveness {
        let Some(service) = &config.service else {
            return Liveness(None);
        };
        let port = chosen_port.unwrap_or(service.port);
        let application = Arc::new(ApplicationAddress::new(config, port));
        let target = service.live_http.as_ref().or(service.check_http.as_ref());
        let probe = ApplicationProbe::new(application, target.cloned(), TIMEOUT);
        Liveness(Some(Arc::new(probe)))
    }

    /// Probes the application, and returns why it does not count as alive. The reason has nothing
    /// of the response's body, because the admin port has no authentication.
    pub(crate) async fn failure(&self) -> Option<String> {
        let Some(probe) = self.0.as_deref() else {
            return Some("the application has no port that could be probed".to_owned());
        };

        let report = probe.run().await;
        (report.status == CheckStatus::Critical).then(|| reason(&report.output).to_owned())
    }
}
