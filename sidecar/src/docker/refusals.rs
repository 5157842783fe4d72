//! Tells the registry which containers are not registered, so that `callboard status` names them.

use std::convert::Infallible;
use std::time::Duration;

use callboard::Cause;
use callboard_proto::api::traffic::{ContainerHost, INTERVAL_MS, TrafficReceipt, TrafficSummary};
use http::{Method, StatusCode};
use tokio::sync::watch;
use tracing::warn;

use super::instance::Wanted;
use super::registration::{Registrar, Standing};

/// The name under which a host without any instance reports.
const REPORTER: &str = "docker";

/// Sends a traffic summary without calls for as long as a container is refused, and one after that.
pub(super) async fn keep_reporting(
    registrar: &Registrar,
    host_name: &str,
    wanted: watch::Receiver<Wanted>,
) -> Infallible {
    let mut summary = TrafficSummary::default();
    summary.process = format!("{:016x}", fastrand::u64(..));
    summary.period_ms = INTERVAL_MS;
    let mut has_failed = false;

    loop {
        let had_refusals = summary.containers.is_some();
        fill_in(&mut summary, registrar, host_name, &wanted.borrow());

        if had_refusals || summary.containers.is_some() {
            let result = send(registrar, &summary).await;
            if let Err(error) = &result
                && !has_failed
            {
                warn!(
                    error = &**error,
                    "could not report the refused containers; retrying"
                );
            }
            has_failed = result.is_err();
            summary.period_ms = result.unwrap_or(INTERVAL_MS).max(INTERVAL_MS);
        }
        tokio::time::sleep(Duration::from_millis(summary.period_ms.into())).await;
    }
}

fn fill_in(summary: &mut TrafficSummary, registrar: &Registrar, host_name: &str, wanted: &Wanted) {
    let standings = registrar.standings.lock();
    let standing = |id: &String| standings.get(id);

    let of_labels = wanted.refused.iter().map(|(name, why)| (&**name, &**why));
    let of_registry =
        wanted
            .instances
            .values()
            .filter_map(|(instance, _)| match standing(&instance.id)? {
                Standing::Refused(reason) => Some((&*instance.container, &**reason)),
                Standing::Confirmed => None,
            });
    let containers = ContainerHost::new(host_name, of_labels.chain(of_registry));
    summary.containers = (!containers.refused.is_empty()).then_some(containers);

    // A summary needs the name of a service that the token may write.
    let instances = wanted.instances.values().map(|(instance, _)| instance);
    let best = instances.min_by_key(|it| standing(&it.id) != Some(&Standing::Confirmed));
    best.map_or(REPORTER, |instance| &instance.service)
        .clone_into(&mut summary.caller);
}

/// Returns when the next summary is expected, in milliseconds.
async fn send(registrar: &Registrar, summary: &TrafficSummary) -> Result<u32, Cause> {
    /// Consul takes no summaries.
    const PAUSE_WITH_CONSUL_MS: u32 = 300_000;

    let body = serde_json::to_vec(summary)?;
    let raw = registrar.client.raw();
    let response = raw.request(Method::PUT, "/v1/traffic", body).await?;
    if response.status == StatusCode::NOT_FOUND {
        return Ok(PAUSE_WITH_CONSUL_MS);
    }

    let body = response.success("PUT /v1/traffic")?.body;
    Ok(serde_json::from_slice::<TrafficReceipt>(&body)?.next_ms)
}
