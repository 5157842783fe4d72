//! Judges what the token may do, and whether DNS responds.

use callboard_proto::rfc3339;

use callboard_diagnosis::problems::Report;

use crate::doctor::dns::Reply;
use crate::doctor::finding::{Findings, Part};
use crate::doctor::node::{NodeFacts, OwnToken};
use crate::report_source::ReadResult;

const DAY_SECONDS: i64 = 86_400;

pub(super) fn judge(findings: &mut Findings, node: &NodeFacts, report: Option<&Report>, now: i64) {
    token(findings, node, now);
    for hidden in report.into_iter().flat_map(|report| &report.hidden) {
        let text = format!("the token does not show {}: {}", hidden.what, hidden.reason);
        findings.warning(
            Part::Token,
            text,
            "add the permission to a policy of the token, or use another token",
        );
    }
    dns(findings, node);
}

/// Judges the client's token by the response to `/v1/acl/token/self`. `now` is in seconds since
/// 1970.
fn token(findings: &mut Findings, node: &NodeFacts, now: i64) {
    let source = node.token_source.as_deref();
    match (&node.token, source) {
        // Without access control the read fails too, and only its text tells so.
        (ReadResult::Denied(reason) | ReadResult::Failed(reason), _)
            if reason.contains("ACL support disabled") =>
        {
            findings.ok(
                Part::Token,
                "access control is off: every request may do everything",
            );
        }
        (ReadResult::Seen { .. }, None) => findings.warning(
            Part::Token,
            "no token is set: requests have the permissions of the anonymous token",
            "set CONSUL_HTTP_TOKEN or -token-file",
        ),
        (ReadResult::Seen { value, .. }, Some(source)) => valid_token(findings, value, source, now),

        (ReadResult::Denied(reason), Some(source)) => findings.failed(
            Part::Token,
            format!("the token set by {source} is not accepted: {reason}"),
            "it expired, was deleted, or belongs to another cluster: set a valid one",
        ),
        (ReadResult::Denied(reason), None) => findings.failed(
            Part::Token,
            format!("no token is set, and one is needed: {reason}"),
            "set CONSUL_HTTP_TOKEN or -token-file",
        ),
        (ReadResult::Failed(reason), _) => {
            findings.warning(
                Part::Token,
                format!("the token cannot be read: {reason}"),
                "see Cluster below",
            );
        }
    }
}

fn valid_token(findings: &mut Findings, token: &OwnToken, source: &str, now: i64) {
    let accessor = &token.accessor;
    let end = token.expiration_time.as_deref();
    let end = end.and_then(|text| rfc3339::parse_since_1970(text).ok());
    // Go writes the year 1 for a token that does not expire.
    let end = end.filter(|end| !end.is_zero());
    let seconds_left = end.map(|end| i64::try_from(end.as_secs()).unwrap_or(i64::MAX) - now);
    match seconds_left {
        Some(left) if left < DAY_SECONDS => findings.warning(
            Part::Token,
            format!(
                "the token {accessor} (set by {source}) expires in {} minutes",
                left / 60
            ),
            "log in again, or create a new token: callboard acl token create",
        ),
        _ => findings.ok(
            Part::Token,
            format!("the token {accessor} (set by {source}) is valid"),
        ),
    }
}

/// Judges DNS by its response for the service `consul`, which every cluster has.
fn dns(findings: &mut Findings, node: &NodeFacts) {
    let Some((server, reply)) = &node.dns else {
        let reason = match node.own.value() {
            None => "the token may not read the port of the DNS server",
            Some(_) => "the node has no DNS server, or is reached over a Unix socket",
        };
        return findings.skipped(Part::Dns, reason);
    };

    let port = server.port;
    let name = format!("consul.service.{}", server.domain);
    let empty_answer = match reply {
        Err(reason) => {
            return findings.failed(
                Part::Dns,
                format!("the DNS server on port {port} does not respond: {reason}"),
                "open the port (UDP and TCP); a server that listens only on loopback needs \
                 addresses.dns or client_addr",
            );
        }
        Ok(Reply::Refused(code)) => code.as_str(),
        Ok(Reply::Addresses(0)) => "no address",
        Ok(Reply::Addresses(_)) => {
            let reach = if server.is_private {
                ", for its own host only"
            } else {
                ""
            };
            let text = format!("the DNS server on port {port} resolves {name}{reach}");
            return findings.ok(Part::Dns, text);
        }
    };

    // The service exists, so the likely cause is a token that may not read it.
    findings.failed(
        Part::Dns,
        format!("the DNS server on port {port} responds to {name} with: {empty_answer}"),
        "DNS reads with the node's dns token, which needs node:read and service:read: \
         callboard acl set-agent-token dns TOKEN; after `callboard init`, run finish.sh",
    );
}
