//! The report on a cluster. Its JSON form is for scripts.

use callboard_node::datacenter_report::DatacenterReport;
use serde::Serialize;

use crate::problem::{Area, Problem, Severity};
use crate::sight::Sight;
use crate::success_rate::success_rate;

/// The health of the cluster.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Report {
    /// The node that was asked; empty if the token may not read it.
    pub(crate) node: String,
    pub(crate) datacenter: String,
    /// The leader's name, or else its address; none without a leader.
    pub(crate) leader: Option<String>,
    pub(crate) voters: Voters,
    pub(crate) servers: Vec<Server>,
    /// Empty if there is only one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) datacenters: Vec<DatacenterReport>,
    pub(crate) clients: Clients,
    pub(crate) services: Services,
    /// None if the leader does not collect traffic summaries, or they cannot be read.
    pub(crate) calls: Option<Calls>,
    /// The problems, critical ones first.
    pub(crate) problems: Vec<Problem>,
    /// The parts of the report that the token may not read.
    pub(crate) hidden: Vec<Hidden>,
}

/// The voting servers.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Voters {
    pub(crate) known: usize,
    /// None if the token may not see all members.
    pub(crate) alive: Option<usize>,
    /// How many must be alive.
    pub(crate) quorum: usize,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Server {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) status: &'static str,
    /// `leader`, `voter` or `non-voter`; empty if the token may not read it.
    pub(crate) role: &'static str,
    /// How many log entries it lacks; none if it is unknown.
    pub(crate) behind: Option<u64>,
    /// The time since it last responded to the leader; empty if it is unknown.
    pub(crate) last_contact: String,
    pub(crate) release: String,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Clients {
    pub(crate) alive: usize,
    pub(crate) failed: usize,
}

/// The services by their worst instance.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Services {
    pub(crate) passing: usize,
    pub(crate) warning: usize,
    pub(crate) critical: usize,
    pub(crate) maintenance: usize,
    /// The services that are not passing.
    pub(crate) unhealthy: Vec<Service>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Service {
    pub(crate) name: String,
    pub(crate) status: &'static str,
    pub(crate) instances: usize,
    /// How many instances callers use.
    pub(crate) usable: usize,
}

/// The calls that SDKs and sidecars report, to all services together.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Calls {
    /// Calls per second.
    pub(crate) rate: f64,
    /// The share of calls that failed or were unanswered.
    pub(crate) error_share: f64,
}

impl Calls {
    /// The success rate and the volume in words; none without calls.
    pub(crate) fn text(&self) -> Option<String> {
        let digits = usize::from(self.rate < 100.0);
        Some(format!("{} success, {:.digits$} calls/s", success_rate(self.rate, self.error_share)?, self.rate))
    }
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Hidden {
    pub(crate) what: &'static str,
    pub(crate) reason: String,
}

impl Report {
    /// Whether something is critical.
    pub(crate) fn is_critical(&self) -> bool {
        self.problems.iter().any(|problem| problem.severity == Severity::Critical)
    }

    /// Adds a problem with its remedy.
    pub(super) fn add(
        &mut self,
        (severity, area): (Severity, Area),
        subject: impl Into<String>,
        text: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        let (subject, text, remedy) = (subject.into(), text.into(), remedy.into());
        self.problems.push(Problem { severity, area, subject, text, remedy });
    }

    /// Notes what a response leaves out.
    pub(super) fn note<T>(&mut self, what: &'static str, seen: &Sight<T>) {
        match seen {
            Sight::Seen { is_filtered: false, .. } => {}
            Sight::Seen { .. } => self.hide(what, "the token may read only a part".to_owned()),
            // The first sentence names the permission.
            Sight::Denied(reason) => self.hide(what, reason.split(". ").next().unwrap_or_default().to_owned()),
            Sight::Failed(reason) => self.add(
                (Severity::Critical, Area::Cluster),
                what,
                format!("cannot be read: {reason}"),
                "see the log of the node: callboard monitor",
            ),
        }
    }

    fn hide(&mut self, what: &'static str, reason: String) {
        if self.hidden.iter().all(|hidden| hidden.what != what) {
            self.hidden.push(Hidden { what, reason });
        }
    }
}
