//! One result of the examination.

use serde::Serialize;

/// The outcome of a check, ordered by severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome {
    /// Healthy.
    Ok,
    /// Not examined; the text says why.
    Skipped,
    /// Works, but should be changed.
    Warning,
    /// Does not work.
    Failed,
}

/// The parts of the path, in the order in which they are examined.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Part {
    /// The port of the API.
    Connection,
    /// The API's certificate, and the CA of the service mesh.
    Tls,
    /// The clocks of this machine, of the members, and of the hosts of SDKs and sidecars.
    Clock,
    /// The ACL token and its permissions.
    Token,
    /// The node's DNS server.
    Dns,
    /// Leader, quorum and gossip.
    Cluster,
    /// The services of the node's agent, and its resources.
    Node,
    /// The calls that SDKs and sidecars report.
    Calls,
    /// The named service.
    Service,
}

/// One result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Finding {
    pub(super) part: Part,
    pub(super) outcome: Outcome,
    pub(super) text: String,
    /// What to do; empty if there is nothing to do.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) remedy: String,
}

/// All results of an examination.
#[derive(Debug, Default)]
pub(super) struct Findings(pub(super) Vec<Finding>);

impl Findings {
    /// Records a passed check.
    pub(super) fn ok(&mut self, part: Part, text: impl Into<String>) {
        self.add(part, Outcome::Ok, text, "");
    }

    /// Records a skipped check.
    pub(super) fn skipped(&mut self, part: Part, text: impl Into<String>) {
        self.add(part, Outcome::Skipped, text, "");
    }

    /// Records something that cannot be examined, and how to change that.
    pub(super) fn unseen(&mut self, part: Part, text: impl Into<String>, remedy: &str) {
        self.add(part, Outcome::Skipped, text, remedy);
    }

    /// Records something that works, but should be changed.
    pub(super) fn warning(
        &mut self,
        part: Part,
        text: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        self.add(part, Outcome::Warning, text, remedy);
    }

    /// Records a failed check.
    pub(super) fn failed(
        &mut self,
        part: Part,
        text: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        self.add(part, Outcome::Failed, text, remedy);
    }

    /// Records a check with any outcome.
    pub(super) fn add(
        &mut self,
        part: Part,
        outcome: Outcome,
        text: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        self.0.push(Finding {
            part,
            outcome,
            text: text.into(),
            remedy: remedy.into(),
        });
    }

    /// How many results have this outcome.
    pub(super) fn count(&self, outcome: Outcome) -> usize {
        self.0
            .iter()
            .filter(|finding| finding.outcome == outcome)
            .count()
    }
}
