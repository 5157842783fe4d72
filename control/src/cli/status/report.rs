//! The report on a cluster. Its JSON form is for scripts.

use serde::Serialize;

use crate::cli::problem::{Area, Problem, Severity};
use crate::cli::sight::Sight;
use crate::cli::success_rate::success_rate;

/// The health of the cluster.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct Report {
    /// The node that was asked; empty if the token may not read it.
    pub(in crate::cli) node: String,
    pub(in crate::cli) datacenter: String,
    /// The leader's name, or else its address; none without a leader.
    pub(in crate::cli) leader: Option<String>,
    pub(in crate::cli) voters: Voters,
    pub(in crate::cli) servers: Vec<Server>,
    pub(in crate::cli) clients: Clients,
    pub(in crate::cli) services: Services,
    /// None if the leader does not collect traffic summaries, or they cannot be read.
    pub(in crate::cli) calls: Option<Calls>,
    /// The critical ones first.
    pub(in crate::cli) problems: Vec<Problem>,
    /// What the token may not see.
    pub(in crate::cli) hidden: Vec<Hidden>,
}

/// The servers whose majority decides.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct Voters {
    pub(in crate::cli) known: usize,
    /// None if the token may not see all members.
    pub(in crate::cli) alive: Option<usize>,
    /// How many must be alive.
    pub(in crate::cli) quorum: usize,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct Server {
    pub(in crate::cli) name: String,
    pub(in crate::cli) address: String,
    pub(in crate::cli) status: &'static str,
    /// `leader`, `voter` or `non-voter`; empty if the token may not read it.
    pub(in crate::cli) role: &'static str,
    /// How many log entries it lacks; none if it is unknown.
    pub(in crate::cli) behind: Option<u64>,
    /// The time since it last answered the leader; empty if it is unknown.
    pub(in crate::cli) last_contact: String,
    pub(in crate::cli) release: String,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct Clients {
    pub(in crate::cli) alive: usize,
    pub(in crate::cli) failed: usize,
}

/// The services by their worst instance.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct Services {
    pub(in crate::cli) passing: usize,
    pub(in crate::cli) warning: usize,
    pub(in crate::cli) critical: usize,
    pub(in crate::cli) maintenance: usize,
    /// Those that are not passing.
    pub(in crate::cli) unhealthy: Vec<Service>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct Service {
    pub(in crate::cli) name: String,
    pub(in crate::cli) status: &'static str,
    pub(in crate::cli) instances: usize,
    /// How many instances callers use.
    pub(in crate::cli) usable: usize,
}

/// The calls that SDKs and sidecars report, to all services together.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct Calls {
    /// Calls a second.
    pub(in crate::cli) rate: f64,
    /// The share of them that failed or were unanswered.
    pub(in crate::cli) error_share: f64,
}

impl Calls {
    /// The success rate and the volume in words; none without calls.
    pub(in crate::cli) fn text(&self) -> Option<String> {
        let digits = usize::from(self.rate < 100.0);
        Some(format!("{} success, {:.digits$} calls/s", success_rate(self.rate, self.error_share)?, self.rate))
    }
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(in crate::cli) struct Hidden {
    pub(in crate::cli) what: &'static str,
    pub(in crate::cli) reason: String,
}

impl Report {
    /// Whether something is critical.
    pub(in crate::cli) fn is_critical(&self) -> bool {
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

    /// Notes what an answer leaves out.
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
