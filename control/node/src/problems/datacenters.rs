//! Reads and judges the links to other datacenters, their copies and replication.

use super::problem::{Kind, Severity};
use super::read_result::{ReadResult, Source};
use super::report::Report;
use crate::api_target::Target;
use crate::datacenter_report::{DatacenterReport, LinkState};
use crate::text::timestamp::age;

/// The seconds for which a copy may be stale without a warning, since each is stale until its
/// stream has opened.
const STALE_GRACE: f64 = 10.0;

/// Reads the datacenters; none if there is only one.
pub(super) async fn read<S: Source>(
    api: &S,
) -> Result<Option<ReadResult<Vec<DatacenterReport>>>, S::Error> {
    // The names need no permission.
    let (seen, names) = tokio::try_join!(
        api.look_if_known::<Vec<DatacenterReport>>(Target::new("/v1/operator/datacenters")),
        api.look::<Vec<String>>(Target::new("/v1/catalog/datacenters")),
    )?;
    Ok(seen.filter(|seen| seen.value().map(Vec::len).or(names.value().map(Vec::len)) > Some(1)))
}

pub(super) fn judge(report: &mut Report, seen: &ReadResult<Vec<DatacenterReport>>) {
    report.note("other datacenters", seen);
    for row in seen.value().into_iter().flatten() {
        if let Some((severity, text, remedy)) = link_problem(row) {
            report.add(
                (severity, Kind::Link),
                format!("datacenter {}", row.name),
                text,
                remedy,
            );
        }
        if let Some((lag, error)) = row
            .replication
            .as_ref()
            .and_then(|state| state.lag_seconds.zip(state.error.as_ref()))
        {
            let remedy = match row.link.as_ref().map(|link| link.state) {
                Some(LinkState::Up) => {
                    "remove the cause, and check with: callboard operator datacenter follow"
                }
                _ => {
                    "restore the primary; if it is lost for good: callboard operator datacenter \
                     promote -force"
                }
            };
            let text = format!("{} behind {}: {error}", age(lag), row.name);
            report.add(
                (Severity::Critical, Kind::Replication),
                "replication",
                text,
                remedy,
            );
        }
        if let Some(error) = row
            .following
            .as_ref()
            .and_then(|following| following.error.as_ref())
        {
            let remedy = format!(
                "act there: callboard operator datacenter follow -datacenter {}",
                row.name
            );
            report.add(
                (Severity::Critical, Kind::Replication),
                format!("replication to {}", row.name),
                error.clone(),
                &*remedy,
            );
        }
        report.datacenters.push(row.clone());
    }
}

fn link_problem(row: &DatacenterReport) -> Option<(Severity, String, &'static str)> {
    let link = row.link.as_ref()?;
    Some(match link.state {
        LinkState::Down => {
            let remedy = match row.servers {
                0 => {
                    "name its servers in retry_join_wan; callboard join -wan ADDRESS shows why a \
                     join fails"
                }
                _ => {
                    "start its servers, and open their port 8302 (TCP); if they are gone: \
                     callboard operator datacenter expel NAME"
                }
            };
            (
                Severity::Critical,
                format!(
                    "the link is down: {}",
                    link.error.as_deref().unwrap_or_default()
                ),
                remedy,
            )
        }
        // Its copies still serve callers here, and its own servers report a lasting outage.
        LinkState::Leaderless => (
            Severity::Warning,
            "it has no leader".to_owned(),
            "run callboard status at one of its nodes",
        ),
        LinkState::Connecting => (
            Severity::Warning,
            "the link is not up yet".to_owned(),
            "wait a few seconds",
        ),
        LinkState::Up => {
            let copies = row
                .copies
                .as_ref()
                .filter(|copies| copies.age_seconds > STALE_GRACE)?;
            let text = format!(
                "{} of {} copies are stale, for up to {}",
                copies.stale,
                copies.services,
                age(copies.age_seconds)
            );
            (
                Severity::Warning,
                text,
                "if this lasts, see the log of a server: callboard monitor",
            )
        }
    })
}
