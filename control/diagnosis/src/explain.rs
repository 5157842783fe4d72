//! Has the SDK follow the rules for one call, and says why it leaves instances out.
//!
//! The command `resolve` and the API share it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use callboard::balance::{Balancer, BalancerSettings, Endpoint, PickRequest, Policy, hash};
use callboard::call::route::CallView;
use callboard::internal::BalancerExt as _;
use callboard::internal::call::ResolvedRules;
use callboard::internal::route::{Chosen, Rules, Target};
use callboard::internal::watch::watched_endpoint;
use callboard::watch::Catalog;
use callboard_proto::CheckStatus;
use callboard_proto::api::health::ServiceEntry;
use callboard_proto::api::watched_entry::WatchedEntry;
use callboard_proto::check::{AggregatedStatus, NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use callboard_proto::config_entry::Algorithm;
use callboard_proto::config_entry::{ConfigEntry, EntryKind, Route};
use callboard_proto::instance::UDP_META;
use schemars::JsonSchema;
use serde::Serialize;

use crate::called::Called;

/// The kinds of config entries that clients follow.
pub const RULE_KINDS: [EntryKind; 4] = [
    EntryKind::ServiceResolver,
    EntryKind::ServiceSplitter,
    EntryKind::ServiceRouter,
    EntryKind::ServiceDefaults,
];

/// Everything that decides about the calls of a service.
#[derive(Debug)]
pub struct Facts {
    /// The rules; none if calls go to the service itself.
    pub rules: Option<Rules>,
    /// The conditions of the service's routes, see [`routes`].
    pub routes: Vec<String>,
    /// The instances of the service and of all services to which the rules lead.
    pub instances: BTreeMap<String, Vec<WatchedEntry>>,
    /// The services among them whose datacenter does not respond, or does not accept the token.
    pub cut_off: Vec<String>,
}

/// The client and the call to explain.
#[derive(Debug)]
pub struct Caller<'a> {
    /// The call.
    pub call: CallView<'a>,
    /// The zone of the client.
    pub zone: Option<&'a str>,
    /// The key by which the application chooses the instance, if it does.
    pub key: Option<&'a str>,
}

/// How a call is routed.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Explanation {
    /// The called service.
    pub service: String,
    /// The rules that apply, in order.
    pub steps: Vec<String>,
    /// The instances of all services that the rules reach, those that are called first.
    pub instances: Vec<Instance>,
}

/// An instance, and its part in the calls.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Instance {
    /// Its service.
    pub service: String,
    #[serde(rename = "ID")]
    /// Its id.
    pub id: String,
    /// Its node.
    pub node: String,
    /// Its address with its port.
    pub address: String,
    /// Its zone, or empty.
    pub zone: String,
    /// The status of its checks together.
    pub status: &'static str,
    /// The weight that counts in its status.
    pub weight: u32,
    /// Its share of the calls, in 0..=1.
    pub share: f64,
    /// Why it is not called, or why it is called although it is critical.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// The conditions of the routes as JSON, if an entry is the router of the service.
#[must_use]
pub fn routes(entry: &ConfigEntry, service: &str) -> Vec<String> {
    let ConfigEntry::Router(router) = entry else {
        return Vec::new();
    };
    if !router.name.eq_ignore_ascii_case(service) {
        return Vec::new();
    }
    let condition = |route: &Route| {
        let http = route
            .matches
            .as_ref()
            .and_then(|matches| matches.http.as_ref());
        http.and_then(|http| serde_json::to_string(http).ok())
            .unwrap_or_else(|| "every call".to_owned())
    };
    router.routes.iter().map(condition).collect()
}

/// The first line of a check's output that is not blank.
#[must_use]
pub fn first_line(output: &str) -> &str {
    output
        .lines()
        .map(str::trim)
        .find(|line| !line.is_empty())
        .unwrap_or("no output yet")
}

/// Shares of the calls, by the service, the ID and the node of an instance.
type Shares = BTreeMap<(String, String, String), f64>;

/// What following the rules for a call has found.
#[derive(Default)]
struct Trace<'a> {
    /// The rules that apply, in words.
    steps: Vec<String>,
    shares: Shares,
    /// The services that the call is led to, each with its target if there are rules.
    reached: Vec<(String, Option<&'a Target>)>,
    /// The services to which the chosen route can fail over.
    standby: BTreeSet<String>,
}

/// Explains how a client would route a call to a name: which rules apply, and which share of
/// such calls each instance gets, or why it gets none.
///
/// # Errors
/// If the SDK cannot build the rules.
pub fn explain(
    facts: Facts,
    called: &Called,
    caller: &Caller<'_>,
) -> Result<Explanation, callboard::Error> {
    let Facts {
        rules,
        routes,
        instances,
        cut_off,
    } = facts;
    let Caller { call, zone, key } = caller;
    let service = called.service.as_str();
    let key = key.map(|key| hash::key(key.as_bytes()));

    // The SDK's own balancers and rules decide, on a fixed catalog, so that the explanation cannot
    // differ from what a client does.
    let catalog = Catalog::default();
    for (name, entries) in &instances {
        let endpoints = entries.iter().map(watched_endpoint);
        catalog.set(name, endpoints.filter_map(|it| called.at_port(it)));
    }
    let mut settings = called.settings();
    settings.zone = zone.filter(|zone| !zone.is_empty()).map(str::to_owned);
    // An application that passes a key is taken to choose its instance by that key.
    if key.is_some() {
        settings.policy = Policy::DxHash;
    }
    let watched = catalog.clone();
    let watch = move |name: &_| Ok(watched.watch(name));
    let resolved = rules
        .map(|rules| ResolvedRules::build(rules, &settings, &watch))
        .transpose()?;

    let mut trace = Trace::default();
    for name in &cut_off {
        trace.steps.push(format!(
            "{name} cannot be read from its datacenter, so it is the last choice"
        ));
    }
    if let Some(resolved) = &resolved {
        // The turn is a client's running count of calls. This is a single call, so it is 0.
        let chosen = resolved.choose(call, key, 0);
        trace
            .steps
            .extend(route_step(&routes, chosen.route, service));
        trace.follow(resolved, &chosen, key.is_some(), &cut_off);
    } else {
        trace
            .steps
            .push(format!("no rules: calls go to the instances of {service}"));
        trace.divide(
            service,
            &catalog.balancer(service, settings.clone()),
            key,
            1.0,
        );
        trace.reached.push((service.to_owned(), None));
    }

    Ok(Explanation {
        service: service.to_owned(),
        instances: instance_rows(&instances, called, &trace, &settings),
        steps: trace.steps,
    })
}

/// Says which of the `routes` was chosen; none if the service has no router.
fn route_step(routes: &[String], chosen: usize, service: &str) -> Option<String> {
    let count = routes.len();
    match routes.get(chosen) {
        Some(route) => Some(format!("route {} of {count} matches: {route}", chosen + 1)),
        None if routes.is_empty() => None,
        None => Some(format!(
            "none of {count} routes matches: calls go to {service}"
        )),
    }
}

/// Returns each instance with its share of the calls, or the reason why it has none. The largest
/// shares come first.
fn instance_rows(
    instances: &BTreeMap<String, Vec<WatchedEntry>>,
    called: &Called,
    trace: &Trace<'_>,
    settings: &BalancerSettings,
) -> Vec<Instance> {
    let Trace {
        shares,
        reached,
        standby,
        ..
    } = trace;
    let mut rows = Vec::new();
    for (name, entries) in instances {
        // A service can be reached by several of its subsets.
        let is_reached = reached.iter().any(|(reached, _)| reached == name);
        let targets: Vec<&Target> = reached
            .iter()
            .filter(|(reached, _)| reached == name)
            .filter_map(|(_, target)| *target)
            .collect();

        for entry in entries {
            let listed = watched_endpoint(entry);
            let mismatch = called.mismatch(&listed);
            let found = called.at_port(listed.clone()).unwrap_or(listed);
            let share = share(shares, name, &found);
            let reason = if share > 0.0 && found.is_busy() {
                "none is healthy, and its check has only timed out".to_owned()
            } else if share > 0.0 && found.is_silent() {
                "none is healthy, and the registry has only lost contact with it".to_owned()
            } else if share > 0.0 {
                String::new()
            } else if is_reached {
                mismatch.unwrap_or_else(|| why_not(entry, &found, &targets, settings))
            } else if standby.contains(name) {
                format!("{name} is a failover, which is not needed")
            } else {
                format!("the rules do not lead this call to {name}")
            };
            rows.push(Instance {
                service: name.clone(),
                id: found.id().to_owned(),
                node: found.node().to_owned(),
                address: found.authority().to_owned(),
                zone: found.zone().unwrap_or_default().to_owned(),
                status: entry.status().as_str(),
                weight: found.weight_effective(),
                share,
                reason,
            });
        }
    }

    rows.sort_by(|a, b| {
        b.share
            .total_cmp(&a.share)
            .then_with(|| (&a.service, &a.id).cmp(&(&b.service, &b.id)))
    });
    rows
}

impl<'a> Trace<'a> {
    /// Follows the splits and the failover of the chosen route, and records each step and each
    /// instance's share of the calls.
    ///
    /// `has_key` says whether the application chooses its instance by a key. `cut_off` has the
    /// services that cannot be read from their datacenter.
    fn follow(
        &mut self,
        resolved: &'a ResolvedRules,
        chosen: &Chosen<'_>,
        has_key: bool,
        cut_off: &[String],
    ) {
        let targets = resolved.rules().targets();
        // The failovers are noted first, to explain the instances of those that get no call.
        for (target, _) in chosen.action.shares() {
            let failovers = targets[target].failover.iter();
            self.standby
                .extend(failovers.map(|other| targets[*other].service.to_string()));
        }

        // A call with a hash takes one branch of a split. A call with a new cookie has a random
        // hash, so such calls are divided like calls without one.
        let hash = chosen.hash.filter(|_| chosen.cookie.is_none());
        let (parts, sticky) = match hash {
            Some(_) => (
                vec![(chosen.target, 1.0)],
                ", always the same for this call's key",
            ),
            None => (resolved.split(chosen.action), ""),
        };

        for (target, part) in parts {
            let label = label(&targets[target]);
            if part == 0.0 {
                self.steps.push(format!(
                    "{label} has no healthy instance: the other subsets get its share"
                ));
                self.reached
                    .push((targets[target].service.to_string(), Some(&targets[target])));
                continue;
            }
            self.steps
                .push(format!("{} go to {label}{sticky}", percent(part)));

            // The target may pass some or all of its part on to its failovers.
            let mut serving = resolved.shares(target, cut_off);
            self.describe_failover(targets, target, &serving);
            if let Some(hash) = hash {
                serving = vec![(ResolvedRules::pick(&serving, hash), 1.0)];
            }

            for (position, share) in serving {
                let target = &targets[position];
                let name = target.service.to_string();
                let key = hash.filter(|_| picks_by_key(target, has_key));
                self.divide(&name, resolved.balancer(position), key, part * share);
                self.reached.push((name, Some(target)));
            }
        }
    }

    /// Adds a step for each failover among the targets that are `serving` the calls of `target`.
    fn describe_failover(&mut self, targets: &[Target], target: usize, serving: &[(usize, f64)]) {
        let keeps_some = serving.iter().any(|(position, _)| *position == target);
        let lack = if keeps_some {
            "too few healthy instances"
        } else {
            "no healthy instance"
        };

        for (failover, share) in serving.iter().filter(|(position, _)| *position != target) {
            let extent = if serving.len() > 1 {
                format!(" for {}", percent(*share))
            } else {
                String::new()
            };
            self.steps.push(format!(
                "{} has {lack}: its failover {} is used{extent}",
                label(&targets[target]),
                label(&targets[*failover])
            ));
        }
    }

    /// Gives a `part` of the calls to the endpoint of a key, or without one divides it among all
    /// endpoints of the balancer.
    fn divide(&mut self, service: &str, balancer: &Balancer, key: Option<u64>, part: f64) {
        let Some(key) = key else {
            for (member, share) in balancer.shares() {
                self.add_share(service, member.endpoint(), part * share);
            }
            return;
        };
        if let Ok(member) = balancer.choose(&PickRequest::hash(key), Arc::clone) {
            self.add_share(service, member.endpoint(), part);
        }
    }

    fn add_share(&mut self, service: &str, endpoint: &Endpoint, share: f64) {
        let (id, node) = endpoint.identity();
        let key = (service.to_owned(), id.to_owned(), node.to_owned());
        *self.shares.entry(key).or_default() += share;
    }
}

/// Whether the instances of a target are picked by the hash of the call. If the rules name no
/// algorithm, the application's own policy counts.
fn picks_by_key(target: &Target, has_key: bool) -> bool {
    target.algorithm.map_or(has_key, Algorithm::hashes)
}

fn share(shares: &Shares, service: &str, endpoint: &Endpoint) -> f64 {
    let (id, node) = endpoint.identity();
    shares
        .get(&(service.to_owned(), id.to_owned(), node.to_owned()))
        .copied()
        .unwrap_or_default()
}

/// A service with its subset.
fn label(target: &Target) -> String {
    match &target.subset {
        Some(subset) => format!("{}, subset {}", target.service, subset.name()),
        None => target.service.to_string(),
    }
}

/// A share as a percentage.
#[must_use]
pub fn percent(share: f64) -> String {
    let percent = share * 100.0;
    let text = if percent < 10.0 {
        format!("{percent:.2}")
    } else {
        format!("{percent:.1}")
    };
    format!("{} %", text.trim_end_matches('0').trim_end_matches('.'))
}

/// Says why an instance gets no calls, although the rules lead to its service.
fn why_not(
    entry: &ServiceEntry,
    endpoint: &Endpoint,
    targets: &[&Target],
    settings: &BalancerSettings,
) -> String {
    // A *hold* is the check by which a guarded release keeps calls from an instance. Holds and
    // maintenance are critical checks too, so they are looked for before failing ones.
    if let Some(hold) = entry.checks.iter().find(|check| check.is_hold()) {
        return first_line(&hold.notes).to_owned();
    }
    if entry.status() == AggregatedStatus::Maintenance {
        let is_maintenance =
            |id: &str| id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE);
        let notes = entry
            .checks
            .iter()
            .find(|check| is_maintenance(check.id.as_str()))
            .map(|check| &*check.notes);
        return format!(
            "in maintenance: {}",
            first_line(notes.unwrap_or("no reason"))
        );
    }

    let critical = entry
        .checks
        .iter()
        .find(|check| check.status == CheckStatus::Critical);
    if let Some(check) = critical {
        return format!("critical: {}: {}", check.name, first_line(&check.output));
    }

    // The instance is healthy, so the rules or the balancer pass it over.
    let subsets: Vec<_> = targets
        .iter()
        .map(|target| target.subset.as_ref())
        .collect();
    let is_in_no_subset = !subsets.is_empty()
        && subsets
            .iter()
            .all(|subset| subset.is_some_and(|subset| !subset.holds(endpoint)));
    if is_in_no_subset {
        let names: Vec<&str> = subsets
            .iter()
            .flatten()
            .map(|subset| subset.name())
            .collect();
        return format!("not in subset {}", names.join(" or "));
    }
    if endpoint.meta().contains_key(UDP_META) {
        return "its port is one of UDP".to_owned();
    }
    if endpoint.weight_effective() == 0 {
        return "drained: its weight is 0".to_owned();
    }
    match &settings.zone {
        Some(zone) if endpoint.zone() != Some(zone) => {
            format!("in another zone; the instances of {zone} suffice")
        }
        _ => "the key of the call belongs to another instance".to_owned(),
    }
}
