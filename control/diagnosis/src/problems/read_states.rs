//! Reads the states of services without the other facts of a report.

use callboard_common::target::Target;
use time::OffsetDateTime;

use super::catalog::CatalogHealth;
use super::read_result::{ReadResult, Source};
use super::state::Services;
use super::states;

/// Reads only what the states of services need, and decides them. It waits for no election: without
/// a leader, they follow from the checks alone.
///
/// # Errors
/// If the node cannot be reached.
pub async fn read_states<S: Source>(
    api: &S,
    catalog: Option<CatalogHealth>,
) -> Result<Services, S::Error> {
    let mut catalog = CatalogHealth::given_or_fetched(api, catalog).await?;
    let leader: ReadResult<String> = api.look(Target::new("/v1/status/leader")).await?;
    let mut traffic = None;
    if leader.value().is_some_and(|leader| !leader.is_empty()) {
        traffic = api.look_if_known(Target::new("/v1/traffic")).await?;
    }

    let reported = traffic.as_ref().and_then(ReadResult::value);
    if let Some(reported) = reported {
        catalog.add_troubled(api, reported).await?;
    }
    let now = OffsetDateTime::now_utc().unix_timestamp();
    Ok(states::decide(&catalog, reported, now))
}
