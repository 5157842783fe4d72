//! Lists the releases, and finds the versions that get calls although their release would hold them
//! back.

use callboard_common::responses::datacenters::DatacenterReport;
use callboard_common::target::Target;
use callboard_proto::api::release::ReleaseState;
use serde::Deserialize;

use super::problem::{Kind, Severity};
use super::read_result::{ReadResult, Source};
use super::report::{ReleaseLine, Report};

/// A release in effect, as far as it matters here.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Release {
    service: String,
    current: Decision,
    waiting: Option<String>,
    old: Version,
    new: Version,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Decision {
    label: String,
    state: ReleaseState,
    percent: u8,
    reason: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Version {
    usable: usize,
}

impl Release {
    fn line(&self) -> ReleaseLine {
        ReleaseLine {
            service: self.service.clone(),
            label: self.current.label.clone(),
            state: self.current.state,
            percent: self.current.percent,
            reason: match &self.waiting {
                Some(what) => format!("waiting for {what}"),
                None => self.current.reason.clone(),
            },
        }
    }
}

/// Reads the releases. Returns none in a secondary datacenter, which would have to wait for the
/// primary, and would learn only of the instances there.
pub(super) async fn read<S: Source>(
    api: &S,
    datacenters: Option<&ReadResult<Vec<DatacenterReport>>>,
) -> Result<Option<ReadResult<Vec<Release>>>, S::Error> {
    let is_own_primary =
        |rows: &Vec<DatacenterReport>| !rows.iter().any(|row| row.primary && !row.local);
    if datacenters.is_some_and(|result| !result.value().is_some_and(is_own_primary)) {
        return Ok(None);
    }
    api.look_if_known(Target::new("/v1/release/")).await
}

pub(super) fn judge(report: &mut Report, releases: &ReadResult<Vec<Release>>) {
    report.note("releases", releases);
    for release in releases.value().into_iter().flatten() {
        let service = &release.service;
        let Decision { label, state, .. } = &release.current;
        report.releases.push(release.line());

        let is_meant_to_be_held = matches!(state, ReleaseState::Prepared | ReleaseState::Aborted);
        if !is_meant_to_be_held || release.old.usable > 0 || release.new.usable == 0 {
            continue;
        }

        let text = format!(
            "the release of {label} is {state}, but no old instance is usable, so a version that \
             has not passed gets the calls"
        );
        let remedy = format!(
            "start the old version, or accept the new one: callboard release promote {service}"
        );
        report
            .add(
                (Severity::Warning, Kind::UnprovenVersion),
                format!("service {service}"),
                text,
                remedy,
            )
            .of_service(service);
    }
}
