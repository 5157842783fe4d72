//! The state of all upstreams and their instances, the certificates and the settings, as JSON and
//! as a page for a browser.

use std::fmt::Write as _;

use callboard::mesh::Certificate;
use serde::Serialize;
use serde_json::Value;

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
    }
}

/// A certificate of the service, or a trusted root.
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
    // Writing to a `String` cannot fail.
    let _ = match unready {
        [] => write!(page, "<p>ready"),
        reasons => write!(
            page,
            "<p class=bad>not ready: {}",
            escaped(&reasons.join("; "))
        ),
    };
    page.push_str(
        " · <a href=/metrics>metrics</a> · JSON: <a href=/upstreams>upstreams</a>, <a \
         href=/config>settings</a>, <a href=/certificates>certificates</a>",
    );
    for upstream in upstreams {
        let _ = write!(
            page,
            "<h2>{}</h2><p>policy {}, index {}",
            escaped(&upstream.service),
            upstream.policy,
            upstream.index
        );
        for TargetState {
            service,
            subset,
            policy,
            active,
        } in &upstream.targets
        {
            let subset = subset
                .as_deref()
                .map(|name| format!(", subset {}", escaped(name)))
                .unwrap_or_default();
            let state = if *active {
                "gets calls"
            } else {
                "gets no calls"
            };
            let _ = write!(
                page,
                "<br>target {}{subset}, policy {policy}: {state}",
                escaped(service)
            );
        }
        page.push_str(
            "<table><tr><th>instance<th>address<th>state<th>in \
             flight<th>requests<th>failures<th>latency",
        );
        for instance in &upstream.instances {
            let state = match instance.ejected {
                true => format!(
                    "<span class=bad>ejected after {} failures in a row</span>",
                    instance.failures_in_row
                ),
                false => instance.health.to_owned(),
            };
            let _ = write!(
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
        page.push_str("</table>");
    }
    if !certificates.is_empty() {
        page.push_str("<h2>Certificates</h2><table><tr><th>name<th>issuer<th>valid from<th>until");
        for certificate in certificates {
            let CertificateState {
                name,
                issuer,
                valid_after,
                valid_before,
            } = certificate;
            let name = escaped(name);
            let issuer = escaped(issuer);
            let _ = write!(
                page,
                "<tr><td>{name}<td>{issuer}<td>{valid_after}<td>{valid_before}"
            );
        }
        page.push_str("</table>");
    }
    let _ = writeln!(
        page,
        "<h2>Settings in effect</h2><pre>{}</pre>",
        escaped(&format!("{settings:#}"))
    );
    page
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}
