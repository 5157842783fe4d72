//! The report on a cluster. Its JSON form is for scripts.

#![allow(missing_docs, reason = "the plain counts and names need none")]

use callboard_common::responses::datacenters::DatacenterReport;
use callboard_common::text::success_rate::{outcome, rejections};
use callboard_proto::api::release::ReleaseState;
use serde::Serialize;

use super::problem::{Kind, Problem, Severity};
use super::read_result::ReadResult;
use super::state::Services;
use crate::traffic::WatchedProcess;

/// The health of the cluster.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Report {
    /// The node that was asked; empty if the token may not read it.
    pub node: String,
    pub datacenter: String,
    /// The leader's name, or else its address; none without a leader.
    pub leader: Option<String>,
    pub voters: Voters,
    pub servers: Vec<Server>,
    /// Empty if there is only one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub datacenters: Vec<DatacenterReport>,
    pub clients: Clients,
    pub services: Services,
    /// None if the leader does not collect traffic summaries, or they cannot be read.
    pub calls: Option<Calls>,
    /// The state of scheduled snapshots in words; none if there are none, or they cannot be read.
    #[serde(skip)]
    pub snapshots: Option<String>,
    /// Those that steer calls; empty in a secondary datacenter.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<ReleaseLine>,
    /// The edges and workers that run, or are missed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub processes: Vec<WatchedProcess>,
    /// The problems, critical ones first, and among them the causes.
    pub problems: Vec<Problem>,
    /// The parts of the report that the token may not read.
    pub hidden: Vec<Hidden>,
}

/// The voting servers.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Voters {
    pub known: usize,
    /// How many respond. None if only gossip tells that, and the token may not see all members.
    pub alive: Option<usize>,
    /// How many must be alive.
    pub quorum: usize,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Server {
    pub name: String,
    pub address: String,
    pub status: &'static str,
    /// `leader`, `voter` or `non-voter`; empty if the token may not read it.
    pub role: &'static str,
    /// How many log entries it lacks; none if it is unknown.
    pub behind: Option<u64>,
    /// The time since it last responded to the leader; empty if it is unknown.
    pub last_contact: String,
    pub release: String,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Clients {
    pub alive: usize,
    pub failed: usize,
    /// Those that take part in gossip, but reach no server. They do not count as alive.
    pub cut_off: usize,
}

/// A release that steers calls.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ReleaseLine {
    /// The service.
    pub service: String,
    /// The new instances in words, such as `version 2`.
    pub label: String,
    /// How far it has come.
    pub state: ReleaseState,
    /// The share of the new instances.
    pub percent: u8,
    /// What it waits for, or else why it has this state.
    pub reason: String,
}

/// The calls that SDKs and sidecars report, to all services together.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Calls {
    /// Calls per second.
    pub rate: f64,
    /// The share of calls that failed or were unanswered.
    pub error_share: f64,
    /// The share of calls with a status of 4xx.
    pub rejected_share: f64,
    /// The requests that edges have refused themselves in about the last minute.
    pub refused_at_edges: u64,
    /// The age of the history, while it is young after an election.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub young_seconds: Option<u64>,
    /// The raw connections that are open.
    pub open_connections: u64,
    /// The registered services to which no calls are reported.
    pub unreported: Vec<String>,
    /// The services to which calls begin, while none has ended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waiting: Vec<String>,
    /// Whether that holds for all services that are called.
    #[serde(skip)]
    pub(super) is_waiting: bool,
}

impl Calls {
    /// The success rate and the volume in words; none without calls and connections.
    pub fn text(&self) -> Option<String> {
        let mut parts = Vec::new();
        if let Some(outcome) = outcome(self.rate, self.error_share, self.is_waiting) {
            let digits = usize::from(self.rate < 100.0);
            parts.push(format!("{outcome}, {:.digits$} calls/s", self.rate));
        }
        parts.extend(rejections(self.rejected_share));
        match self.open_connections {
            0 => {}
            1 => parts.push("1 open connection".to_owned()),
            open => parts.push(format!("{open} open connections")),
        }
        (!parts.is_empty()).then(|| parts.join(", "))
    }
}

/// A part of the state that the token may not read.
#[derive(Debug, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Hidden {
    /// The part.
    pub what: &'static str,
    /// The missing permission.
    pub reason: String,
}

impl Report {
    /// Whether something is critical.
    pub fn is_critical(&self) -> bool {
        self.problems
            .iter()
            .any(|problem| problem.severity == Severity::Critical)
    }

    /// The problems without those that another one tells.
    pub fn causes(&self) -> impl Iterator<Item = &Problem> {
        self.problems.iter().filter(|it| it.caused_by.is_empty())
    }

    /// Adds a problem with its remedy.
    pub(super) fn add(
        &mut self,
        (severity, kind): (Severity, Kind),
        subject: impl Into<String>,
        text: impl Into<String>,
        remedy: impl Into<String>,
    ) -> &mut Problem {
        let position = self.problems.len();
        self.problems.push(Problem {
            severity,
            kind,
            area: kind.area(),
            subject: subject.into(),
            text: text.into(),
            headline: None,
            remedy: remedy.into(),
            service: String::new(),
            node: String::new(),
            caused_by: String::new(),
        });
        &mut self.problems[position]
    }

    /// Notes what is missing from a read: as hidden if the token lacks a permission, or as a
    /// critical problem if the read failed.
    pub(super) fn note<T>(&mut self, what: &'static str, result: &ReadResult<T>) {
        match result {
            ReadResult::Seen {
                is_filtered: false, ..
            } => {}
            ReadResult::Seen { .. } => self.hide(what, partly_hidden(what).to_owned()),
            // The first sentence names the permission.
            ReadResult::Denied(reason) => self.hide(
                what,
                reason.split(". ").next().unwrap_or_default().to_owned(),
            ),
            ReadResult::Failed(reason) => self.unreadable(Severity::Critical, what, reason),
        }
    }

    /// As [`Self::note`], for a part without which the cluster works.
    pub(super) fn note_optional<T>(&mut self, what: &'static str, result: &ReadResult<T>) {
        match result {
            ReadResult::Failed(reason) => self.unreadable(Severity::Warning, what, reason),
            _ => self.note(what, result),
        }
    }

    pub(super) fn unreadable(&mut self, severity: Severity, what: &str, reason: &str) {
        let remedy = "see the log of the node: callboard monitor";
        self.add(
            (severity, Kind::Unreadable),
            what,
            format!("cannot be read: {reason}"),
            remedy,
        );
    }

    fn hide(&mut self, what: &'static str, reason: String) {
        if self.hidden.iter().all(|hidden| hidden.what != what) {
            self.hidden.push(Hidden { what, reason });
        }
    }
}

/// Says what a token lacks that sees only some rows of a part.
fn partly_hidden(what: &str) -> &'static str {
    match what {
        "members" => "the token may read only a part: it lacks node:read",
        "services" | "checks" | "calls" => {
            "the token may read only a part: it lacks service:read or node:read"
        }
        _ => "the token may read only a part",
    }
}
