//! Judges what the edges report: certificates that expire, and files or entries that they cannot
//! use. Pure.

use callboard_proto::api::traffic::EdgeCertificate;

use callboard_common::tls::Certificate;

use super::facts::Facts;
use super::problem::{Kind, Severity};
use super::read_result::ReadResult;
use super::report::Report;
use super::upkeep;

const RENEW: &str = "renew it in the edge's --cert-dir, or remove it there; the edge needs no \
                     restart";
const CORRECT: &str =
    "correct it at the edge; instead of a broken file or entry, it uses the last one";

/// Adds a problem for each fault that an edge proxy reports, and for each of its certificates that
/// expires soon or is not valid.
pub(super) fn judge(report: &mut Report, facts: &Facts) {
    let traffic = facts.traffic.as_ref().and_then(ReadResult::value);
    for edge in traffic.iter().flat_map(|traffic| &traffic.edge_proxies) {
        let name = match edge.state.host.as_str() {
            "" => edge.caller.clone(),
            host => format!("{} on {host}", edge.caller),
        };

        for presented in &edge.state.certificates {
            if !needs_attention(presented, facts.now) {
                continue;
            }
            let subject = format!("certificate for {} of {name}", presented.name);
            let certificate = Certificate {
                not_before: presented.not_before,
                not_after: presented.not_after,
                ..Certificate::default()
            };
            if let Some(problem) =
                upkeep::certificate(report, &subject, &certificate, facts.now, RENEW)
            {
                problem.of_service(&edge.caller);
            }
        }

        if let Some(refused) = edge
            .state
            .refused
            .as_ref()
            .filter(|it| !it.wanted_host.is_empty())
        {
            let wanted = &refused.wanted_host;
            let (severity, routes) = match refused.similar_host.as_str() {
                "" => (
                    Severity::Warning,
                    "no route has had a request yet".to_owned(),
                ),
                similar => (
                    Severity::Critical,
                    format!("the route for {similar} has had no request"),
                ),
            };
            let text = format!(
                "visitors of {wanted} get status 404, because no route has that host; {routes}"
            );
            let remedy = "correct the host in the edge's --route, or in its ingress-gateway entry";
            report
                .add((severity, Kind::Edge), name.as_str(), text, remedy)
                .of_service(&edge.caller);
        }

        for fault in &edge.state.faults {
            let kind = (Severity::Warning, Kind::Edge);
            let problem = report.add(kind, name.as_str(), fault.as_str(), CORRECT);
            problem.of_service(&edge.caller);
        }
    }
}

/// ACME clients begin to renew when a third of the lifetime is left, and look only twice a day. So
/// the warning comes later than for the certificate of a node.
fn needs_attention(certificate: &EdgeCertificate, now: i64) -> bool {
    const WARNING_S: i64 = 20 * 86_400;

    let lifetime_s = certificate.not_after - certificate.not_before;
    now < certificate.not_before || certificate.not_after - now < WARNING_S.min(lifetime_s / 5)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_that_is_renewed_in_time_needs_no_attention() {
        const DAY_S: i64 = 86_400;
        for (lifetime, day, expected) in [
            (90, 62, false),
            (90, 73, true),
            (6, 4, false),
            (6, 5, true),
            (365, 344, false),
            (365, 346, true),
            (90, -1, true),
        ] {
            let mut certificate = EdgeCertificate::default();
            certificate.not_after = lifetime * DAY_S;
            let found = needs_attention(&certificate, day * DAY_S);
            assert_eq!(found, expected, "day {day} of {lifetime}");
        }
    }
}
