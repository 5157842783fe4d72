//! Spill-over: how calls are divided among a target and its failover targets, and the keys of a
//! resolver's `Meta` that configure it. The SDK, the sidecar, xDS and `resolve` all use
//! [`Spill::shares`].

use std::time::Duration;

use crate::config_entry::{FailoverTarget, InvalidEntry, POLICIES, ServiceResolver};

const SPILL: &str = "callboard-spill-";
const ORDER: &str = "callboard-failover-";
const POLICY: &str = "callboard-policy-";
const STRICT: &str = "callboard-strict-subsets";
/// The default time in which all calls return.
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
        let number = |name| setting(resolver, SPILL, name)?.parse::<u32>().ok();
        let mut spill = Self {
            below_percent: number("below"),
            instances: number("instances"),
            return_seconds: None,
        };
        let default = (leaves_datacenter || spill.has_threshold()).then_some(RETURN_SECONDS);
        spill.return_seconds = number("return-seconds")
            .or(default)
            .filter(|seconds| *seconds > 0);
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
        let percent = 100.0 * target.usable_weight as f64 / target.full_weight as f64;
        let part = |has: f64, needs: Option<u32>| {
            needs.map_or(1.0, |needs| (has / f64::from(needs)).min(1.0))
        };
        part(percent, self.below_percent).min(part(target.usable.into(), self.instances))
    }

    /// Returns the share to which that of a recovered target may grow within a time.
    #[must_use]
    pub fn ceiling(&self, share: f64, elapsed: Duration) -> f64 {
        self.return_seconds.map_or(1.0, |seconds| {
            (share + elapsed.as_secs_f64() / f64::from(seconds)).min(1.0)
        })
    }

    /// Divides the calls among a target, which comes first, and its failover targets. The shares
    /// add up to 1.
    ///
    /// Each takes what it has room for, the first at most `ceiling` while the others can take the
    /// rest. Calls for which none has room are divided in proportion. Targets that are cut off
    /// count only if no other is usable.
    #[must_use]
    pub fn shares(&self, targets: &[Capacity], ceiling: f64) -> Vec<f64> {
        let Some(first) = targets.first() else {
            return Vec::new();
        };
        let any_live = targets
            .iter()
            .any(|target| target.usable > 0 && !target.is_cut_off);
        let room = |target: &Capacity| {
            if any_live && target.is_cut_off {
                0.0
            } else {
                self.room(target)
            }
        };
        let mut shares = vec![room(first).min(ceiling)];
        let mut left = 1.0 - shares[0];
        for target in &targets[1..] {
            let share = room(target).min(left);
            shares.push(share);
            left -= share;
        }
        shares[0] = room(first).min(shares[0] + left);
        let total: f64 = shares.iter().sum();
        if total > 0.0 {
            return shares.into_iter().map(|share| share / total).collect();
        }
        shares[0] = 1.0;
        shares
    }
}

fn setting<'a>(resolver: &'a ServiceResolver, prefix: &str, name: &str) -> Option<&'a str> {
    let is_meant = |key: &str| {
        key.strip_prefix(prefix)
            .is_some_and(|rest| rest.eq_ignore_ascii_case(name))
    };
    resolver
        .meta
        .iter()
        .find(|(key, _)| is_meant(key))
        .map(|(_, value)| value.as_str())
}

/// Returns whether a subset keeps its share of a split while it has no usable instance.
#[must_use]
pub fn has_strict_subsets(resolver: &ServiceResolver) -> bool {
    resolver
        .meta
        .get(STRICT)
        .is_some_and(|value| value == "true")
}

/// Gives the share of each part of a split that is not served to the served parts that may stand in
/// for it, in proportion. `may_stand_in` gets the served part first.
pub fn without_unserved<T: Copy>(
    parts: &[(T, f64)],
    is_served: impl Fn(T) -> bool,
    may_stand_in: impl Fn(T, T) -> bool,
) -> Vec<(T, f64)> {
    let mut shares = parts.to_vec();
    for (at, &(part, share)) in parts
        .iter()
        .enumerate()
        .filter(|(_, (part, _))| !is_served(*part))
    {
        let weights = parts.iter().map(|&(other, share)| {
            if is_served(other) && may_stand_in(other, part) {
                share
            } else {
                0.0
            }
        });
        let total: f64 = weights.clone().sum();
        if total > 0.0 {
            shares[at].1 = 0.0;
            shares
                .iter_mut()
                .zip(weights)
                .for_each(|((_, other), weight)| *other += share * weight / total);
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

/// Returns the failover targets of a subset, in the order for callers in a datacenter.
#[must_use]
pub fn failover(resolver: &ServiceResolver, subset: &str, caller: &str) -> Vec<FailoverTarget> {
    let entry = resolver
        .failover
        .get(subset)
        .or_else(|| resolver.failover.get("*"));
    let mut common = FailoverTarget::default();
    let mut written = entry.map(|entry| entry.targets.clone()).unwrap_or_default();
    if let Some(entry) = entry.filter(|entry| entry.targets.is_empty()) {
        common.service = entry.service.clone();
        common.service_subset = entry.service_subset.clone();
        if entry.datacenters.is_empty() {
            written.push(std::mem::take(&mut common));
        }
    }
    let at = |datacenter: &str| FailoverTarget {
        datacenter: datacenter.to_owned(),
        ..common.clone()
    };
    written.extend(
        entry
            .iter()
            .flat_map(|entry| &entry.datacenters)
            .map(|name| at(name)),
    );
    let Some(order) = setting(resolver, ORDER, caller) else {
        return written;
    };
    let (mut ordered, remote): (Vec<_>, Vec<_>) = written
        .into_iter()
        .partition(|to| to.datacenter.is_empty() || to.datacenter.eq_ignore_ascii_case(caller));
    for name in order.split_terminator(',').map(str::trim) {
        let before = ordered.len();
        ordered.extend(
            remote
                .iter()
                .filter(|to| to.datacenter.eq_ignore_ascii_case(name))
                .cloned(),
        );
        if ordered.len() == before {
            ordered.push(at(name));
        }
    }
    ordered
}

/// Returns whether the effect of a resolver depends on the caller's datacenter.
#[must_use]
pub fn names_datacenter(resolver: &ServiceResolver) -> bool {
    let mut targets = resolver
        .failover
        .keys()
        .flat_map(|subset| failover(resolver, subset, ""));
    targets.any(|to| !to.datacenter.is_empty())
        || resolver
            .redirect
            .as_ref()
            .is_some_and(|to| !to.datacenter.is_empty())
        || resolver
            .meta
            .keys()
            .any(|key| key.starts_with(ORDER) || key.starts_with(POLICY))
}

/// Checks the keys of a resolver's `Meta`.
pub(crate) fn validate(resolver: &ServiceResolver) -> Result<(), InvalidEntry> {
    for (key, value) in &resolver.meta {
        let number = |min: u32, max: u32| {
            let is_valid = value
                .parse()
                .is_ok_and(|number: u32| (min..=max).contains(&number));
            (!is_valid)
                .then(|| format!("must be a whole number from {min} to {max}, but is {value:?}"))
        };
        let problem = match key.strip_prefix(SPILL) {
            Some("below") => number(1, 100),
            Some("instances") => number(1, 1_000_000),
            Some("return-seconds") => number(0, 86_400),
            Some(_) => Some(format!(
                "is unknown; {SPILL} is followed by below, instances or return-seconds"
            )),
            None if key == STRICT && value.parse::<bool>().is_err() => {
                Some(format!("must be true or false, but is {value:?}"))
            }
            None if key == ORDER || key == POLICY => {
                Some("must end with the name of a datacenter".to_owned())
            }
            None if key.starts_with(ORDER) && resolver.redirect.is_some() => {
                Some("excludes Redirect".to_owned())
            }
            None if key.starts_with(ORDER)
                && !value
                    .split_terminator(',')
                    .map(str::trim)
                    .all(is_datacenter) =>
            {
                Some(format!(
                    "must list datacenters, separated by commas, but is {value:?}"
                ))
            }
            None if key.starts_with(POLICY) && !POLICIES.contains(&value.as_str()) => Some(
                format!("must be one of {}, but is {value:?}", POLICIES.join(", ")),
            ),
            None => None,
        };
        if let Some(problem) = problem {
            return Err(InvalidEntry(format!("Meta: {key} {problem}")));
        }
    }
    Ok(())
}
