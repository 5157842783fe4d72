//! `callboard healthcheck`: the `HEALTHCHECK` of the container image.

use callboard_cli::{CommandResult, Failure, Kind, print_line};

use crate::server::health_socket;

/// Docker knows only the exit codes 0 and 1.
pub(super) fn run() -> CommandResult {
    let reason = health_socket::ask().map_err(|error| {
        Failure::caused_by(
            Kind::Failed,
            "no node runs in this container; outside the image, ask /v1/status/ready",
            &error,
        )
    })?;

    match reason {
        None => print_line("Ready").map(|()| 0),
        Some(reason) => print_line(format!("Not ready: {reason}")).map(|()| 1),
    }
}
