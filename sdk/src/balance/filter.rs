//! Which endpoints a pick may return, where not all of a picker's set are allowed.
//!
//! A pick is filtered while an endpoint is ejected, has a lowered weight or is in slow start, for a
//! retry, and while the current picker was built for an earlier snapshot than the newest one. Used
//! by `locality`; policies ask it through `PickContext`.

use std::sync::Arc;

use super::counter::PickCounter;
use super::endpoint_set::EndpointSet;
use super::hash;
use super::request::PickRequest;
use super::slow_start::SlowStartState;
use crate::endpoint::{EndpointLoad, EndpointStats};
use crate::snapshot::{Member, Snapshot};

/// Makes the slow-start draw independent of other uses of a turn.
const SLOW_START_SALT: u64 = 0x05EE_D0F5;
/// The same for the draw against a weight.
const WEIGHT_SALT: u64 = 0x05EE_D3E1;

/// Says which ejections count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EjectionRule {
    /// Ejected endpoints are not picked.
    Respect,
    /// The same, but lowered weights do not count, because no other endpoint is left.
    IgnoreWeights,
    /// Overload: soft ejections and lowered weights count only for endpoints that fail quickly.
    IgnoreSlow,
    /// Panic mode: only endpoints that refuse connections stay out.
    IgnoreSoft,
    /// Only ejected endpoints are left; calling one is better than calling none.
    IgnoreAll,
}

/// The conditions that one pick puts on endpoints.
#[derive(Clone, Copy, Debug)]
pub(super) struct Filter<'a> {
    rule: EjectionRule,
    /// The time on the service's clock.
    now_ms: u64,
    /// The newest snapshot, where the set belongs to an earlier one.
    newest: Option<&'a Snapshot>,
    slow_start: Option<&'a SlowStartState>,
    /// Decides about endpoints in slow start or with a lowered weight: the call's hash, or a
    /// random word.
    salt: u64,
}

impl<'a> Filter<'a> {
    pub(super) fn new(
        rule: EjectionRule,
        now_ms: u64,
        newest: Option<&'a Snapshot>,
        request: &PickRequest<'_>,
        counter: PickCounter<'_>,
    ) -> Self {
        // Without a key, peek at the next turn: taking it would make round robin skip an endpoint.
        let salt = request
            .hashed()
            .unwrap_or_else(|| hash::mix(counter.peek().wrapping_add(SLOW_START_SALT)));
        Self {
            rule,
            now_ms,
            newest,
            slow_start: None,
            salt,
        }
    }

    /// Accepts endpoints in slow start by chance only.
    pub(super) fn with_slow_start(self, state: &'a SlowStartState) -> Self {
        Self {
            slow_start: Some(state),
            ..self
        }
    }

    /// Reports whether this pick may return the endpoint at `position`. It may not if the endpoint:
    ///
    /// 1. has an ejection that `self.rule` respects;
    /// 2. gets only a part of its calls, and this call is not among them. That part is set by slow
    ///    start, or by outlier detection as a weight from 0 to 1;
    /// 3. was already tried by this call;
    /// 4. is not callable in the newest snapshot.
    #[cold]
    pub(super) fn allows(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        position: usize,
    ) -> bool {
        let Some(load) = set.load(position) else {
            return false;
        };
        if load.is_ejected(self.now_ms) && !self.ignores_ejection(set, position) {
            return false;
        }

        // `salt` is the call's hash if it has one, so calls with the same key get the same draws.
        if let Some(slow_start) = self.slow_start
            && !slow_start.accepts(position, self.salt, self.now_ms)
        {
            return false;
        }
        if self.respects_weight(set, position) && self.loses_weight_draw(set, position) {
            return false;
        }

        let tried = request.tried();
        if !tried.is_empty()
            && let Some(stats) = set.stats(position)
            && tried.contains(&stats.key())
        {
            return false;
        }

        // `newest` is set if `set` belongs to an older snapshot, so the endpoint may have left
        // since. This test comes last because it needs a search.
        self.newest.is_none() || self.find(set, position).is_some()
    }

    fn respects_weight(&self, set: &EndpointSet, position: usize) -> bool {
        match self.rule {
            EjectionRule::Respect => true,
            EjectionRule::IgnoreSlow => fails_quickly(set, position),
            EjectionRule::IgnoreWeights | EjectionRule::IgnoreSoft | EjectionRule::IgnoreAll => {
                false
            }
        }
    }

    /// Reports whether the weight from outlier detection turns this call away from an endpoint. A
    /// weight of 0.25 turns away three calls in four, and the normal weight of 1 none.
    #[inline]
    fn loses_weight_draw(&self, set: &EndpointSet, position: usize) -> bool {
        let draw = hash::fraction(self.salt ^ WEIGHT_SALT);
        set.stats(position)
            .is_some_and(|stats| stats.weight(self.now_ms) <= draw)
    }

    /// Returns the endpoint at a position of the set, as the newest snapshot lists it.
    pub(super) fn find<'s>(&self, set: &'s EndpointSet, position: usize) -> Option<&'s Arc<Member>>
    where
        'a: 's,
    {
        let member = set.snapshot().member(position)?;
        match self.newest {
            Some(newest) => callable_in(newest, member),
            None => Some(member),
        }
    }

    /// Reports whether an endpoint may be called in spite of its ejection.
    pub(super) fn ignores_ejection(&self, set: &EndpointSet, position: usize) -> bool {
        match self.rule {
            EjectionRule::Respect | EjectionRule::IgnoreWeights => false,
            EjectionRule::IgnoreSlow if fails_quickly(set, position) => false,
            EjectionRule::IgnoreSlow | EjectionRule::IgnoreSoft => {
                // A critical endpoint whose calls fail stays out, even in panic mode.
                let registry_weight = set.snapshot().weights().get(position);
                let is_healthy = registry_weight.is_some_and(|weight| *weight > 0);
                is_healthy
                    && set
                        .load(position)
                        .is_some_and(EndpointLoad::is_soft_ejection)
            }
            EjectionRule::IgnoreAll => true,
        }
    }
}

fn fails_quickly(set: &EndpointSet, position: usize) -> bool {
    set.stats(position)
        .is_some_and(EndpointStats::fails_quickly)
}

/// Returns the row of an endpoint in a newer snapshot; `None` when it left, moved to another
/// address, or turned critical or drained since.
pub(super) fn callable_in<'a>(newer: &'a Snapshot, member: &Member) -> Option<&'a Arc<Member>> {
    let endpoint = member.endpoint();
    let row = newer.find(endpoint.id(), endpoint.node())?;

    // An endpoint at another address has new statistics, and so a new key.
    if row.stats().key() != member.stats().key() {
        return None;
    }

    // In panic mode a picker's set holds critical endpoints on purpose.
    let was_critical = endpoint.weight_effective() == 0;
    let weight = if was_critical {
        row.endpoint().weight()
    } else {
        row.endpoint().weight_effective()
    };
    (weight > 0).then_some(row)
}
