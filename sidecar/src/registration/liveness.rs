//! The liveness probe of an application that listens on loopback, where a kubelet cannot reach it.
//!
//! It runs for each request to `/live?application`, and asks only the application: neither the
//! registry nor an upstream can get it restarted.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use callboard::check::{Context, probe};
use callboard_proto::CheckStatus;
use callboard_proto::definition::CheckDefinition;

use super::checks;
use crate::config::Config;

/// Long, so that the `timeoutSeconds` of the kubelet's probe decides.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The probe; none for an application without a port.
#[derive(Clone)]
pub(crate) struct Liveness(Option<Arc<(CheckDefinition, Context)>>);

impl Liveness {
    /// `chosen_port` is the port that the sidecar has chosen for the application, if any.
    pub(crate) fn new(config: &Config, chosen_port: Option<u16>) -> Liveness {
        let Some(service) = &config.service else {
            return Liveness(None);
        };
        let port = chosen_port.unwrap_or(service.port);
        let inbound = config.inbound.as_ref();
        let application = inbound
            .and_then(|inbound| inbound.application.clone())
            .unwrap_or(SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into());

        let kind = match service.live_http.as_ref().or(service.check_http.as_ref()) {
            Some(path) => checks::http_probe(&application, path),
            None => checks::tcp_probe(&application),
        };
        let definition = CheckDefinition {
            timeout: TIMEOUT,
            ..checks::definition(service, kind)
        };
        Liveness(Some(Arc::new((definition, checks::context(&application)))))
    }

    /// Probes the application, and returns why it does not count as alive. The reason has nothing
    /// of the response's body, because the admin port has no authentication.
    pub(crate) async fn failure(&self) -> Option<String> {
        let Some((definition, context)) = self.0.as_deref() else {
            return Some("the application has no port that could be probed".to_owned());
        };

        let report = probe(definition, context).await;
        (report.status == CheckStatus::Critical).then(|| checks::reason(&report.output).to_owned())
    }
}
