//! The state of all upstreams and their instances, the certificates and the settings, as JSON and
//! as a page for a browser.

use std::fmt::Write as _;

use callboard::mesh::Certificate;
use callboard_proto::rfc3339;
use serde::Serialize;
use serde_json::Value;

use crate::edge::certificates::{self};
use crate::telemetry::metrics::InstanceView;
use crate::upstreams::targets::TargetState;
use crate::upstreams::upstream::Upstream;

/// One upstream.
#[derive(Serialize)]
pub(crate) struct UpstreamState {
    service: String,
    policy: &'static str,
    /// The registry's index of the instances.
    index: u64,
    /// Where the rules lead.
    targets: Vec<TargetState>,
    instances: Vec<InstanceView>,
    /// Why further instances are missing, if access control hides some.
    #[serde(skip_serializing_if = "Option::is_none")]
    hidden: Option<String>,
}

/// Describes one upstream.
pub(crate) fn describe(upstream: &Upstream) -> UpstreamState {
    let targets = upstream.targets();
    UpstreamState {
        service: upstream.label.clone(),
        policy: upstream.connector.balancer().policy().name(),
        index: targets.index(),
        targets: targets.states(),
        instances: targets.instances(),
        hidden: targets.hidden(),
    }
}

/// A certificate of the service or of the edge, or a trusted root.
#[derive(Serialize)]
pub(crate) struct CertificateState {
    name: String,
    issuer: String,
    valid_after: String,
    valid_before: String,
}

impl From<Certificate> for CertificateState {
    fn from(certificate: Certificate) -> CertificateState {
        let Certificate {
            name,
            issuer,
            valid_after,
            valid_before,
            ..
        } = certificate;
        CertificateState {
            name,
            issuer,
            valid_after,
            valid_before,
        }
    }
}

impl From<&certificates::Certificate> for CertificateState {
    fn from(certificate: &certificates::Certificate) -> CertificateState {
        CertificateState {
            name: certificate.names.join(" "),
            issuer: certificate.issuer.clone(),
            valid_after: rfc3339::format_seconds(certificate.not_before),
            valid_before: rfc3339::format_seconds(certificate.not_after),
        }
    }
}

/// Formats the state as a page. `unready` are the reasons why the sidecar is not ready.
pub(crate) fn page(
    upstreams: &[UpstreamState],
    unready: &[String],
    certificates: &[CertificateState],
    settings: &Value,
) -> String {
    let mut page = String::from(
        "<!doctype html><meta charset=utf-8><title>callboard-sidecar</title><style>body{font:14px \
         system-ui;margin:2em}table{border-collapse:collapse}td,th{padding:.2em 1em .2em \
         0;text-align:left}.bad{color:#b00}</style><h1>callboard-sidecar</h1>",
    );

    if unready.is_empty() {
        page.push_str("<p>ready");
    } else {
        let reasons = escaped(&unready.join("; "));
        _ = write!(page, "<p class=bad>not ready: {reasons}");
    }
    page.push_str(
        " · <a href=/metrics>metrics</a> · JSON: <a href=/upstreams>upstreams</a>, <a \
         href=/config>settings</a>, <a href=/certificates>certificates</a>",
    );

    for upstream in upstreams {
        write_upstream(&mut page, upstream);
    }
    if !certificates.is_empty() {
        write_certificates(&mut page, certificates);
    }

    let settings = escaped(&format!("{settings:#}"));
    _ = writeln!(page, "<h2>Settings in effect</h2><pre>{settings}</pre>");
    page
}

/// Writes the section of one upstream: its targets, and a table of its instances.
fn write_upstream(page: &mut String, upstream: &UpstreamState) {
    let service = escaped(&upstream.service);
    let UpstreamState { policy, index, .. } = upstream;
    _ = write!(page, "<h2>{service}</h2><p>policy {policy}, index {index}");

    for target in &upstream.targets {
        _ = write!(page, "<br>target {}", escaped(&target.service));
        if let Some(subset) = &target.subset {
            _ = write!(page, ", subset {}", escaped(subset));
        }
        let state = if target.active {
            "gets calls"
        } else {
            "gets no calls"
        };
        _ = write!(page, ", policy {}: {state}", target.policy);
    }

    if let Some(hidden) = &upstream.hidden {
        _ = write!(page, "<p class=bad>{}", escaped(hidden));
    }

    page.push_str(
        "<table><tr><th>instance<th>address<th>state<th>in \
         flight<th>requests<th>failures<th>latency",
    );
    for instance in &upstream.instances {
        write_instance_row(page, instance);
    }
    page.push_str("</table>");
}

fn write_instance_row(page: &mut String, instance: &InstanceView) {
    let state = match (instance.ejected, instance.failures_in_row) {
        (false, _) => instance.health.to_owned(),
        (true, 0) => "<span class=bad>ejected: it does worse than the others</span>".to_owned(),
        (true, 1) => "<span class=bad>ejected after a failure</span>".to_owned(),
        (true, failures) => {
            format!("<span class=bad>ejected after {failures} failures in a row</span>")
        }
    };

    _ = write!(
        page,
        "<tr><td>{}<td>{}<td>{state}<td>{}<td>{}<td>{}<td>{:.1} ms",
        escaped(&instance.id),
        escaped(&instance.address),
        instance.in_flight,
        instance.requests,
        instance.failures,
        instance.latency_ms
    );
}

fn write_certificates(page: &mut String, certificates: &[CertificateState]) {
    page.push_str("<h2>Certificates</h2><table><tr><th>name<th>issuer<th>valid from<th>until");
    for certificate in certificates {
        _ = write!(
            page,
            "<tr><td>{}<td>{}<td>{}<td>{}",
            escaped(&certificate.name),
            escaped(&certificate.issuer),
            certificate.valid_after,
            certificate.valid_before
        );
    }
    page.push_str("</table>");
}

/// Escapes a text for the content of an HTML element.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}
