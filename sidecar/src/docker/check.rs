//! Turns the keys `CHECK_…` of a port into a check that this process runs.

use std::time::Duration;

use callboard_proto::api::check::CheckRequest;
use callboard_proto::definition::CheckDefinition;
use callboard_proto::duration::GoDuration;

use super::address::Address;
use super::labels::{Keys, Label};

const DEFAULT_INTERVAL: Duration = Duration::from_secs(2);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2);

/// Takes the keys of the check out of `keys`. If they name no kind, the check is a TCP connection,
/// provided that the port `needs_one`.
pub(super) fn take(
    keys: &mut Keys<'_>,
    target: &Address,
    needs_one: bool,
) -> Result<Option<CheckDefinition>, String> {
    let mut check = CheckRequest {
        interval: DEFAULT_INTERVAL.into(),
        timeout: DEFAULT_TIMEOUT.into(),
        ..CheckRequest::default()
    };
    let mut kinds = Vec::new();

    for (key, label) in keys.extract_if(.., |key, _| key.starts_with("check_")) {
        match key.trim_start_matches("check_") {
            kind @ ("http" | "https" | "tcp" | "grpc") => {
                if label.is_on() {
                    kinds.push((kind.to_owned(), label));
                }
            }
            "http_method" | "https_method" => check.method = label.value.to_ascii_uppercase(),
            "grpc_use_tls" => check.grpc_use_tls = label.is_on(),
            "tls_skip_verify" => check.tls_skip_verify = label.is_on(),
            "interval" => check.interval = time(&label)?,
            "timeout" => check.timeout = time(&label)?,
            // The check runs before the registration, which lasts as long as the container.
            "initial_status" | "deregister_after" => {}
            "script" | "cmd" | "ttl" => {
                return Err(format!(
                    "{} is not supported; give the container a HEALTHCHECK",
                    label.name
                ));
            }
            _ => return Err(format!("{} is not a known setting of a check", label.name)),
        }
    }

    // The port's own kind replaces the general one.
    if kinds.iter().any(|(_, label)| label.is_for_port) {
        kinds.retain(|(_, label)| label.is_for_port);
    }
    match &kinds[..] {
        [] if !needs_one => return Ok(None),
        [] => check.tcp = target.to_string(),
        [(kind, label)] => match kind.as_str() {
            "tcp" => check.tcp = target.to_string(),
            "grpc" => check.grpc = target.to_string(),
            _ if !label.value.starts_with('/') => {
                return Err(label.invalid("a path such as /health"));
            }
            scheme => check.http = format!("{scheme}://{target}{}", label.value),
        },
        [(_, one), (_, other), ..] => {
            return Err(format!(
                "{} and {} name two checks; keep one",
                one.name, other.name
            ));
        }
    }
    check
        .definition()
        .map(Some)
        .map_err(|error| error.to_string())
}

fn time(label: &Label<'_>) -> Result<GoDuration, String> {
    let time = GoDuration::parse(label.value).ok();
    time.filter(|time| time.positive().is_some())
        .ok_or_else(|| label.invalid("a time such as 5s"))
}
