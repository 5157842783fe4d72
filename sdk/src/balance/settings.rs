//! The settings of a balancer.
//!
//! All but the policy are off by default, and cost a pick nothing while they are off.
//! [`BalancerSettings::check`] names settings that cannot be used; a balancer built without the
//! check clamps them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::policy::Policy;
use super::slow_start::SlowStart;
use super::zone::ZoneSpillover;
use crate::endpoint::Endpoint;
use crate::error::Error;

/// Holds the settings of a balancer. A [`Policy`] converts into settings with the defaults of
/// everything else.
///
/// ```
/// use callboard::balance::{BalancerSettings, Policy, SlowStart};
/// let settings = BalancerSettings::new(Policy::RoundRobin)
///     .zone("eu-1a")
///     .zone_policy("eu-1b", Policy::Random)
///     .slow_start(SlowStart::default())
///     .subset(20);
/// assert!(settings.check().is_ok());
/// assert!(settings.panic_threshold(101).check().is_err());
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BalancerSettings {
    /// How an endpoint is picked.
    pub policy: Policy,
    /// The zone of this process. Endpoints in it are preferred.
    pub zone: Option<String>,
    /// Policies of zones that do not use [`Self::policy`].
    pub zone_policies: Vec<(String, Policy)>,
    /// How many calls go to other zones.
    pub spill: ZoneSpillover,
    /// How new endpoints get their share; `None`: at once.
    pub slow_start: Option<SlowStart>,
    /// If fewer than this percentage of the endpoints are healthy, ignore health status (panic
    /// mode). 0, the default, disables it.
    pub panic_threshold: u32,
    /// How many endpoints this client calls; `None`: all.
    pub subset: Option<u32>,
    /// Which endpoints are considered; `None`: all.
    pub only: Option<EndpointFilter>,
}

/// A condition that endpoints must meet, with a name.
#[derive(Clone)]
pub struct EndpointFilter {
    name: Arc<str>,
    meets: Arc<dyn Fn(&Endpoint) -> bool + Send + Sync>,
    /// The filters that [`Self::and`] has combined, so that an error can name one of them.
    parts: Option<Arc<[EndpointFilter]>>,
}

impl EndpointFilter {
    /// Makes a filter. Filters with one name must be equal: the balancers of a service are
    /// distinguished by it. The error of a call shows it, if the filter leaves no endpoint.
    pub fn new(name: &str, meets: impl Fn(&Endpoint) -> bool + Send + Sync + 'static) -> Self {
        Self {
            name: name.into(),
            meets: Arc::new(meets),
            parts: None,
        }
    }

    /// Makes the filter of the endpoints that have a tag, in any case.
    #[must_use]
    pub fn tag(tag: &str) -> Self {
        let tag = tag.to_owned();
        Self::new(&format!("tag {tag}"), move |endpoint| {
            let mut tags = endpoint.tags().iter();
            tags.any(|candidate| candidate.eq_ignore_ascii_case(&tag))
        })
    }

    /// Makes the filter of the endpoints that meet both conditions.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let name = format!("{} and {}", self.name, other.name);
        let parts = [self.parts(), other.parts()].concat();
        Self {
            parts: Some(parts.into()),
            ..Self::new(&name, move |endpoint| {
                self.meets(endpoint) && other.meets(endpoint)
            })
        }
    }

    /// Returns the single conditions, in the order in which they were combined.
    pub(super) fn parts(&self) -> &[Self] {
        self.parts.as_deref().unwrap_or(std::slice::from_ref(self))
    }

    /// Returns the name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Reports whether an endpoint meets the condition.
    #[must_use]
    pub fn meets(&self, endpoint: &Endpoint) -> bool {
        (self.meets)(endpoint)
    }
}

impl fmt::Debug for EndpointFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("EndpointFilter").field(&self.name).finish()
    }
}

impl BalancerSettings {
    /// Returns the settings with a policy and the defaults of everything else.
    #[must_use]
    pub fn new(policy: Policy) -> Self {
        Self {
            policy,
            zone: None,
            zone_policies: Vec::new(),
            spill: ZoneSpillover::default(),
            slow_start: None,
            panic_threshold: 0,
            subset: None,
            only: None,
        }
    }

    /// Adds a filter to the one that is set.
    pub(crate) fn narrowed(mut self, other: EndpointFilter) -> Self {
        self.only = Some(match self.only {
            None => other,
            Some(first) => first.and(other),
        });
        self
    }

    /// Sets the zone of this process. Endpoints in it are preferred; others are called as far as
    /// its capacity does not suffice.
    #[must_use]
    pub fn zone(mut self, name: impl Into<String>) -> Self {
        self.zone = Some(name.into()).filter(|name| !name.is_empty());
        self
    }

    /// Sets the policy within one zone, local or not; the last one set for a zone counts.
    #[must_use]
    pub fn zone_policy(mut self, zone: impl Into<String>, policy: Policy) -> Self {
        let zone = zone.into();
        self.zone_policies.retain(|(name, _)| *name != zone);
        self.zone_policies.push((zone, policy));
        self
    }

    /// Sets how many calls go from the local zone to others.
    #[must_use]
    pub fn spill(mut self, spill: ZoneSpillover) -> Self {
        self.spill = spill;
        self
    }

    /// Increases the share of new endpoints slowly. Off unless set, as with Envoy and HAProxy: the
    /// right window depends on the application, and slow start delays the relief that a new
    /// server is meant to bring.
    #[must_use]
    pub fn slow_start(mut self, slow_start: SlowStart) -> Self {
        self.slow_start = Some(slow_start);
        self
    }

    /// Sets the panic threshold in percent: 0, the default, disables panic mode. If fewer of the
    /// known endpoints are passing or warning, critical ones are called as well: for services
    /// whose checks may all fail at once without cause, and whose critical instances do no
    /// harm. If fewer of these are not ejected, endpoints that were ejected for failed calls are
    /// called again. Endpoints that refuse connections stay out, and so does a critical one whose
    /// calls fail. Drained endpoints (weight 0) and those in maintenance are never called.
    #[must_use]
    pub fn panic_threshold(mut self, percent: u32) -> Self {
        self.panic_threshold = percent;
        self
    }

    /// Restricts this client to the given number of endpoints, chosen so that all clients together
    /// load the endpoints evenly. [`crate::Client::balancer`] learns this client's ordinal from
    /// the registry; for other balancers, call [`super::Balancer::set_ordinal`].
    #[must_use]
    pub fn subset(mut self, size: u32) -> Self {
        self.subset = Some(size);
        self
    }

    /// Considers only endpoints that meet a condition. Conditions with one name must be equal.
    #[must_use]
    pub fn only(
        mut self,
        name: &str,
        meets: impl Fn(&Endpoint) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.only = Some(EndpointFilter::new(name, meets));
        self
    }

    /// Checks the settings.
    ///
    /// # Errors
    /// [`Error::Config`], which names the first field that cannot be used, and what would be
    /// accepted.
    pub fn check(&self) -> Result<(), Error> {
        if self.panic_threshold > 100 {
            return Err(invalid("panic_threshold", "is a percentage: at most 100"));
        }
        if self.subset == Some(0) {
            return Err(invalid("subset", "must be at least 1 endpoint"));
        }

        check_spillover(&self.spill)?;
        if let Some(slow_start) = &self.slow_start {
            check_slow_start(slow_start)?;
        }
        Ok(())
    }
}

fn check_spillover(spill: &ZoneSpillover) -> Result<(), Error> {
    if !(1.0..=100.0).contains(&spill.overprovision) {
        return Err(invalid("spill.overprovision", "must be in 1..=100"));
    }
    if let Some(share) = spill.demand {
        let is_valid = share > 0.0 && share <= 1.0;
        if !is_valid {
            return Err(invalid("spill.demand", "must be above 0 and at most 1"));
        }
    }
    Ok(())
}

fn check_slow_start(slow_start: &SlowStart) -> Result<(), Error> {
    const DAY: Duration = Duration::from_secs(86_400);

    if slow_start.window.is_zero() || slow_start.window > DAY {
        let reason = "must be more than 0 and at most a day";
        return Err(invalid("slow_start.window", reason));
    }
    if !(0.01..=100.0).contains(&slow_start.aggression) {
        return Err(invalid("slow_start.aggression", "must be in 0.01..=100"));
    }
    if !(1..=100).contains(&slow_start.share_min) {
        return Err(invalid("slow_start.share_min", "is a percentage: 1 to 100"));
    }
    Ok(())
}

fn invalid(setting: &'static str, reason: &str) -> Error {
    Error::Config {
        setting,
        reason: reason.to_owned(),
    }
}

impl Default for BalancerSettings {
    fn default() -> Self {
        Self::new(Policy::default())
    }
}

impl From<Policy> for BalancerSettings {
    fn from(policy: Policy) -> Self {
        Self::new(policy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_settings_are_named() {
        let check = |settings: BalancerSettings, field: &str| {
            let text = settings.check().unwrap_err().to_string();
            assert!(text.contains(field), "{text}");
        };
        let new = || BalancerSettings::new(Policy::Random);
        check(new().subset(0), "subset");
        check(new().panic_threshold(101), "panic_threshold");
        check(
            new().spill(ZoneSpillover {
                overprovision: 0.5,
                demand: None,
            }),
            "spill.overprovision",
        );
        check(
            new().spill(ZoneSpillover {
                demand: Some(0.0),
                ..ZoneSpillover::default()
            }),
            "spill.demand",
        );
        let slow_start = SlowStart::default;
        check(
            new().slow_start(SlowStart {
                window: Duration::ZERO,
                ..slow_start()
            }),
            "slow_start.window",
        );
        check(
            new().slow_start(SlowStart {
                aggression: f64::NAN,
                ..slow_start()
            }),
            "slow_start.aggression",
        );
        check(
            new().slow_start(SlowStart {
                share_min: 0,
                ..slow_start()
            }),
            "slow_start.share_min",
        );
        assert!(new().check().is_ok());
    }

    #[test]
    fn filters_are_distinguished_by_name() {
        let one =
            BalancerSettings::default().only("v1", |endpoint| endpoint.meta().contains_key("v1"));
        let two =
            BalancerSettings::default().only("v2", |endpoint| endpoint.meta().contains_key("v2"));
        assert_ne!(format!("{one:?}"), format!("{two:?}"));
    }
}
