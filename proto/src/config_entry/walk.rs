//! Where the calls of a service go: the one meaning of routers, splitters and resolvers.
//!
//! A call takes one of the [routes](Walk::routes), then one of that route's [shares](Walk::shares),
//! and ends at a [target](Walk::target), which may have a [failover](Walk::failover). The SDK
//! compiles these steps to its rules, and a control node to the discovery chain that xDS sends.
//!
//! Names of services and datacenters are compared without regard to case.

use std::collections::BTreeSet;

use super::{FailoverTarget, Route, ServiceResolver, ServiceRouter, ServiceSplitter, Split, spill};
use crate::text::non_empty_or;

/// The maximum number of shares into which nested splitters divide calls.
pub const SHARES_MAX: usize = 10_000;
/// The weight of a whole splitter: weights count in steps of 0.01 %.
const WHOLE_SPLITTER: u64 = 10_000;
/// The weight of all calls, of which four nested splitters take exact shares. Deeper ones are
/// rounded up.
const ALL_CALLS: u64 = WHOLE_SPLITTER.pow(4);

/// The entries that route calls, by the name of their service in any case.
pub trait RoutingEntries {
    /// Returns the router of a service.
    fn router(&self, service: &str) -> Option<&ServiceRouter>;
    /// Returns the splitter of a service.
    fn splitter(&self, service: &str) -> Option<&ServiceSplitter>;
    /// Returns the resolver of a service.
    fn resolver(&self, service: &str) -> Option<&ServiceResolver>;
}

/// Why entries cannot be followed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WalkError {
    /// Splits lead back to the splitter of this service.
    #[error("splits of {0} form a cycle")]
    SplitCycle(String),
    /// Redirects lead back to this service.
    #[error("redirects of {0} form a cycle")]
    RedirectCycle(String),
    /// The splitters nested in that of this service have more than [`SHARES_MAX`] shares.
    #[error("{0} has more than {SHARES_MAX} shares")]
    TooManyShares(String),
    /// A subset is not defined.
    #[error("{service} has no subset {subset:?}")]
    NoSubset {
        /// The service.
        service: String,
        /// The subset.
        subset: String,
    },
    /// A service is redirected to a peer or a sameness group, which are not supported.
    #[error("{service} is redirected to {place}, which is not supported")]
    Elsewhere {
        /// The service.
        service: String,
        /// The peer or the group.
        place: String,
    },
}

/// A service as a route or a split names it, before its own entries apply.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Destination<'a> {
    /// The service.
    pub service: &'a str,
    /// Its subset; empty if the rule names none.
    pub subset: &'a str,
}

/// A part of the calls of a route, after all splitters.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Share<'a> {
    /// Where these calls go.
    pub destination: Destination<'a>,
    /// The weight among the shares of the route. It may be 0.
    pub weight: u64,
    /// The splits that lead here, from the outermost. Their header changes apply in this order.
    pub splits: Vec<&'a Split>,
    /// The services whose splitters have these splits.
    splitters: Vec<&'a str>,
}

impl Share<'_> {
    /// Returns the percentage of the calls of the route.
    #[must_use]
    pub fn percent(&self) -> f64 {
        self.weight as f64 / (ALL_CALLS / 100) as f64
    }
}

/// The instances that calls finally reach.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Target {
    /// Their service.
    pub service: String,
    /// A subset that its resolver defines; empty for all instances.
    pub subset: String,
    /// Their datacenter.
    pub datacenter: String,
}

/// Is equal for all spellings of one [`Target`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TargetKey {
    service: String,
    subset: String,
    datacenter: String,
}

impl Target {
    /// Returns what identifies it.
    #[must_use]
    pub fn key(&self) -> TargetKey {
        TargetKey {
            service: self.service.to_ascii_lowercase(),
            subset: self.subset.clone(),
            datacenter: self.datacenter.to_ascii_lowercase(),
        }
    }
}

/// Where calls go that a target cannot take.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Failover {
    /// Other targets, in the order of preference. Their own failover does not apply.
    pub targets: Vec<Target>,
    /// The peers that the entry names too. They are not supported, and are skipped.
    pub peers: Vec<String>,
}

/// Follows entries for a caller in one datacenter.
#[derive(Clone, Copy)]
pub struct Walk<'a> {
    entries: &'a dyn RoutingEntries,
    datacenter: &'a str,
}

impl<'a> Walk<'a> {
    /// `datacenter` is the caller's, or empty if that is not known.
    #[must_use]
    pub fn new(entries: &'a dyn RoutingEntries, datacenter: &'a str) -> Self {
        Self {
            entries,
            datacenter,
        }
    }

    /// Returns the routes of a service in their order. The last is not written in any entry: it
    /// takes the calls that match no other to the service itself.
    #[must_use]
    pub fn routes(&self, service: &'a str) -> Vec<(Option<&'a Route>, Destination<'a>)> {
        let itself = Destination {
            service,
            subset: "",
        };

        let mut routes = Vec::new();
        let router = self.entries.router(service);
        for route in router.iter().flat_map(|router| &router.routes) {
            let named = route.destination.as_ref().map(|to| Destination {
                service: non_empty_or(&to.service, service),
                subset: &to.service_subset,
            });
            routes.push((Some(route), named.unwrap_or(itself)));
        }
        routes.push((None, itself));
        routes
    }

    /// Divides the calls of a route by the splitter of its destination and those nested in it.
    /// Without a splitter there is one share. The order is that of the entries, and decides where a
    /// hash goes.
    ///
    /// # Errors
    /// For a cycle, and for more than [`SHARES_MAX`] shares.
    pub fn shares(&self, destination: Destination<'a>) -> Result<Vec<Share<'a>>, WalkError> {
        let mut pending = vec![Share {
            destination,
            weight: ALL_CALLS,
            splits: Vec::new(),
            splitters: Vec::new(),
        }];

        let mut shares = Vec::new();
        while let Some(share) = pending.pop() {
            match self.splitter_for(&share)? {
                Some(splitter) => {
                    let parts = splitter.splits.iter().map(|split| part_of(&share, split));
                    pending.extend(parts.rev());
                }
                None => shares.push(share),
            }

            if shares.len() + pending.len() > SHARES_MAX {
                return Err(WalkError::TooManyShares(destination.service.to_owned()));
            }
        }
        Ok(shares)
    }

    /// Returns the splitter that divides a share further.
    fn splitter_for(&self, share: &Share<'a>) -> Result<Option<&'a ServiceSplitter>, WalkError> {
        let Destination { service, subset } = share.destination;
        let is_own = |splitter: &&str| splitter.eq_ignore_ascii_case(service);

        // A subset, and a split to the splitter's own service, mean instances.
        if !subset.is_empty() || share.splitters.last().is_some_and(is_own) {
            return Ok(None);
        }
        if share.splitters.iter().any(is_own) {
            return Err(WalkError::SplitCycle(service.to_owned()));
        }

        // No registry stores a splitter without a weight, but a program can build one.
        let has_weight = |it: &&ServiceSplitter| it.splits.iter().any(|split| weight_of(split) > 0);
        Ok(self.entries.splitter(service).filter(has_weight))
    }

    /// Returns the target of a share: follows redirects, and applies the default subset.
    ///
    /// # Errors
    /// For a cycle, a subset that is not defined, and a redirect to a peer.
    pub fn target(&self, destination: Destination<'_>) -> Result<Target, WalkError> {
        self.resolve(self.place(destination.service, destination.subset, self.datacenter))
    }

    /// Returns the failover of a target.
    ///
    /// # Errors
    /// As [`Self::target`].
    pub fn failover(&self, primary: &Target) -> Result<Failover, WalkError> {
        let mut failover = Failover::default();
        let Some(resolver) = self.entries.resolver(&primary.service) else {
            return Ok(failover);
        };

        // Redirects and default subsets can lead to the same target twice, or back to the primary.
        let mut seen = BTreeSet::from([primary.key()]);
        for named in spill::failover(resolver, &primary.subset, self.datacenter) {
            if !named.peer.is_empty() {
                failover.peers.push(named.peer);
                continue;
            }

            let target = self.resolve(self.failover_place(primary, &named))?;
            if seen.insert(target.key()) {
                failover.targets.push(target);
            }
        }
        Ok(failover)
    }

    fn failover_place(&self, primary: &Target, named: &FailoverTarget) -> Target {
        let service = non_empty_or(&named.service, &primary.service);
        let datacenter = non_empty_or(&named.datacenter, &primary.datacenter);

        // A failover to the same service in another datacenter stays in its subset.
        let is_same_service = service.eq_ignore_ascii_case(&primary.service);
        let keeps_subset = is_same_service && !named.datacenter.is_empty();
        let inherited = if keeps_subset { &*primary.subset } else { "" };
        let subset = non_empty_or(&named.service_subset, inherited);
        self.place(service, subset, datacenter)
    }

    /// Follows the redirects of a place to their end, and completes its subset.
    fn resolve(&self, mut place: Target) -> Result<Target, WalkError> {
        let mut visited = BTreeSet::from([place.key()]);
        while let Some(next) = self.redirect(&place)? {
            if !visited.insert(next.key()) {
                return Err(WalkError::RedirectCycle(next.service));
            }
            place = next;
        }

        let resolver = self.entries.resolver(&place.service);
        if let Some(resolver) = resolver.filter(|_| place.subset.is_empty()) {
            place.subset.clone_from(&resolver.default_subset);
        }
        if place.subset.is_empty() || resolver.is_some_and(|it| it.has_subset(&place.subset)) {
            return Ok(place);
        }
        Err(WalkError::NoSubset {
            service: place.service,
            subset: place.subset,
        })
    }

    /// Returns the place to which a resolver redirects, if it is another one.
    fn redirect(&self, from: &Target) -> Result<Option<Target>, WalkError> {
        let resolver = self.entries.resolver(&from.service);
        let Some(redirect) = resolver.and_then(|entry| entry.redirect.as_ref()) else {
            return Ok(None);
        };

        // Unlike a failover target, a redirect has no alternative, so it cannot be skipped.
        let unsupported = non_empty_or(&redirect.peer, &redirect.sameness_group);
        if !unsupported.is_empty() {
            return Err(WalkError::Elsewhere {
                service: from.service.clone(),
                place: unsupported.to_owned(),
            });
        }

        // A subset belongs to its service, so a redirect to another service does not keep it.
        let service = non_empty_or(&redirect.service, &from.service);
        let keeps_subset = service.eq_ignore_ascii_case(&from.service);
        let inherited = if keeps_subset { &*from.subset } else { "" };
        let subset = non_empty_or(&redirect.service_subset, inherited);
        let datacenter = non_empty_or(&redirect.datacenter, &from.datacenter);

        // A redirect to a datacenter or a subset of the same service ends there.
        let to = self.place(service, subset, datacenter);
        Ok((to.key() != from.key()).then_some(to))
    }

    /// A target as a rule names it. The name `web.service.dc2.consul` has a datacenter of its own.
    fn place(&self, name: &str, subset: &str, datacenter: &str) -> Target {
        let is_local = |datacenter: &str| datacenter.eq_ignore_ascii_case(self.datacenter);
        let (service, datacenter) = match spill::split(name) {
            (service, Some(in_name)) if is_local(datacenter) => (service, in_name),
            _ => (name, datacenter),
        };

        let datacenter = if is_local(datacenter) {
            self.datacenter
        } else {
            datacenter
        };
        Target {
            service: service.to_owned(),
            subset: subset.to_owned(),
            datacenter: datacenter.to_owned(),
        }
    }
}

/// The part of a share that one split of its destination's splitter takes.
fn part_of<'a>(whole: &Share<'a>, split: &'a Split) -> Share<'a> {
    let splitter = whole.destination.service;
    Share {
        destination: Destination {
            service: non_empty_or(&split.service, splitter),
            subset: &split.service_subset,
        },
        weight: whole.weight.div_ceil(WHOLE_SPLITTER) * weight_of(split),
        splits: [&whole.splits[..], &[split]].concat(),
        splitters: [&whole.splitters[..], &[splitter]].concat(),
    }
}

/// Converts the percentage of a split into a part of [`WHOLE_SPLITTER`].
fn weight_of(split: &Split) -> u64 {
    (split.weight.clamp(0.0, 100.0) * 100.0).round() as u64
}
