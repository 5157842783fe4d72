//! Reads the condition of a check from its output. An output that is not recognized counts as that
//! of a running instance whose check said no.

use crate::check::{DRAINING, LISTENS_ELSEWHERE, SERVICE_MAINTENANCE, STARTING, TTL_EXPIRED};
use crate::condition::{Cause, Condition, Phase};

/// The SDK's output for an instance that drains.
pub const DRAINING_OUTPUT: &str = "draining: finishing requests before leaving";
/// The same when the sidecar drains because its application has crashed.
pub const CRASHED_OUTPUT: &str = "draining: the application has crashed";
/// The output of a check whose presence has ended.
pub const PROCESS_ENDED: &str =
    "Process ended: its connection to the registry closed, and no heartbeat followed";

/// How the SDK's output begins while the application's runtime runs no task.
pub const RUNTIME_STUCK: &str = "the application's runtime has been stuck for ";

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
/// How the output of a script, or of a function or the runtime in the SDK, begins if it was cut off.
const CUT_OFF: [&str; 3] = ["Timed out (", "no result within ", RUNTIME_STUCK];

/// Reads the condition of a stored check.
#[must_use]
pub fn condition_of_check(id: &str, notes: &str, output: &str) -> Condition {
    // An instance without heartbeats drains by maintenance.
    if id.starts_with(SERVICE_MAINTENANCE) && notes == DRAINING {
        return Condition::DRAINING;
    }
    condition_of(output)
}

/// Reads the condition from the output of a probe or a heartbeat.
#[must_use]
pub fn condition_of(output: &str) -> Condition {
    if output == CRASHED_OUTPUT {
        return Condition::CRASHED;
    }
    if output.split(':').next().map(str::trim_end) == Some(DRAINING) {
        return Condition::DRAINING;
    }
    match output.strip_prefix(STARTING) {
        Some(rest) => Condition {
            phase: Phase::Starting,
            cause: cause_of(rest),
        },
        None => Condition::caused_by(cause_of(output)),
    }
}

/// Whether the output is that of a running instance which may be busy, and not dead.
#[must_use]
pub fn only_timed_out(output: &str) -> bool {
    condition_of(output) == Condition::caused_by(Cause::TimedOut)
}

/// The sentence in which a sidecar says that callers are refused, with its remedy.
#[must_use]
pub fn listens_elsewhere(output: &str) -> Option<&str> {
    let start = before_body(output).find(LISTENS_ELSEWHERE)?;
    output[start..].lines().next()
}

fn cause_of(output: &str) -> Cause {
    let own_words = before_body(output);
    let first_line = own_words.lines().next().unwrap_or_default();

    // An expiry comes first, because it quotes the last output.
    if output.starts_with(TTL_EXPIRED) {
        Cause::Expired
    } else if output == PROCESS_ENDED {
        Cause::ProcessEnded
    } else if listens_elsewhere(output).is_some() {
        Cause::ListensElsewhere
    } else if first_line.ends_with("connection refused") {
        Cause::NotListening
    } else if own_words == output && lists_only_timeouts(output) {
        Cause::TimedOut
    } else {
        Cause::Other
    }
}

/// The output up to the body of a response, which can say anything.
fn before_body(output: &str) -> &str {
    output.split(" Output:").next().unwrap_or_default()
}

fn lists_only_timeouts(output: &str) -> bool {
    // A heartbeat lists the failed checks of its process as `NAME: OUTPUT; NAME: OUTPUT`.
    output.split("; ").all(|part| {
        let without_name = part.split_once(": ").map(|(_name, rest)| rest);
        is_timeout(part) || without_name.is_some_and(is_timeout)
    })
}

fn is_timeout(output: &str) -> bool {
    let begins_with = |starts: &[&str]| starts.iter().any(|start| output.starts_with(start));
    let names_timeout = TIMEOUTS.iter().any(|phrase| output.contains(phrase));
    begins_with(&CUT_OFF) || (begins_with(&PROBES) && names_timeout && !quotes_grpc_server(output))
}

/// Whether the output has the message of a gRPC server, which can say anything. Consul's own timeout
/// has the form of such a message, with one fixed text.
fn quotes_grpc_server(output: &str) -> bool {
    match output.strip_prefix("rpc error: code = ") {
        Some(status) => status != "DeadlineExceeded desc = context deadline exceeded",
        None => output.contains(": grpc-status "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_phrases_name_a_phase_or_a_cause() {
        use Cause::{Expired, ListensElsewhere, NotListening, Other};
        use Phase::{Draining, Running, Starting};

        for (output, phase, cause) in [
            (DRAINING_OUTPUT, Draining, Other),
            (CRASHED_OUTPUT, Draining, Cause::ProcessEnded),
            ("draining", Draining, Other),
            ("draining the queue failed: disk full", Running, Other),
            ("starting the worker failed", Running, Other),
            ("starting: db: connection refused", Starting, NotListening),
            ("address: callers are refused: …", Running, ListensElsewhere),
            (
                "HTTP GET a: 503 Output: callers are refused",
                Running,
                Other,
            ),
            ("HTTP GET a: 503 Output: connection refused", Running, Other),
            ("TTL expired (…): callers are refused", Running, Expired),
        ] {
            assert_eq!(condition_of(output), Condition { phase, cause }, "{output}");
        }
    }

    #[test]
    fn timeouts_are_recognized() {
        for output in [
            "HTTP GET http://a/health: timed out after 2s",
            "http /health: HTTP GET http://a/health: timed out after 2s",
            "tcp a:1: TCP connect a:1: timed out after 2s; db: no result within 10s",
            "Timed out (30s) running check",
            "Get \"http://a\": context deadline exceeded (Client.Timeout exceeded)",
            "dial tcp 10.0.0.1:80: i/o timeout",
            "rpc error: code = DeadlineExceeded desc = context deadline exceeded",
            "the application's runtime has been stuck for 3.1 s",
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
            "gRPC check a:1: grpc-status 14: database ping: context deadline exceeded",
            "rpc error: code = Unknown desc = database ping: context deadline exceeded",
            "HTTP GET http://a: 503 Service Unavailable Output: db: timed out after 2s",
            "no licence; http /: HTTP GET http://a/: timed out after 2s",
            "starting: HTTP GET http://a/: timed out after 2s",
            "TTL expired (last output before timeout follows): no result within 10s",
        ] {
            assert!(!only_timed_out(output), "{output}");
        }
    }
}
