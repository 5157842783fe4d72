//! `init -host -edge`: the systemd unit that starts `callboard-sidecar edge`.

use callboard_proto::api::acme::is_email_address;

use super::directory::Node;
use super::unit_service::{UnitService, Upstream, check_texts, command_line};
use super::units::unit_name;
use super::variables::Variable;
use crate::error::Failure;

/// The name of an edge without `-service`, as in the sidecar.
pub(super) const DEFAULT_NAME: &str = "edge";

/// The sidecar's flags for which `init` has its own, because more depends on them than the unit.
const OWN_FLAGS: [&str; 4] = ["route", "cert-dir", "acme", "service"];

/// A value of the sidecar's `--route`.
#[derive(Debug, Clone)]
pub(super) struct Route {
    /// A host with a path, or a port. Only the sidecar knows all forms.
    pub(super) from: String,
    pub(super) to: Upstream,
}

/// The edge that the user asked for.
pub(super) struct Edge {
    pub(super) name: String,
    /// Without any, it follows the `ingress-gateway` entry of its name.
    pub(super) routes: Vec<Route>,
    pub(super) cert_dir: Option<String>,
    /// The email address for the CA, if it gets certificates by ACME.
    pub(super) acme: Option<String>,
    /// Further flags of the sidecar.
    pub(super) further: Vec<String>,
}

impl UnitService for Edge {
    fn name(&self) -> &str {
        &self.name
    }

    fn upstreams(&self) -> Vec<&Upstream> {
        self.routes.iter().map(|route| &route.to).collect()
    }

    fn ports(&self) -> Vec<u16> {
        let port = |route: &Route| route.from.strip_prefix(':')?.parse().ok();
        let mut ports: Vec<u16> = self.routes.iter().filter_map(port).collect();

        // Further flags may move the ports for HTTP.
        let has_http_route = ports.len() < self.routes.len();
        if has_http_route && self.further.is_empty() {
            ports.push(80);
            let has_tls = self.cert_dir.is_some() || self.acme.is_some();
            ports.extend(has_tls.then_some(443));
        }
        ports
    }

    fn variables(&self) -> &[Variable] {
        &[]
    }

    fn check(&self) -> Result<(), Failure> {
        check_texts(self.flags().iter())?;

        if let Some(word) = self.further.first().filter(|it| !it.starts_with('-')) {
            return Err(Failure::usage(format!("{word}: an edge runs no command"))
                .hint("after --, it takes flags of `callboard-sidecar edge`"));
        }
        for word in self.further.iter().filter(|it| it.starts_with('-')) {
            let flag = word.trim_start_matches('-').split('=').next();
            if let Some(flag) = flag.filter(|flag| OWN_FLAGS.contains(flag)) {
                return Err(Failure::usage(format!("-{flag} belongs before --")));
            }
        }
        Ok(())
    }

    fn unit(&self, _host: &Node) -> String {
        // The last slash keeps systemd from reading a final backslash or space as its own.
        let certificates = self.cert_dir.as_ref().map(|directory| {
            let directory = directory.trim_end_matches('/');
            format!(include_str!("templates/edge-certificates.conf"), directory)
        });
        format!(
            include_str!("templates/edge.service"),
            name = self.name,
            unit = unit_name(&self.name),
            flags = command_line(&self.flags()),
            certificates = certificates.unwrap_or_default(),
        )
    }
}

impl Edge {
    /// Refuses what the sidecar would refuse, so that the unit starts.
    pub(super) fn parse_email(text: &str) -> Result<String, &'static str> {
        if is_email_address(text) {
            Ok(text.to_owned())
        } else {
            Err("expected an email address such as ops@example.com")
        }
    }

    /// The sidecar's flags that depend on the user's.
    fn flags(&self) -> Vec<String> {
        let mut flags = vec![format!("--service={}", self.name)];
        flags.extend(self.cert_dir.iter().map(|it| format!("--cert-dir={it}")));
        flags.extend(self.acme.iter().map(|it| format!("--acme={it}")));
        for Route { from, to } in &self.routes {
            flags.push(format!("--route={from}={to}"));
        }
        flags.extend_from_slice(&self.further);
        flags
    }
}
