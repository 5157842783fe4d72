//! The calls between the services of a site, and the intentions that allow them.

use std::collections::{BTreeMap, BTreeSet};

use super::description::{Description, Unit};
use super::state::Site;
use crate::config_entry::{Action, ServiceIntentions, SourceIntention};

/// Calls from one service to another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Call {
    /// The calling service.
    pub caller: String,
    /// The called service.
    pub service: String,
}

impl Description {
    /// The calls that need an intention.
    #[must_use]
    pub fn calls(&self) -> BTreeSet<Call> {
        let mut calls = BTreeSet::new();
        for (service, placements) in &self.services {
            for placement in placements {
                calls.extend(calls_of(service, &placement.unit));
            }
        }
        calls
    }
}

impl Site {
    /// The calls of the description, and those of the units that hosts still have from an earlier
    /// one.
    #[must_use]
    pub fn calls(&self) -> BTreeSet<Call> {
        let mut calls = self.description.calls();
        for (service, installed) in self.hosts.values().flat_map(|host| &host.units) {
            if let Some((unit, _)) = &installed.unit {
                calls.extend(calls_of(service, unit));
            }
        }
        calls
    }
}

fn calls_of(caller: &str, unit: &Unit) -> impl Iterator<Item = Call> {
    let inside = unit.upstreams().into_iter().filter(|it| !it.is_outside);
    inside.map(|upstream| Call {
        caller: caller.to_owned(),
        service: upstream.service,
    })
}

/// Returns the entries that change when the calls in `allowed` get an intention, and those in
/// `ended` lose theirs. An entry without sources is to be deleted.
///
/// An intention that denies, or that has permissions, is an operator's decision, and always stays.
#[must_use]
pub fn changed_intentions<'a>(
    stored: impl Fn(&str) -> Option<&'a ServiceIntentions>,
    allowed: &BTreeSet<Call>,
    ended: &BTreeSet<Call>,
) -> Vec<ServiceIntentions> {
    let mut entries = BTreeMap::new();
    for call @ Call { caller, service } in allowed.union(ended) {
        let entry = entries.entry(service).or_insert_with(|| {
            stored(service).cloned().unwrap_or(ServiceIntentions {
                name: service.clone(),
                ..ServiceIntentions::default()
            })
        });

        let is_caller = |source: &SourceIntention| source.name.eq_ignore_ascii_case(caller);
        if !allowed.contains(call) {
            let sources = &mut entry.sources;
            sources.retain(|source| !is_caller(source) || source.action != Some(Action::Allow));
        } else if !entry.sources.iter().any(is_caller) {
            entry.sources.push(SourceIntention {
                name: caller.clone(),
                action: Some(Action::Allow),
                ..SourceIntention::default()
            });
            entry.normalise();
        }
    }

    let is_changed = |entry: &ServiceIntentions| match stored(&entry.name) {
        Some(stored) => stored != entry,
        None => !entry.sources.is_empty(),
    };
    entries.into_values().filter(is_changed).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::site::UnitKind;

    fn calls(callers: &str) -> BTreeSet<Call> {
        let call = |caller: &str| Call {
            caller: caller.to_owned(),
            service: "db".to_owned(),
        };
        callers.split_whitespace().map(call).collect()
    }

    #[test]
    fn only_plain_permissions_are_added_and_removed() {
        let stored = json!({"Name": "db", "Sources": [
            {"Name": "denied", "Action": "deny"},
            {"Name": "limited", "Permissions": [{"Action": "allow", "HTTP": {"PathExact": "/"}}]},
            {"Name": "Old", "Action": "allow"},
        ]});
        let mut stored: ServiceIntentions = serde_json::from_value(stored).unwrap();
        stored.normalise();

        for (allowed, ended, expected) in [
            ("denied limited old", "", ""),
            ("", "denied limited absent", ""),
            ("old", "old", ""),
            ("new", "old", "denied limited new"),
        ] {
            let changed = changed_intentions(|_| Some(&stored), &calls(allowed), &calls(ended));
            let sources = changed.iter().flat_map(|entry| &entry.sources);
            let names: Vec<_> = sources.map(|source| &*source.name).collect();
            assert_eq!(names.join(" "), expected, "{allowed}; {ended}");
        }
    }

    #[test]
    fn every_form_of_an_upstream_or_route_is_a_call_unless_it_has_tls() {
        let settings = json!({
            "upstreams": ["A", "b=db:5432,tag=primary", {"service": "c", "listen": 1}, "x,tls",
                "x,tls-ca=/ca", {"service": "x", "tls_name": "n"}, {"query": "q"}, 7],
            "routes": ["h/p=d,strip", {"from": "h", "to": "e"}, {"to": {"service": "f"}}, "h=x,tls"],
        });
        let unit = Unit {
            kind: UnitKind::Edge,
            settings: serde_json::from_value(settings).unwrap(),
            ..Unit::default()
        };

        let called: Vec<_> = calls_of("edge", &unit).map(|call| call.service).collect();
        assert_eq!(called, ["a", "b", "c", "d", "e", "f"]);
    }
}
