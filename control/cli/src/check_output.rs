//! The outputs of checks in reports.
//!
//! An agent of Consul writes even the first output of a failing check to
//! the registry only after minutes. It always knows the newest output of its own checks.

use std::collections::BTreeMap;

use callboard_proto::api::health::HealthCheck;

use crate::client::{Api, Target};
use crate::error::Failure;
use crate::report_source::{ReadResult, Source as _};
pub(crate) use callboard_diagnosis::explain::first_line;

/// Fills in missing outputs of checks that the contacted agent runs.
///
/// # Errors
/// If the agent cannot be reached.
pub(crate) async fn fill_outputs<'a>(
    api: &Api,
    checks: impl Iterator<Item = &'a mut HealthCheck>,
) -> Result<(), Failure> {
    let mut missing = checks.filter(|check| check.output.is_empty()).peekable();
    if missing.peek().is_none() || api.remote_datacenter().await?.is_some() {
        return Ok(());
    }

    let own: ReadResult<BTreeMap<String, HealthCheck>> =
        api.look(Target::new("/v1/agent/checks")).await?;
    let Some(own) = own.value() else {
        return Ok(());
    };
    for check in missing {
        if let Some(known) = own
            .get(check.id.as_str())
            .filter(|known| known.node == check.node)
        {
            check.output = known.output.clone();
        }
    }
    Ok(())
}
