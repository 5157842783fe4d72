//! Says which condition of a caller has removed the last endpoint: a named port, a tag, a filter or
//! a subset. Runs only after a pick or a call has failed.

use callboard_proto::ports;

use super::balancer::Balancer;
use crate::endpoint::Endpoint;
use crate::snapshot::Snapshot;

impl Balancer {
    /// Says why the conditions of this balancer leave no healthy endpoint of a snapshot. Returns
    /// none if they leave one, or if they have removed nothing.
    #[cold]
    pub(crate) fn exclusion(&self, snapshot: &Snapshot) -> Option<String> {
        let filter = self.settings().only.as_ref();
        let port = ports::split(snapshot.service()).1;
        if filter.is_none() && port.is_none() {
            return None;
        }

        // Every failed call comes here, so the usual case stops at the first endpoint.
        let listed = || snapshot.members().iter().map(|member| member.endpoint());
        let is_selected = |endpoint: &Endpoint| filter.is_none_or(|it| it.meets(endpoint));
        if listed().any(|endpoint| endpoint.weight_effective() > 0 && is_selected(endpoint)) {
            return None;
        }

        // The snapshot of a named port lacks the other instances already.
        let mut left: Vec<&Endpoint> = listed().collect();
        let without_port = self.source().map_or(0, |source| source.without_port());
        let mut narrowing = Narrowing::of(left.len() + without_port);
        if let Some(port) = port {
            narrowing.apply(&format!("port {port}"), left.len());
        }
        for condition in filter.iter().flat_map(|filter| filter.parts()) {
            left.retain(|endpoint| condition.meets(endpoint));
            narrowing.apply(condition.name(), left.len());
        }
        narrowing.describe()
    }
}

/// The instances of a service, as one condition after the other removes some.
struct Narrowing {
    /// How many instances meet the conditions in `met`.
    count: usize,
    /// The conditions that have removed some instances, but not all.
    met: Vec<String>,
    /// The condition that has removed the rest.
    unmet: Option<String>,
}

impl Narrowing {
    fn of(count: usize) -> Self {
        Self {
            count,
            met: Vec::new(),
            unmet: None,
        }
    }

    fn apply(&mut self, condition: &str, left: usize) {
        if self.unmet.is_some() || left == self.count {
            return;
        }

        if left == 0 {
            self.unmet = Some(format!("`{condition}`"));
        } else {
            self.count = left;
            self.met.push(format!("`{condition}`"));
        }
    }

    /// Describes the outcome, given that no instance that is left is healthy.
    fn describe(self) -> Option<String> {
        let Self { count, met, unmet } = self;
        let met = met.join(" and ");
        match (met.is_empty(), unmet) {
            (true, None) => None,
            (true, Some(unmet)) => Some(format!("none of its {count} instances matches {unmet}")),
            (false, None) => Some(format!(
                "none of its {count} instances with {met} is passing"
            )),
            (false, Some(unmet)) => Some(format!(
                "none of its {count} instances with {met} matches {unmet}"
            )),
        }
    }
}
