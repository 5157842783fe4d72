//! Intentions: which of them applies to a call.
//!
//! An intention names a source (the caller) and a destination (the called service); `*` matches
//! any. Of the intentions that match a call, the most specific one applies, where an exact
//! destination outranks an exact source. Without a match the default applies. Used by the HTTP API,
//! and by services that authorize calls.

use percent_encoding::percent_decode_str;

pub use crate::config_entry::intentions::{ANY, precedence};
use crate::config_entry::{Action, Permission, ServiceIntentions, SourceIntention};

/// One intention of a config entry.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Intention<'a> {
    /// The called service, or `*`.
    pub destination: &'a str,
    /// The caller, and the action for it.
    pub source: &'a SourceIntention,
}

/// The known side of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The caller.
    Source,
    /// The called service.
    Destination,
}

fn covers(pattern: &str, name: &str) -> bool {
    pattern == ANY || pattern.eq_ignore_ascii_case(name)
}

impl<'a> Intention<'a> {
    /// The intentions of several entries, in any order.
    pub fn all(
        entries: impl IntoIterator<Item = &'a ServiceIntentions>,
    ) -> impl Iterator<Item = Intention<'a>> {
        entries.into_iter().flat_map(|entry| {
            entry.sources.iter().map(|source| Intention {
                destination: &entry.name,
                source,
            })
        })
    }

    /// Its precedence.
    #[must_use]
    pub fn precedence(&self) -> u8 {
        precedence(&self.source.name, self.destination)
    }

    /// Returns whether it matches a call.
    #[must_use]
    pub fn fits(&self, source: &str, destination: &str) -> bool {
        covers(&self.source.name, source) && covers(self.destination, destination)
    }

    /// Returns whether it can match a call of which one side is known.
    #[must_use]
    pub fn concerns(&self, end: End, name: &str) -> bool {
        match end {
            End::Source => covers(&self.source.name, name),
            End::Destination => covers(self.destination, name),
        }
    }

    /// Consul's wording of the reason for a decision by this intention. `layer` is `L4` or `L7`.
    fn reason(&self, layer: &str, effect: std::fmt::Arguments<'_>) -> String {
        format!(
            "Matched {layer} intention: default/{} => default/{} (Precedence: {}, {effect})",
            self.source.name,
            self.destination,
            self.precedence()
        )
    }

    /// The sort key: precedence, then the order in lists.
    fn rank(&self) -> (std::cmp::Reverse<u8>, &'a str, &'a str) {
        (
            std::cmp::Reverse(self.precedence()),
            self.destination,
            &self.source.name,
        )
    }
}

/// Sorts intentions by precedence.
#[must_use]
pub fn sorted<'a>(all: impl IntoIterator<Item = Intention<'a>>) -> Vec<Intention<'a>> {
    let mut all: Vec<Intention<'a>> = all.into_iter().collect();
    all.sort_by(|one, other| one.rank().cmp(&other.rank()));
    all
}

/// The decision about a call.
#[derive(Debug, Clone, PartialEq)]
pub enum IntentionDecision<'a> {
    /// An intention allows or denies it.
    Matched(Intention<'a>, Action),
    /// An intention with permissions: each request must be checked.
    ByRequest(Intention<'a>, &'a [Permission]),
    /// No intention matches.
    Default(Action),
}

impl IntentionDecision<'_> {
    /// Returns whether every request is allowed.
    #[must_use]
    pub fn is_allowed(&self) -> bool {
        matches!(
            self,
            IntentionDecision::Matched(_, Action::Allow)
                | IntentionDecision::Default(Action::Allow)
        )
    }

    /// The reason, as readable text.
    #[must_use]
    pub fn reason(&self) -> String {
        match self {
            Self::Matched(intention, action) => {
                let action = action.as_str().to_uppercase();
                intention.reason("L4", format_args!("Action: {action}"))
            }
            Self::ByRequest(intention, permissions) => {
                intention.reason("L7", format_args!("Permissions: {}", permissions.len()))
            }
            Self::Default(_) => "Default behavior configured by ACLs".to_owned(),
        }
    }
}

/// Decides a call.
#[must_use]
pub fn decide<'a>(
    all: impl IntoIterator<Item = Intention<'a>>,
    source: &str,
    destination: &str,
    default: Action,
) -> IntentionDecision<'a> {
    let matching = all
        .into_iter()
        .filter(|intention| intention.fits(source, destination));
    let Some(intention) = matching.min_by_key(Intention::rank) else {
        return IntentionDecision::Default(default);
    };

    match intention.source.action {
        Some(action) => IntentionDecision::Matched(intention, action),
        None => IntentionDecision::ByRequest(intention, &intention.source.permissions),
    }
}

/// The service named by a SPIFFE id of the mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceId {
    /// The name of the mesh.
    pub trust_domain: String,
    /// The service.
    pub service: String,
}

impl ServiceId {
    /// Parses `spiffe://DOMAIN/ns/NAMESPACE/dc/DATACENTER/svc/SERVICE`, optionally with
    /// `/ap/PARTITION` in front.
    #[must_use]
    pub fn parse(uri: &str) -> Option<ServiceId> {
        let (trust_domain, path) = uri.strip_prefix("spiffe://")?.split_once('/')?;

        // Only the partition and the namespace `default` exist.
        let path = path.strip_prefix("ap/default/").unwrap_or(path);
        let segments: Vec<&str> = path.split('/').collect();
        let ["ns", "default", "dc", datacenter, "svc", service] = segments[..] else {
            return None;
        };

        let service = percent_decode_str(service).decode_utf8().ok()?.into_owned();
        if trust_domain.is_empty() || datacenter.is_empty() || service.is_empty() {
            return None;
        }
        Some(ServiceId {
            trust_domain: trust_domain.to_owned(),
            service,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn name() -> impl Strategy<Value = String> {
        proptest::sample::select(vec!["*", "a", "b", "c"]).prop_map(str::to_owned)
    }

    fn entries() -> impl Strategy<Value = Vec<ServiceIntentions>> {
        let source = (name(), any::<bool>()).prop_map(|(name, allow)| SourceIntention {
            name,
            action: Some(if allow { Action::Allow } else { Action::Deny }),
            ..SourceIntention::default()
        });
        let sources = proptest::collection::btree_map(name(), source, 0..4);
        proptest::collection::btree_map(name(), sources, 0..4).prop_map(|entries| {
            let entry =
                |(name, sources): (String, std::collections::BTreeMap<String, SourceIntention>)| {
                    let sources = sources
                        .into_iter()
                        .map(|(name, source)| SourceIntention { name, ..source })
                        .collect();
                    ServiceIntentions {
                        name,
                        sources,
                        ..ServiceIntentions::default()
                    }
                };
            entries.into_iter().map(entry).collect()
        })
    }

    /// A literal implementation: look for the two names, then for each with `*` in place of one,
    /// then for two `*`.
    fn naive(entries: &[ServiceIntentions], source: &str, destination: &str) -> Option<Action> {
        for (to, from) in [
            (destination, source),
            (destination, ANY),
            (ANY, source),
            (ANY, ANY),
        ] {
            for entry in entries.iter().filter(|entry| entry.name == to) {
                if let Some(found) = entry.sources.iter().find(|found| found.name == from) {
                    return found.action;
                }
            }
        }
        None
    }

    proptest! {
        #[test]
        fn the_one_that_names_more_counts(entries in entries(), source in "[abcd]", destination in "[abcd]", open in any::<bool>()) {
            let default = if open { Action::Allow } else { Action::Deny };
            let expected = naive(&entries, &source, &destination).unwrap_or(default);
            let decision = decide(Intention::all(&entries), &source, &destination, default);
            prop_assert_eq!(decision.is_allowed(), expected == Action::Allow);
        }

        #[test]
        fn matching_one_end_finds_all_that_can_decide(entries in entries(), source in "[abc]", destination in "[abc]") {
            let whole = decide(Intention::all(&entries), &source, &destination, Action::Deny);
            for (end, name) in [(End::Source, &source), (End::Destination, &destination)] {
                let some = Intention::all(&entries).filter(|intention| intention.concerns(end, name));
                prop_assert_eq!(&decide(some, &source, &destination, Action::Deny), &whole);
            }
        }

        #[test]
        fn any_text_is_read_or_not(uri in ".{0,80}") {
            let _ = ServiceId::parse(&uri);
            let _ = ServiceId::parse(&format!("spiffe://x/ns/default/dc/dc1/svc/{uri}"));
        }
    }

    #[test]
    fn ids_are_read() {
        let service = |uri: &str| ServiceId::parse(uri).map(|id| id.service);
        assert_eq!(
            service("spiffe://x/ns/default/dc/dc1/svc/a").as_deref(),
            Some("a")
        );
        assert_eq!(
            service("spiffe://x/ap/default/ns/default/dc/dc1/svc/a%2Fb").as_deref(),
            Some("a/b")
        );
        for bad in [
            "",
            "a",
            "spiffe://x",
            "spiffe://x/svc/a",
            "spiffe:///ns/default/dc/d/svc/a",
            "spiffe://x/ns/other/dc/d/svc/a",
            "spiffe://x/ns/default/dc/d/svc/",
            "spiffe://x/ns/default/dc/d/svc/%ff",
        ] {
            assert_eq!(service(bad), None, "{bad}");
        }
    }

    #[test]
    fn reasons_name_the_intention() {
        let entry = ServiceIntentions {
            name: "web".into(),
            sources: vec![SourceIntention {
                name: "a".into(),
                action: Some(Action::Deny),
                ..SourceIntention::default()
            }],
            ..ServiceIntentions::default()
        };
        let decision = decide(Intention::all([&entry]), "a", "web", Action::Allow);
        let expected =
            "Matched L4 intention: default/a => default/web (Precedence: 9, Action: DENY)";
        assert_eq!(decision.reason(), expected);
        assert!(decide(Intention::all([&entry]), "b", "web", Action::Allow).is_allowed());
    }
}
