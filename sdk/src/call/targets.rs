//! Where the calls to a service go at present, for what stays open after its call was planned.

use std::fmt;
use std::sync::Arc;

use super::resolved_rules::TargetView;
use super::rules_watch::{RulesState, ServiceRules};
use crate::balance::Balancer;

#[derive(Clone)]
pub(super) struct Targets {
    pub(super) balancer: Balancer,
    pub(super) rules: Option<Arc<ServiceRules>>,
}

impl Targets {
    /// Returns the targets of the rules, or else the service itself.
    pub(super) fn views(&self) -> Vec<TargetView> {
        if let Some(rules) = self.rules.as_ref().and_then(|rules| rules.resolved()) {
            return rules.views();
        }

        vec![TargetView {
            service: Arc::clone(self.balancer.snapshot().service()),
            subset: None,
            balancer: self.balancer.clone(),
            is_active: true,
        }]
    }

    /// As [`Self::views`]; none while the rules are unknown.
    pub(super) fn known(&self) -> Option<Vec<TargetView>> {
        let is_unknown = self
            .rules
            .as_ref()
            .is_some_and(|rules| matches!(*rules.state().borrow(), RulesState::Unknown));
        (!is_unknown).then(|| self.views())
    }
}

impl fmt::Debug for Targets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.balancer.fmt(f)
    }
}
