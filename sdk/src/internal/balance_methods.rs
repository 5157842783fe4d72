//! The internal methods of balancers, picks and snapshots. Each calls the method of the same name.

use std::sync::Arc;
use std::time::Duration;

use crate::balance::probe_targets::ProbeTargets;
use crate::balance::{Balancer, PickGuard};
use crate::endpoint::{EjectionState, Endpoint, Load, OpenConnection, ProbePool};
use crate::error::{Error, Rejection};
use crate::snapshot::{Member, Snapshot};

/// What diagnoses and simulations ask of a [`Balancer`].
pub trait BalancerExt {
    /// Returns the endpoints that calls may go to, each with its share.
    fn shares(&self) -> Vec<(Arc<Member>, f64)>;

    /// Returns the endpoints to probe, if the policy uses probes.
    fn targets(&self) -> Option<ProbeTargets>;

    /// Records the load that a server reported with its response.
    fn note_load(&self, picked: &PickGuard, load: Load);

    /// Returns an error if access control hides instances.
    fn hidden(&self) -> Option<Error>;

    /// Names the port, tag, filter or subset that leaves no healthy endpoint of a snapshot.
    fn exclusion(&self, snapshot: &Snapshot) -> Option<String>;
}

impl BalancerExt for Balancer {
    fn shares(&self) -> Vec<(Arc<Member>, f64)> {
        self.shares()
    }

    fn targets(&self) -> Option<ProbeTargets> {
        self.targets()
    }

    fn note_load(&self, picked: &PickGuard, load: Load) {
        self.note_load(picked, load);
    }

    fn hidden(&self) -> Option<Error> {
        self.hidden()
    }

    fn exclusion(&self, snapshot: &Snapshot) -> Option<String> {
        self.exclusion(snapshot)
    }
}

/// What diagnoses ask of an [`Endpoint`].
pub trait EndpointExt {
    /// Returns the same instance at a named port, if it has one.
    fn at_port(&self, name: &str) -> Option<Endpoint>;
}

impl EndpointExt for Endpoint {
    fn at_port(&self, name: &str) -> Option<Endpoint> {
        self.at_port(name)
    }
}

/// What a proxy for TCP records about a pick.
pub trait PickGuardExt {
    /// Counts a connection as open, for the traffic summaries.
    fn open_connection(&self) -> OpenConnection;

    /// Records a response that began some time ago.
    fn answered_ago(&mut self, ago: Duration);

    /// Records that the connection broke.
    fn record_broken(&mut self);

    /// Records that the endpoint has refused the connection.
    fn record_rejection(&mut self, rejection: Rejection);

    /// Records that the client spoke and got nothing.
    fn record_silence(&mut self);
}

impl PickGuardExt for PickGuard {
    fn open_connection(&self) -> OpenConnection {
        self.open_connection()
    }

    fn answered_ago(&mut self, ago: Duration) {
        self.answered_ago(ago);
    }

    fn record_broken(&mut self) {
        self.record_broken();
    }

    fn record_rejection(&mut self, rejection: Rejection) {
        self.record_rejection(rejection);
    }

    fn record_silence(&mut self) {
        self.record_silence();
    }
}

/// The state that passes from one [`Snapshot`] of a service to the next.
pub trait SnapshotExt {
    /// Returns the probe results.
    fn probe_pool(&self) -> &Arc<ProbePool>;

    /// Returns the ejection state.
    fn ejections(&self) -> &Arc<EjectionState>;
}

impl SnapshotExt for Snapshot {
    fn probe_pool(&self) -> &Arc<ProbePool> {
        self.probe_pool()
    }

    fn ejections(&self) -> &Arc<EjectionState> {
        self.ejections()
    }
}
