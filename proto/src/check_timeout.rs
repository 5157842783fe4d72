//! Recognizes the output of a check that only timed out: its instance may be busy, and not dead.
//!
//! A check has no field for its cause, in Consul or here. An output that is not recognized counts as
//! a check that said no.

use crate::check::{STARTING, TTL_EXPIRED};

/// How the outputs of probes name their action: Callboard's, then Consul's.
const PROBES: [&str; 10] = [
    "HTTP ",
    "HTTP2 ping ",
    "TCP connect ",
    "TCP+TLS connect ",
    "gRPC check ",
    "Get ",
    "Head ",
    "Post ",
    "dial tcp ",
    "rpc error: ",
];
/// How they say that the time was over.
const TIMEOUTS: [&str; 4] = [
    ": timed out",
    "Client.Timeout exceeded",
    "i/o timeout",
    "context deadline exceeded",
];
/// How the output of a script, or of a function in the SDK, begins if it was cut off.
const CUT_OFF: [&str; 2] = ["Timed out (", "no result within "];

/// Returns whether a critical check got no result in time, and has no other fault.
#[must_use]
pub fn only_timed_out(output: &str) -> bool {
    // The body of a response can say anything, and an expired heartbeat quotes the last output.
    let has_response = output.contains(" Output:");
    if has_response || output.starts_with(STARTING) || output.starts_with(TTL_EXPIRED) {
        return false;
    }

    // A heartbeat lists the failed checks of its process as `NAME: OUTPUT; NAME: OUTPUT`.
    output.split("; ").all(|part| {
        let without_name = part.split_once(": ").map(|(_name, rest)| rest);
        is_timeout(part) || without_name.is_some_and(is_timeout)
    })
}

fn is_timeout(output: &str) -> bool {
    let begins_with = |starts: &[&str]| starts.iter().any(|start| output.starts_with(start));
    let names_timeout = TIMEOUTS.iter().any(|phrase| output.contains(phrase));
    begins_with(&CUT_OFF) || (begins_with(&PROBES) && names_timeout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_recognized() {
        for output in [
            "HTTP GET http://a/health: timed out after 2s",
            "http /health: HTTP GET http://a/health: timed out after 2s",
            "tcp a:1: TCP connect a:1: timed out after 2s; db: no result within 10s",
            "Timed out (30s) running check",
            "Get \"http://a\": context deadline exceeded (Client.Timeout exceeded)",
            "dial tcp 10.0.0.1:80: i/o timeout",
        ] {
            assert!(only_timed_out(output), "{output}");
        }
    }

    #[test]
    fn any_other_fault_outweighs_a_timeout() {
        for output in [
            "",
            "draining: finishing requests before leaving",
            "db: timed out after 2s",
            "HTTP GET http://a: 503 Service Unavailable Output: db: timed out after 2s",
            "no licence; http /: HTTP GET http://a/: timed out after 2s",
            "starting: HTTP GET http://a/: timed out after 2s",
            "TTL expired (last output before timeout follows): no result within 10s",
        ] {
            assert!(!only_timed_out(output), "{output}");
        }
    }
}
