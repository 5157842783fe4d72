//! The compiled rules of one service, and their result for one call.

use std::sync::Arc;
use std::time::Duration;

use callboard_proto::config_entry::Algorithm;
use callboard_proto::spill::{self, Spill};
use http::HeaderMap;

use super::branch::Branch;
use super::call_view::CallView;
use super::change::{HeaderChanges, Rewrite};
use super::hash::{Hashes, NewCookie};
use super::matcher::Matcher;
use super::split::Split;
use super::subset::Subset;
use super::visit::{Versions, Visitor};
use crate::retry::RetryPolicy;

/// Where calls finally go: endpoints of one service.
#[derive(Debug)]
pub struct Target {
    /// The service; in another datacenter `NAME.service.DATACENTER.consul`.
    pub service: Arc<str>,
    /// A subset of its endpoints; none for all.
    pub subset: Option<Subset>,
    /// The algorithm; none for the application's choice.
    pub algorithm: Option<Algorithm>,
    /// The sources of a call's hash.
    pub hashes: Hashes,
    /// The timeout for opening a connection.
    pub connect_timeout: Option<Duration>,
    /// The timeout of a whole call.
    pub request_timeout: Option<Duration>,
    /// Maximum number of connections to one endpoint.
    pub connections_max: Option<u32>,
    /// Other targets in order of preference, which get the calls that this one cannot take.
    pub failover: Vec<usize>,
    /// When calls move to those targets, and how fast they return.
    pub(crate) spill: Spill,
    /// The bounds of its ring, if the algorithm has one.
    pub(crate) ring_size: RingSize,
    /// Whether it keeps its share of a split while it has no usable endpoint.
    pub(super) is_strict_subset: bool,
}

/// The minimum and maximum number of points on a hash ring.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RingSize {
    pub(crate) points_min: u32,
    pub(crate) points_max: u32,
}

impl Target {
    /// Returns its datacenter, if that is not the client's.
    #[must_use]
    pub fn datacenter(&self) -> Option<&str> {
        spill::split(&self.service).1
    }
}

/// The actions that a route applies to its calls.
#[derive(Debug)]
pub struct Action {
    pub(super) split: Option<Split>,
    pub(super) branches: Vec<Branch>,
    /// The replacement for the matched path.
    pub rewrite: Option<Rewrite>,
    /// Changes to the request.
    pub request: HeaderChanges,
    /// Changes to the response.
    pub response: HeaderChanges,
    /// The timeout of a whole call.
    pub timeout: Option<Duration>,
    /// The retry policy.
    pub retry: Option<RetryPolicy>,
}

impl Action {
    /// Returns the position of each target with its share of the calls. The shares add up to 1.
    pub fn shares(&self) -> impl Iterator<Item = (usize, f64)> {
        let total: u64 = self.branches.iter().map(|branch| branch.weight).sum();
        self.branches
            .iter()
            .map(move |branch| (branch.target, branch.weight as f64 / total as f64))
    }
}

/// The rules of one service.
#[derive(Debug)]
pub struct Rules {
    pub(super) service: Arc<str>,
    // The last route matches every call.
    pub(super) routes: Vec<(Matcher, Action)>,
    pub(super) targets: Vec<Target>,
    // The hash sources of the service itself, which keep a client on its side of a split.
    pub(super) hashes: Hashes,
    // Present while a release is in effect.
    pub(crate) versions: Option<Versions>,
    pub(super) skipped: Vec<String>,
}

/// The result of the rules for one call.
#[derive(Debug)]
pub struct Chosen<'a> {
    /// The position of the target in [`Rules::targets`].
    pub target: usize,
    /// The position of the route.
    pub route: usize,
    /// The further actions of the route.
    pub action: &'a Action,
    /// The hash of the call, if it has one.
    pub hash: Option<u64>,
    /// A cookie for the response.
    pub cookie: Option<NewCookie>,
    /// Whether the call asks the new version of a release for an asset of a page of the old one.
    pub(crate) is_old_asset: bool,
    branch: &'a Branch,
}

impl Rules {
    /// Returns the positions of the targets that get a share of the calls of any route.
    pub(crate) fn chosen_targets(&self) -> impl Iterator<Item = usize> {
        let branches = self.routes.iter().flat_map(|(_, action)| &action.branches);
        branches
            .filter(|branch| branch.weight > 0)
            .map(|branch| branch.target)
    }

    /// Returns the service.
    #[must_use]
    pub fn service(&self) -> &Arc<str> {
        &self.service
    }

    /// Returns all targets.
    #[must_use]
    pub fn targets(&self) -> &[Target] {
        &self.targets
    }

    /// Describes the parts of the entries that are not followed: targets in peers.
    #[must_use]
    pub fn skipped(&self) -> &[String] {
        &self.skipped
    }

    /// Applies the rules to a call. `hash` is the application's own, which takes precedence over
    /// the rules' sources. `turn` is any number that grows by one from call to call.
    #[must_use]
    pub fn choose(&self, call: &CallView<'_>, hash: Option<u64>, turn: u64) -> Chosen<'_> {
        self.choose_among(call, hash, None, turn, |_| true)
    }

    /// Returns the position of the first route that matches. The last one matches every call.
    pub(crate) fn route_of(&self, call: &CallView<'_>) -> usize {
        let mut routes = self.routes.iter();
        let matching = routes.position(|(matcher, _)| matcher.matches(call));
        matching.unwrap_or(self.routes.len() - 1)
    }

    /// Returns whether `other` may take the share of a split that `target` cannot serve.
    pub(crate) fn may_stand_in(&self, other: usize, target: usize) -> bool {
        !self.targets[target].is_strict_subset
            && other != target
            && self.targets[other].service == self.targets[target].service
    }

    /// Routes one call: finds its route, chooses a branch of the route's traffic split, and
    /// computes the hash by which the load balancer then chooses an endpoint of that target.
    ///
    /// `application_hash` is the application's own affinity key, which overrides the configured
    /// hash policies. `turn` grows by one from call to call. `has_usable_endpoint` takes a position
    /// in [`Self::targets`].
    pub(crate) fn choose_among(
        &self,
        call: &CallView<'_>,
        application_hash: Option<u64>,
        visitor: Option<Visitor>,
        turn: u64,
        has_usable_endpoint: impl Fn(usize) -> bool,
    ) -> Chosen<'_> {
        let route = self.route_of(call);
        let (_, action) = &self.routes[route];

        // Calls with the same hash take the same branch, so a user does not alternate between
        // versions. Calls without a hash are spread by weight. If the policy hashes a cookie that
        // the call lacks, a new cookie may be made from `random`, to be set in the response.
        let random = crate::balance::hash::mix(turn);
        let (split_hash, mut cookie) = match application_hash {
            Some(hash) => (Some(hash), None),
            None => self.hashes.hash(call, random),
        };

        // A visitor without such a hash stays with one version of a release by a cookie of its own.
        let versions = visitor.and(self.versions.as_ref());
        let visit = versions.map(|versions| versions.visit(call, random));
        let sticky = visit
            .as_ref()
            .filter(|visit| split_hash.is_none() && visit.is_split(&action.branches));

        let position = match (&action.split, split_hash, sticky) {
            (None, ..) => 0,
            (Some(split), Some(hash), _) => split.by_hash(hash),
            (Some(split), None, Some(visit)) => visit
                .branch_of_page(&action.branches)
                .unwrap_or_else(|| split.by_hash(visit.number.into())),
            (Some(split), None, None) => split.by_turn(turn),
        };

        // If the chosen subset has no usable endpoint, another subset of the same service in this
        // split takes the call, unless the resolver forbids that or none is usable.
        let mut branch = &action.branches[position];
        if action.split.is_some() && !has_usable_endpoint(branch.target) {
            let draw = split_hash.unwrap_or(random);
            let substitute = self.substitute(action, branch.target, draw, &has_usable_endpoint);
            branch = substitute.unwrap_or(branch);
        }

        // The target may be another service, whose own hash policies then choose the endpoint.
        let target = &self.targets[branch.target];
        let mut endpoint_hash = split_hash;
        if application_hash.is_none() && !target.hashes.is_empty() {
            let (target_hash, target_cookie) = target.hashes.hash(call, random);
            endpoint_hash = target_hash.or(split_hash);
            cookie = target_cookie.or(cookie);
        }

        Chosen {
            target: branch.target,
            route,
            action,
            hash: endpoint_hash,
            cookie: cookie.or_else(|| sticky?.cookie(branch.target)),
            is_old_asset: action.split.is_none()
                && visit.is_some_and(|it| it.is_old_asset_at(branch.target)),
            branch,
        }
    }

    /// Chooses by weight among the branches that may take the calls of `unserved`, a target without
    /// a usable endpoint. Returns `None` if there is none. The same `draw` gives the same branch.
    fn substitute<'a>(
        &self,
        action: &'a Action,
        unserved: usize,
        draw: u64,
        is_served: &impl Fn(usize) -> bool,
    ) -> Option<&'a Branch> {
        let weights = action.branches.iter().map(|other| {
            let qualifies = self.may_stand_in(other.target, unserved) && is_served(other.target);
            if qualifies { other.weight } else { 0 }
        });
        let split = Split::new(&weights.collect::<Vec<_>>())?;

        // The hashes that led to the unserved target share one arc of the circle. Rotated, they
        // spread over all of it.
        Some(&action.branches[split.by_hash(draw.rotate_left(32))])
    }
}

impl Chosen<'_> {
    /// Changes the request headers: first as the splitters say, then as the route says.
    pub fn change_request(&self, headers: &mut HeaderMap) {
        for changes in &self.branch.request {
            changes.apply(headers);
        }
        self.action.request.apply(headers);
    }

    /// Whether [`Self::change_response`] may change anything.
    pub(crate) fn changes_response(&self) -> bool {
        let is_set = |changes: &HeaderChanges| !changes.is_empty();
        self.cookie.is_some()
            || is_set(&self.action.response)
            || self.branch.response.iter().any(is_set)
    }

    /// Changes the response headers in the same way, and adds the cookie if there is one.
    pub fn change_response(&self, headers: &mut HeaderMap) {
        for changes in &self.branch.response {
            changes.apply(headers);
        }
        self.action.response.apply(headers);
        if let Some(cookie) = self.cookie.as_ref().and_then(NewCookie::header) {
            headers.append(http::header::SET_COOKIE, cookie);
        }
    }
}
