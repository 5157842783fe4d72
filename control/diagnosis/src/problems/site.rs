//! Finds the hosts that differ from the description of their site, and the services that should run
//! and do not.

use std::collections::{BTreeMap, BTreeSet};

use callboard_common::responses::datacenters::{DatacenterReport, LinkState};
use callboard_common::responses::site::{SiteStatus, UnitState, UnitStatus};
use callboard_common::target::Target;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::Deserialize;

use super::member::{ALIVE, Member};
use super::problem::{Kind, Severity};
use super::read_result::{CONCURRENT_REQUESTS, ReadResult, Source};
use super::report::Report;

const WARNING: (Severity, Kind) = (Severity::Warning, Kind::Site);

/// What the hosts have reported, and where their services are registered.
#[derive(Debug)]
pub(super) struct SiteFacts {
    status: ReadResult<SiteStatus>,
    /// By the name of the service.
    instances: BTreeMap<String, ReadResult<Vec<Instance>>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Instance {
    node: String,
}

/// Returns `None` if the node knows no sites, or cannot reach the primary, which has them.
pub(super) async fn read<S: Source>(
    api: &S,
    datacenter: &str,
    datacenters: Option<&ReadResult<Vec<DatacenterReport>>>,
) -> Result<Option<SiteFacts>, S::Error> {
    let is_up = |row: &DatacenterReport| {
        row.local || (row.link.as_ref()).is_some_and(|link| link.state == LinkState::Up)
    };
    let has_primary = |rows: &Vec<DatacenterReport>| rows.iter().any(|it| it.primary && is_up(it));
    if datacenters.is_some_and(|result| !result.value().is_some_and(has_primary)) {
        return Ok(None);
    }

    let target = Target::of("/v1/site/status/", datacenter);
    let Some(status) = api.look_if_known::<SiteStatus>(target).await? else {
        return Ok(None);
    };

    let units = status.value().into_iter().flat_map(|status| &status.units);
    let services: BTreeSet<String> = units
        .filter(|unit| unit.is_instance)
        .map(|unit| unit.service.clone())
        .collect();
    let instances = stream::iter(services)
        .map(|service| async move {
            let target = Target::of("/v1/catalog/service/", &service);
            Ok((service, api.look(target).await?))
        })
        .buffer_unordered(CONCURRENT_REQUESTS)
        .try_collect()
        .await?;
    Ok(Some(SiteFacts { status, instances }))
}

pub(super) fn judge(report: &mut Report, facts: &SiteFacts, members: &[Member]) {
    if let ReadResult::Failed(reason) = &facts.status {
        report.unreadable(Severity::Warning, "the site", reason);
    }
    let Some(status) = facts.status.value() else {
        return;
    };
    if status.is_restored {
        let text = "it comes from a snapshot, and may be older than what the hosts run";
        let remedy = "apply the newest file: callboard site apply. Hosts change nothing until then";
        report.add(WARNING, "site", text, remedy);
        return;
    }

    // A failed start comes first, because it is the reason not to sync the other hosts.
    for unit in &status.units {
        judge_unit(report, unit, facts);
    }
    judge_hosts(report, &status.units, members);
}

/// Adds one problem for each host that `site sync` would change.
fn judge_hosts(report: &mut Report, units: &[UnitStatus], members: &[Member]) {
    let mut differences: BTreeMap<&str, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
    for unit in units {
        let verb = match unit.state {
            UnitState::Missing => "lacks",
            UnitState::Outdated => "has an earlier",
            UnitState::Retired => "still has",
            UnitState::Started | UnitState::Failed | UnitState::Stray => continue,
        };
        let of_host = differences.entry(&unit.host).or_default();
        of_host.entry(verb).or_default().push(&unit.service);
    }

    // A service that moves must reach its new host before it leaves the former one.
    let mut differences = Vec::from_iter(differences);
    differences.sort_by_key(|(_, by_verb)| !by_verb.contains_key("lacks"));

    for (host, by_verb) in differences {
        let parts = by_verb.iter();
        let parts: Vec<_> = parts
            .map(|(verb, services)| format!("{verb} {}", services.join(", ")))
            .collect();
        let text = format!("differs from the site: it {}", parts.join("; "));
        let remedy = match members.iter().find(|member| member.name == host) {
            Some(member) if member.status == ALIVE => {
                format!("on {host}: sudo callboard site sync")
            }
            None if by_verb.keys().eq(&["lacks"]) => format!("callboard site invite {host}"),
            _ => format!(
                "sync it when it is back. If it is gone for good: callboard init -remove -host {host}"
            ),
        };
        report
            .add(WARNING, format!("host {host}"), text, remedy)
            .on_node(host);
    }
}

fn judge_unit(report: &mut Report, unit: &UnitStatus, facts: &SiteFacts) {
    let UnitStatus { host, service, .. } = unit;
    let instances = facts.instances.get(service).and_then(ReadResult::value);
    let is_here = |instance: &Instance| instance.node.eq_ignore_ascii_case(host);
    let is_absent = instances.is_some_and(|all| !all.iter().any(is_here));

    // The checks of a registered instance are judged elsewhere, and so is a worker that ends later.
    let mut log = format!("see its log there: journalctl -u callboard-app-{service}");
    if unit.state == UnitState::Failed {
        log += ". Mend the cause or undo the change in the file, and sync that host again";
    }
    let (text, remedy) = match unit.state {
        UnitState::Started | UnitState::Failed if unit.is_instance && is_absent => {
            ("should run, and is not registered", log)
        }
        UnitState::Failed if !unit.is_instance => ("should run, and did not start", log),
        UnitState::Stray => (
            "is installed, although the site has never had it there",
            "add it to the file; `callboard site sync` on the host shows how to remove it".into(),
        ),
        _ => return,
    };
    report
        .add(WARNING, format!("{service} on {host}"), text, remedy)
        .of_service(service)
        .on_node(host);
}
