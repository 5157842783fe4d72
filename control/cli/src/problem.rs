//! Problems that need an operator's attention, with their remedies.

use serde::Serialize;

/// How bad a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    /// Something does not work.
    Critical,
    /// Something will not work for long, or not as well as it should.
    Warning,
}

/// Where a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Area {
    /// The leader, the quorum and the members.
    Cluster,
    /// Instances and their checks.
    Services,
    /// The calls that SDKs and sidecars report.
    Calls,
    /// The certificate of the contacted node.
    Tls,
    /// The CA of the service mesh.
    Mesh,
}

/// A problem.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Problem {
    pub(crate) severity: Severity,
    pub(crate) area: Area,
    /// The affected object: `service web`, for example.
    pub(crate) subject: String,
    pub(crate) text: String,
    /// What to do.
    pub(crate) remedy: String,
}
