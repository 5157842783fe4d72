//! Reads and judges the links to other datacenters, their copies and replication.

use callboard_common::responses::datacenters::{DatacenterReport, LinkState};
use callboard_common::target::Target;
use callboard_common::text::age::age;

use super::problem::{Kind, Severity};
use super::read_result::{ReadResult, Source};
use super::report::Report;

/// The seconds for which a copy may be stale without a warning, since each is stale until its
/// stream has opened.
const STALE_GRACE_S: f64 = 10.0;

/// Reads the datacenters; none if there is only one.
pub(super) async fn read<S: Source>(
    api: &S,
) -> Result<Option<ReadResult<Vec<DatacenterReport>>>, S::Error> {
    // The names need no permission.
    let (result, names) = tokio::try_join!(
        api.look_if_known::<Vec<DatacenterReport>>(Target::new("/v1/operator/datacenters")),
        api.look::<Vec<String>>(Target::new("/v1/catalog/datacenters")),
    )?;
    let count =
        |result: &ReadResult<Vec<_>>| result.value().map(Vec::len).or(names.value().map(Vec::len));
    Ok(result.filter(|result| count(result) > Some(1)))
}

/// Lists the datacenters, and adds the problems of their links and of replication.
pub(super) fn judge(report: &mut Report, result: &ReadResult<Vec<DatacenterReport>>) {
    report.note("other datacenters", result);
    for row in result.value().into_iter().flatten() {
        if let Some((severity, text, remedy)) = link_problem(row) {
            let subject = format!("datacenter {}", row.name);
            report.add((severity, Kind::Link), subject, text, remedy);
        }
        judge_replication_from(report, row);
        judge_replication_to(report, row);
        report.datacenters.push(row.clone());
    }
}

/// Adds a problem if this datacenter fails to replicate from `primary`.
fn judge_replication_from(report: &mut Report, primary: &DatacenterReport) {
    let Some(state) = &primary.replication else {
        return;
    };
    let (Some(lag), Some(error)) = (state.lag_seconds, &state.error) else {
        return;
    };

    let remedy = match primary.link.as_ref().map(|link| link.state) {
        Some(LinkState::Up) => {
            "remove the cause, and check with: callboard operator datacenter follow"
        }
        _ => {
            "restore the primary; if it is lost for good: callboard operator datacenter \
             promote -force"
        }
    };
    let text = format!("{} behind {}: {error}", age(lag), primary.name);
    report.add(
        (Severity::Critical, Kind::Replication),
        "replication",
        text,
        remedy,
    );
}

/// Adds a problem if `secondary` states that it fails to replicate.
fn judge_replication_to(report: &mut Report, secondary: &DatacenterReport) {
    let following = secondary.following.as_ref();
    let Some(error) = following.and_then(|following| following.error.as_ref()) else {
        return;
    };

    let name = &secondary.name;
    report.add(
        (Severity::Critical, Kind::Replication),
        format!("replication to {name}"),
        error.clone(),
        format!("act there: callboard operator datacenter follow -datacenter {name}"),
    );
}

/// The severity, the text and the remedy of what is wrong with the link to a datacenter.
fn link_problem(row: &DatacenterReport) -> Option<(Severity, String, &'static str)> {
    let link = row.link.as_ref()?;
    Some(match link.state {
        LinkState::Down => {
            // Without a known server, gossip has not joined the other datacenter.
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
            let error = link.error.as_deref().unwrap_or_default();
            (
                Severity::Critical,
                format!("the link is down: {error}"),
                remedy,
            )
        }

        // This is only a warning: the copies of its services here still serve callers, and its own
        // servers report a lasting outage.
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
                .filter(|copies| copies.age_seconds > STALE_GRACE_S)?;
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
