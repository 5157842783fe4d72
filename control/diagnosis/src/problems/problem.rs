//! Problems that need an operator's attention, with their remedies.

use schemars::JsonSchema;
use serde::Serialize;

/// How bad a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Callers suffer, or soon will.
    Critical,
    /// Something has failed or will fail, but callers are served.
    Warning,
}

/// Where a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Area {
    /// The leader, the quorum and the members.
    Cluster,
    /// Instances and their checks.
    Services,
    /// The calls that SDKs and sidecars report.
    Calls,
    /// The certificates of nodes.
    Tls,
    /// The CA of the service mesh.
    Mesh,
}

/// What is wrong. The name is the label `kind` of the metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "ProblemKind")]
pub enum Kind {
    /// There is no leader.
    Leader,
    /// No further server may fail.
    Quorum,
    /// The servers of this datacenter form two clusters.
    Split,
    /// A member does not respond.
    NodeDown,
    /// A member responds to gossip only over TCP.
    UdpClosed,
    /// A member takes part in gossip, but cannot reach the servers.
    CutOff,
    /// A host cannot join, because a member has its name.
    NameTaken,
    /// The registry refuses services or checks of an agent.
    RegistrationRefused,
    /// A server does not keep up with the leader.
    ServerBehind,
    /// The registry of a server differs from the leader's.
    Diverged,
    /// The servers run different releases.
    Releases,
    /// The registry is at or near its quota.
    Quota,
    /// Scheduled snapshots are not saved.
    Snapshots,
    /// Another datacenter cannot be reached, or its copies are stale.
    Link,
    /// Replication from the primary datacenter fails.
    Replication,
    /// A move from Consul lacks its bridge, or waits for an operator.
    Bridge,
    /// A certificate of a node or an edge, or the CA of the mesh expires.
    Certificate,
    /// The clock of a host is wrong.
    Clock,
    /// No instance of a service can be called.
    ServiceDown,
    /// The application of a service crashes again and again.
    CrashLoop,
    /// An edge or a worker has vanished, or the last edge of a name was stopped.
    Vanished,
    /// Calls to a service fail, or callers avoid an instance.
    Calls,
    /// The summaries of a service are refused, so its calls are not seen.
    Unreported,
    /// An edge cannot use a file or its config entry, or turns visitors away.
    Edge,
    /// An xDS client has rejected its configuration.
    XdsRejected,
    /// A check does not pass.
    Check,
    /// An application in the mesh also accepts callers at its own port.
    OpenPort,
    /// Calls get past an intention or a rate limit.
    Unenforced,
    /// A node or an instance is in maintenance.
    Maintenance,
    /// A version that a release would hold back gets calls, because no other is usable.
    UnprovenVersion,
    /// A container with labels is not registered.
    Container,
    /// A host differs from the description of its site, or a service of it does not run.
    Site,
    /// A setting is accepted, but does not do what it was meant to.
    Setting,
    /// A part of the state cannot be read.
    Unreadable,
}

impl Kind {
    /// Every kind.
    pub const ALL: [Kind; 34] = [
        Kind::Leader,
        Kind::Quorum,
        Kind::Split,
        Kind::NodeDown,
        Kind::UdpClosed,
        Kind::CutOff,
        Kind::NameTaken,
        Kind::RegistrationRefused,
        Kind::ServerBehind,
        Kind::Diverged,
        Kind::Releases,
        Kind::Quota,
        Kind::Snapshots,
        Kind::Link,
        Kind::Replication,
        Kind::Bridge,
        Kind::Certificate,
        Kind::Clock,
        Kind::ServiceDown,
        Kind::CrashLoop,
        Kind::Vanished,
        Kind::Calls,
        Kind::Unreported,
        Kind::Edge,
        Kind::XdsRejected,
        Kind::Check,
        Kind::OpenPort,
        Kind::Unenforced,
        Kind::Maintenance,
        Kind::UnprovenVersion,
        Kind::Container,
        Kind::Site,
        Kind::Setting,
        Kind::Unreadable,
    ];

    pub(super) fn area(self) -> Area {
        match self {
            Kind::Certificate => Area::Tls,
            Kind::ServiceDown
            | Kind::Check
            | Kind::Container
            | Kind::Site
            | Kind::OpenPort
            | Kind::Unenforced
            | Kind::Maintenance
            | Kind::UnprovenVersion => Area::Services,
            Kind::Calls
            | Kind::CrashLoop
            | Kind::Vanished
            | Kind::Unreported
            | Kind::Edge
            | Kind::XdsRejected => Area::Calls,
            _ => Area::Cluster,
        }
    }
}

/// A problem.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Problem {
    /// How bad it is.
    pub severity: Severity,
    /// What is wrong.
    pub kind: Kind,
    /// Where it is.
    pub area: Area,
    /// The affected object: `service web`, for example.
    pub subject: String,
    /// The cause.
    pub text: String,
    /// The same without the instances and causes that `/v1/traffic` lists; missing if it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headline: Option<String>,
    /// What to do.
    pub remedy: String,
    /// The affected service; empty if there is none.
    pub service: String,
    /// The affected node; empty if there is none.
    pub node: String,
    /// The service whose first problem also tells this one; empty if it stands for itself.
    pub caused_by: String,
}

impl Problem {
    pub(super) fn of_service(&mut self, service: &str) -> &mut Self {
        service.clone_into(&mut self.service);
        self
    }

    pub(super) fn on_node(&mut self, node: &str) {
        node.clone_into(&mut self.node);
    }
}
