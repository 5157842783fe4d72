//! Spill-over: how calls are divided among a target and its failover targets, and the keys of a
//! resolver's `Meta` that configure it. The SDK, the sidecar, xDS and `resolve` all use
//! [`Spill::shares`].

use std::time::Duration;

use crate::config_entry::{FailoverTarget, InvalidEntry, POLICIES, ServiceResolver};

/// The prefix of the keys for [`Spill`].
const SPILL: &str = "callboard-spill-";
/// Followed by the caller's datacenter: the datacenters that it fails over to, in order.
const ORDER: &str = "callboard-failover-";
/// Followed by a datacenter: the load balancing policy among its instances.
const POLICY: &str = "callboard-policy-";
/// The key for [`has_strict_subsets`].
const STRICT: &str = "callboard-strict-subsets";
/// The default time in which all calls return to a recovered target.
const RETURN_SECONDS: u32 = 30;

/// Returns the name of a service in another datacenter, as in DNS: `web.service.dc2.consul`.
#[must_use]
pub fn in_datacenter(service: &str, datacenter: &str) -> String {
    format!(
        "{service}.service.{}.consul",
        datacenter.to_ascii_lowercase()
    )
}

/// Splits a result of [`in_datacenter`] into service and datacenter. Any other name is a service
/// alone.
#[must_use]
pub fn split(name: &str) -> (&str, Option<&str>) {
    match name
        .strip_suffix(".consul")
        .and_then(|rest| rest.rsplit_once(".service."))
    {
        Some((service, datacenter)) if is_datacenter(datacenter) => (service, Some(datacenter)),
        _ => (name, None),
    }
}

fn is_datacenter(name: &str) -> bool {
    !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

/// The instances of a target.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Capacity {
    usable: u32,
    usable_weight: u64,
    full_weight: u64,
    /// Whether the link to their datacenter is down, so that they may be gone.
    pub is_cut_off: bool,
}

impl Capacity {
    /// Counts an instance with its current weight, 0 if it cannot be called, and the weight that it
    /// has when healthy.
    pub fn add(&mut self, weight: u32, full_weight: u32) {
        self.usable += u32::from(weight > 0);
        self.usable_weight += u64::from(weight);
        self.full_weight += u64::from(full_weight.max(weight));
    }
}

/// When calls leave a target, and how fast they return.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Spill {
    below_percent: Option<u32>,
    instances: Option<u32>,
    return_seconds: Option<u32>,
}

impl Spill {
    /// Reads the settings of a resolver. `leaves_datacenter`: whether a failover target is in
    /// another datacenter.
    #[must_use]
    pub fn of(resolver: &ServiceResolver, leaves_datacenter: bool) -> Self {
        let mut spill = Self {
            below_percent: spill_setting(resolver, "below"),
            instances: spill_setting(resolver, "instances"),
            return_seconds: None,
        };

        spill.return_seconds = match spill_setting(resolver, "return-seconds") {
            // Calls return at once.
            Some(0) => None,
            Some(seconds) => Some(seconds),
            None if leaves_datacenter || spill.has_threshold() => Some(RETURN_SECONDS),
            None => None,
        };
        spill
    }

    /// Returns whether calls leave a target that still has a usable instance.
    #[must_use]
    pub fn has_threshold(&self) -> bool {
        self.below_percent.is_some() || self.instances.is_some()
    }

    /// Returns the share of all calls that a target can take.
    #[must_use]
    pub fn room(&self, target: &Capacity) -> f64 {
        if target.usable == 0 {
            return 0.0;
        }

        let usable_percent = 100.0 * target.usable_weight as f64 / target.full_weight as f64;
        let by_weight = fraction_of_threshold(usable_percent, self.below_percent);
        let by_count = fraction_of_threshold(target.usable.into(), self.instances);
        by_weight.min(by_count)
    }

    /// Returns the largest share that a recovered target may have, `elapsed` after it had `share`.
    #[must_use]
    pub fn ceiling(&self, share: f64, elapsed: Duration) -> f64 {
        match self.return_seconds {
            Some(seconds) => (share + elapsed.as_secs_f64() / f64::from(seconds)).min(1.0),
            None => 1.0,
        }
    }

    /// Divides the calls among a target, which comes first, and its failover targets. The shares
    /// add up to 1.
    ///
    /// In order, each target takes the calls that it has [room](Self::room) for. The first takes at
    /// most `ceiling` while the others can take the rest. Calls for which no target has room are
    /// divided in proportion. Targets that are cut off count only if no other is usable.
    #[must_use]
    pub fn shares(&self, targets: &[Capacity], ceiling: f64) -> Vec<f64> {
        let Some((primary, failovers)) = targets.split_first() else {
            return Vec::new();
        };
        let any_reachable = targets
            .iter()
            .any(|target| target.usable > 0 && !target.is_cut_off);

        let primary_room = self.reachable_room(primary, any_reachable);
        let mut shares = vec![primary_room.min(ceiling)];
        let mut unassigned = 1.0 - shares[0];
        for target in failovers {
            let share = self.reachable_room(target, any_reachable).min(unassigned);
            shares.push(share);
            unassigned -= share;
        }

        // The ceiling does not apply to calls that no failover target can take.
        shares[0] = primary_room.min(shares[0] + unassigned);

        let total: f64 = shares.iter().sum();
        if total > 0.0 {
            return shares.into_iter().map(|share| share / total).collect();
        }
        // No target is usable, but the shares must still add up to 1.
        shares[0] = 1.0;
        shares
    }

    /// Returns the share of all calls that a target can take. It is 0 if the link to the target's
    /// datacenter is down, unless no usable target is reachable either.
    fn reachable_room(&self, target: &Capacity, any_reachable: bool) -> f64 {
        if any_reachable && target.is_cut_off {
            0.0
        } else {
            self.room(target)
        }
    }
}

/// Returns how much of a threshold is reached, from 0 to 1; 1 without a threshold.
fn fraction_of_threshold(actual: f64, threshold: Option<u32>) -> f64 {
    threshold.map_or(1.0, |threshold| (actual / f64::from(threshold)).min(1.0))
}

/// Returns the value of the `Meta` key that consists of a prefix and a name in any case.
fn setting<'a>(resolver: &'a ServiceResolver, prefix: &str, name: &str) -> Option<&'a str> {
    for (key, value) in &resolver.meta {
        if let Some(suffix) = key.strip_prefix(prefix)
            && suffix.eq_ignore_ascii_case(name)
        {
            return Some(value);
        }
    }
    None
}

fn spill_setting(resolver: &ServiceResolver, name: &str) -> Option<u32> {
    setting(resolver, SPILL, name)?.parse().ok()
}

/// Returns whether a subset keeps its share of a split while it has no usable instance.
#[must_use]
pub fn has_strict_subsets(resolver: &ServiceResolver) -> bool {
    resolver
        .meta
        .get(STRICT)
        .is_some_and(|value| value == "true")
}

/// Moves the shares of a split away from the parts that are not served.
///
/// Such a share goes to the served parts that may stand in for the part, in proportion to their own
/// shares. Without any, the part keeps it. The arguments of `may_stand_in` are the served part and
/// the unserved one.
pub fn without_unserved<T: Copy>(
    parts: &[(T, f64)],
    is_served: impl Fn(T) -> bool,
    may_stand_in: impl Fn(T, T) -> bool,
) -> Vec<(T, f64)> {
    let mut shares = parts.to_vec();
    for (index, &(part, share)) in parts.iter().enumerate() {
        if is_served(part) {
            continue;
        }

        // The weights are the original shares, so the order of the parts does not matter.
        let weights = parts.iter().map(|&(other, other_share)| {
            if is_served(other) && may_stand_in(other, part) {
                other_share
            } else {
                0.0
            }
        });
        let total: f64 = weights.clone().sum();
        if total > 0.0 {
            shares[index].1 = 0.0;
            for ((_, other_share), weight) in shares.iter_mut().zip(weights) {
                *other_share += share * weight / total;
            }
        }
    }
    shares
}

/// Returns the name of the policy among the instances in a datacenter; empty if the resolver has
/// none.
#[must_use]
pub fn policy<'a>(resolver: &'a ServiceResolver, datacenter: &str) -> &'a str {
    let common = resolver
        .load_balancer
        .as_ref()
        .map_or("", |balancer| &balancer.policy);
    setting(resolver, POLICY, datacenter).unwrap_or(common)
}

/// Returns where calls go when `subset` of the resolver's service cannot take them, in the order of
/// preference for a caller in `caller_datacenter`.
///
/// The targets come from the resolver's `Failover` for that subset, or else from the one for `*`.
/// An empty service or datacenter in a target means the same as in the failing target.
#[must_use]
pub fn failover(
    resolver: &ServiceResolver,
    subset: &str,
    caller_datacenter: &str,
) -> Vec<FailoverTarget> {
    let configured = resolver.failover_of(subset);

    let mut targets = Vec::new();
    // Where only a datacenter is named, `template` supplies the service and subset to call there.
    let mut template = FailoverTarget::default();
    if let Some(configured) = configured {
        let inline_target = FailoverTarget {
            service: configured.service.clone(),
            service_subset: configured.service_subset.clone(),
            ..FailoverTarget::default()
        };
        // Consul has three forms: a list of `Targets`; one service or subset in this datacenter; or
        // a list of `Datacenters`, which gives one target in each.
        if !configured.targets.is_empty() {
            targets.clone_from(&configured.targets);
        } else if configured.datacenters.is_empty() {
            targets.push(inline_target);
        } else {
            template = inline_target;
        }
        targets.extend(
            configured
                .datacenters
                .iter()
                .map(|name| target_in(name, &template)),
        );
    }

    // An extension of Callboard: the `Meta` key `callboard-failover-<caller's datacenter>` lists
    // the remote datacenters for these callers. It can reorder, add and drop targets.
    match setting(resolver, ORDER, caller_datacenter) {
        Some(order) => reorder(targets, order, caller_datacenter, &template),
        None => targets,
    }
}

fn target_in(datacenter: &str, template: &FailoverTarget) -> FailoverTarget {
    FailoverTarget {
        datacenter: datacenter.to_owned(),
        ..template.clone()
    }
}

/// Applies a value of [`ORDER`]. The targets in the caller's datacenter come first, then those in
/// the listed datacenters. A listed datacenter without a target gets one from `template`; targets
/// in other datacenters are dropped.
fn reorder(
    targets: Vec<FailoverTarget>,
    order: &str,
    caller: &str,
    template: &FailoverTarget,
) -> Vec<FailoverTarget> {
    let (mut ordered, remote): (Vec<_>, Vec<_>) = targets.into_iter().partition(|target| {
        target.datacenter.is_empty() || target.datacenter.eq_ignore_ascii_case(caller)
    });

    for datacenter in listed_datacenters(order) {
        let len_before = ordered.len();
        let in_datacenter = remote
            .iter()
            .filter(|target| target.datacenter.eq_ignore_ascii_case(datacenter));
        ordered.extend(in_datacenter.cloned());
        if ordered.len() == len_before {
            ordered.push(target_in(datacenter, template));
        }
    }
    ordered
}

/// Splits a value of [`ORDER`].
fn listed_datacenters(order: &str) -> impl Iterator<Item = &str> {
    order.split_terminator(',').map(str::trim)
}

/// Returns whether the effect of a resolver depends on the caller's datacenter.
#[must_use]
pub fn names_datacenter(resolver: &ServiceResolver) -> bool {
    let fails_over_to_datacenter = resolver
        .failover
        .keys()
        .flat_map(|subset| failover(resolver, subset, ""))
        .any(|target| !target.datacenter.is_empty());
    let redirects_to_datacenter = resolver
        .redirect
        .as_ref()
        .is_some_and(|redirect| !redirect.datacenter.is_empty());
    let has_datacenter_setting = resolver
        .meta
        .keys()
        .any(|key| key.starts_with(ORDER) || key.starts_with(POLICY));

    fails_over_to_datacenter || redirects_to_datacenter || has_datacenter_setting
}

/// Checks the keys of a resolver's `Meta` that this module reads.
pub(crate) fn validate(resolver: &ServiceResolver) -> Result<(), InvalidEntry> {
    for (key, value) in &resolver.meta {
        if let Some(problem) = setting_problem(resolver, key, value) {
            return Err(InvalidEntry(format!("Meta: {key} {problem}")));
        }
    }
    Ok(())
}

/// Says what is wrong with a pair of `Meta`, as the rest of a sentence that begins with its key.
/// Returns `None` for a valid setting, and for a key that is not a setting.
fn setting_problem(resolver: &ServiceResolver, key: &str, value: &str) -> Option<String> {
    if let Some(name) = key.strip_prefix(SPILL) {
        return spill_problem(name, value);
    }
    if key == STRICT && value.parse::<bool>().is_err() {
        return Some(format!("must be true or false, but is {value:?}"));
    }

    if key == ORDER || key == POLICY {
        return Some("must end with the name of a datacenter".to_owned());
    }
    if key.starts_with(ORDER) && resolver.redirect.is_some() {
        return Some("excludes Redirect".to_owned());
    }
    if key.starts_with(ORDER) && !listed_datacenters(value).all(is_datacenter) {
        return Some(format!(
            "must list datacenters, separated by commas, but is {value:?}"
        ));
    }
    if key.starts_with(POLICY) && !POLICIES.contains(&value) {
        let policies = POLICIES.join(", ");
        return Some(format!("must be one of {policies}, but is {value:?}"));
    }
    None
}

/// As [`setting_problem`], for the key that consists of [`SPILL`] and `name`.
fn spill_problem(name: &str, value: &str) -> Option<String> {
    let (min, max) = match name {
        "below" => (1, 100),
        "instances" => (1, 1_000_000),
        "return-seconds" => (0, 86_400),
        _ => {
            return Some(format!(
                "is unknown; {SPILL} is followed by below, instances or return-seconds"
            ));
        }
    };

    match value.parse::<u32>() {
        Ok(number) if (min..=max).contains(&number) => None,
        _ => Some(format!(
            "must be a whole number from {min} to {max}, but is {value:?}"
        )),
    }
}
