//! `/v1/site/file/…`: applies a file, and reads what was applied.

use std::sync::Arc;

use callboard_common::responses::site::{AppliedRevision, SiteText};
use callboard_common::site_file::{SITE_BYTES_MAX, SiteFile};
use callboard_proto::api::query::Consistency;
use callboard_proto::site::{Revision, SiteChange};
use callboard_registry::Registry;

use super::write::{self, Change};
use crate::request::call::Call;
use crate::response::reply::{Failure, Response, json};

pub(super) async fn read(call: &Call<'_>) -> Result<Response, Failure> {
    let view = call.api.cluster.query(Consistency::Leader).await?;
    let site = write::applied(&view.registry, &write::datacenter(call)?)?;
    Ok(json(site, call.pretty()))
}

pub(super) async fn apply(call: &mut Call<'_>) -> Result<Response, Failure> {
    let datacenter = write::datacenter(call)?;

    // JSON needs two bytes for each quote and line break.
    let body = call.body(2 * SITE_BYTES_MAX).await?;
    let SiteText { text } = call.decode(&body)?;
    let missing = || Failure::BadRequest("Missing value for cas".to_owned());
    let replaced = call.index_parameter("cas")?.ok_or_else(missing)?.0;

    let file = call.api.heavy(|| SiteFile::parse(&text)).await;
    let file = file.map_err(|mistake| Failure::BadRequest(mistake.to_string()))?;
    let description = Arc::new(file.description);

    let access = call.access()?;
    let revision = Arc::new(Revision {
        number: replaced.saturating_add(1),
        id: uuid::Uuid::new_v4().to_string(),
        time: call.api.cluster.clock().now().latest.as_secs(),
        author: access
            .token()
            .map_or_else(String::new, |token| token.description.to_string()),
        text,
    });

    let decide = |registry: &Registry| {
        let known = registry.site(&datacenter).cloned().unwrap_or_default().site;
        let (site, current) = match known.revisions.last() {
            // Two pipelines often apply the same commit.
            Some(last) if known.description == description => (SiteChange::Confirm, last),
            _ if known.revision() == replaced => {
                let change = SiteChange::Revise(revision.clone(), description.clone());
                (change, &revision)
            }
            _ => {
                return Err(Failure::Conflict(format!(
                    "the site has revision {}, and not {replaced}; nothing was written",
                    known.revision()
                )));
            }
        };

        let applied = AppliedRevision {
            number: current.number,
            id: current.id.clone(),
        };
        let tokens = Vec::new();
        Ok((Change { site, tokens }, applied))
    };
    let applied = write::change(call, &datacenter, decide).await?;
    Ok(json(&applied, call.pretty()))
}
