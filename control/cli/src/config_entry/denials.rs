//! Finds the callers from which a change of intentions takes calls away. Pure.

use std::collections::BTreeMap;

use callboard_proto::ServiceName;
use callboard_proto::config_entry::{Action, ConfigEntry, ServiceIntentions};
use callboard_proto::intention::{ANY, Intention, IntentionDecision, decide};

/// `calling` has the callers and services between which calls were lately reported. The pairs that
/// an intention names count too, because a nightly job makes no call at the moment.
pub(super) fn warnings<'a>(
    before: &'a [ConfigEntry],
    after: &[ConfigEntry],
    default: Action,
    calling: impl Iterator<Item = (&'a str, &'a str)>,
) -> Vec<String> {
    let [before, after] = [before, after].map(intentions);

    // By pair, whether it has calls.
    let mut pairs = BTreeMap::new();
    for named in before
        .iter()
        .filter(|it| it.source.name != ANY && it.destination != ANY)
    {
        pairs.insert(key(&named.source.name, named.destination), false);
    }
    // Callers from outside the mesh have no name, and no intention decides for them.
    for (caller, service) in calling.filter(|(caller, _)| is_name(caller)) {
        pairs.insert(key(caller, service), true);
    }

    let [before, after] = [before, after].map(ByEnds::new);
    let mut warnings = Vec::new();
    for ([caller, service], has_calls) in pairs {
        let [old, new] = [&before, &after].map(|all| all.decide(&caller, &service, default));
        let Some(effect) = effect(&old, &new) else {
            continue;
        };
        warnings.push(if has_calls {
            format!("this {effect} {caller}, which calls {service} now")
        } else {
            format!("this {effect} {caller}, which may call {service} now, but has not lately")
        });
    }
    warnings
}

/// Intentions by their source and their destination, so that a decision looks at only a few.
struct ByEnds<'a>(BTreeMap<[String; 2], Vec<Intention<'a>>>);

impl<'a> ByEnds<'a> {
    fn new(intentions: Vec<Intention<'a>>) -> Self {
        let mut by_ends = BTreeMap::<_, Vec<_>>::new();
        for intention in intentions {
            let ends = key(&intention.source.name, intention.destination);
            by_ends.entry(ends).or_default().push(intention);
        }
        ByEnds(by_ends)
    }

    fn decide(&self, caller: &str, service: &str, default: Action) -> IntentionDecision<'a> {
        let fitting = [(caller, service), (ANY, service), (caller, ANY), (ANY, ANY)]
            .into_iter()
            .filter_map(|(source, destination)| self.0.get(&key(source, destination)));
        decide(fitting.flatten().copied(), caller, service, default)
    }
}

fn key(caller: &str, service: &str) -> [String; 2] {
    [caller, service].map(str::to_ascii_lowercase)
}

fn is_name(caller: &str) -> bool {
    !caller.starts_with('(') && ServiceName::parse(caller).is_ok()
}

fn intentions(entries: &[ConfigEntry]) -> Vec<Intention<'_>> {
    Intention::all(entries.iter().filter_map(as_intentions)).collect()
}

fn as_intentions(entry: &ConfigEntry) -> Option<&ServiceIntentions> {
    match entry {
        ConfigEntry::Intentions(intentions) => Some(intentions),
        _ => None,
    }
}

/// The verb for what a caller loses; none if it loses nothing.
fn effect(old: &IntentionDecision<'_>, new: &IntentionDecision<'_>) -> Option<&'static str> {
    use IntentionDecision::ByRequest;
    match (old, new) {
        _ if new.is_allowed() => None,
        (ByRequest(_, old), ByRequest(_, new)) => {
            (old != new).then_some("changes the permissions of")
        }
        (_, ByRequest(..)) => old.is_allowed().then_some("may deny some requests of"),
        (ByRequest(..), _) => Some("denies"),
        _ => old.is_allowed().then_some("denies"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The entries of `SOURCE>DESTINATION:ACTION …`, in which a path stands for a permission.
    fn entries(text: &str) -> Vec<ConfigEntry> {
        let entry = |word: &str| {
            let [source, name, action] = word.split(['>', ':']).collect::<Vec<_>>()[..] else {
                panic!("{word}");
            };
            let mut source: Value = json!({"Name": source});
            if action.starts_with('/') {
                source["Permissions"] = json!([{"Action": "allow", "HTTP": {"PathExact": action}}]);
            } else {
                source["Action"] = action.into();
            }
            let entry = json!({"Kind": "service-intentions", "Name": name, "Sources": [source]});
            ConfigEntry::parse(entry.to_string().as_bytes()).unwrap()
        };
        text.split_whitespace().map(entry).collect()
    }

    #[test]
    fn each_way_to_lose_calls_is_named_and_no_other_change() {
        const DENIES: &str = "this denies a, which calls db now";
        for (before, after, default, expected) in [
            ("a>db:allow", "", Action::Deny, DENIES),
            ("a>db:allow", "", Action::Allow, ""),
            ("a>db:allow", "*>db:allow", Action::Deny, ""),
            ("a>*:allow", "a>*:allow *>db:deny", Action::Deny, DENIES),
            ("", "*>*:deny", Action::Allow, DENIES),
            ("a>db:/x", "", Action::Deny, DENIES),
            ("a>db:deny", "", Action::Deny, ""),
            ("", "a>db:/x", Action::Deny, ""),
            ("a>db:/x", "a>db:/x", Action::Deny, ""),
            (
                "A>DB:allow",
                "a>db:/x",
                Action::Deny,
                "this may deny some requests of a, which calls db now",
            ),
            (
                "a>db:/x",
                "a>db:/y",
                Action::Deny,
                "this changes the permissions of a, which calls db now",
            ),
            (
                "job>web:allow",
                "",
                Action::Deny,
                "this denies job, which may call web now, but has not lately",
            ),
        ] {
            let calling = [("a", "db"), ("(outside)", "db")].into_iter();
            let found = warnings(&entries(before), &entries(after), default, calling).concat();
            assert_eq!(found, expected, "from {before} to {after}");
        }
    }
}
