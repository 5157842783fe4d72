//! Compares descriptions key by key, and says their differences in words. Pure.

use std::collections::{BTreeMap, BTreeSet};

use callboard_proto::site::{Description, Settings, Unit, UnitKind};
use serde_json::{Value, json};

/// One value of a description.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    /// The address of a host.
    Host(String),
    /// That a service, the first name, runs on a host.
    Unit(String, String),
    /// A key of such a unit.
    Key(String, String, Vec<String>),
}

/// A value that differs; `None` stands for its absence.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Difference {
    place: Place,
    old: Option<Value>,
    new: Option<Value>,
}

/// The keys of a unit, as the file has them.
pub(super) fn keys_of_unit(unit: &Unit) -> Settings {
    let own = [
        ("command", json!(unit.command)),
        ("sdk", json!((unit.kind == UnitKind::Sdk).then_some(true))),
        ("workdir", json!(unit.workdir)),
        ("user", json!(unit.user)),
        ("env", json!(unit.env)),
        ("secrets", json!(unit.secrets)),
        ("version", json!(unit.version)),
        ("stop_signal", json!(unit.stop_signal)),
        ("forward_signal", json!(unit.forward_signal)),
    ];

    let mut keys = unit.settings.clone();
    for (key, value) in own {
        if !value.is_null() && value != json!([]) {
            keys.insert(key.to_owned(), value);
        }
    }
    keys
}

/// The values in a table and in its inner tables, by their paths. A list is one value.
pub(super) fn leaves(table: &Settings) -> BTreeMap<Vec<String>, Value> {
    let mut found = BTreeMap::new();
    for (key, value) in table {
        let Some(inner) = value.as_object() else {
            found.insert(vec![key.clone()], value.clone());
            continue;
        };
        for (mut path, value) in leaves(inner) {
            path.insert(0, key.clone());
            found.insert(path, value);
        }
    }
    found
}

fn values(description: &Description) -> BTreeMap<Place, Value> {
    let mut values = BTreeMap::new();
    for (name, address) in &description.hosts {
        values.insert(Place::Host(name.clone()), json!(address));
    }
    for (service, host, unit) in description.units() {
        values.insert(Place::Unit(service.into(), host.into()), Value::Null);
        for (key, value) in leaves(&keys_of_unit(unit)) {
            values.insert(Place::Key(service.into(), host.into(), key), value);
        }
    }
    values
}

pub(super) fn differences(old: &Description, new: &Description) -> Vec<Difference> {
    let [old, new] = [old, new].map(values);
    let places: BTreeSet<&Place> = old.keys().chain(new.keys()).collect();
    let compared = places.into_iter().map(|place| Difference {
        place: place.clone(),
        old: old.get(place).cloned(),
        new: new.get(place).cloned(),
    });
    compared.filter(|it| it.old != it.new).collect()
}

/// The changes from `seen` to `live` that `file` lacks, and so would undo.
pub(super) fn undone(
    seen: &Description,
    live: &Description,
    file: &Description,
) -> Vec<Difference> {
    let wanted = values(file);
    let mut unseen = differences(seen, live);
    unseen.retain(|change| wanted.get(&change.place) != change.new.as_ref());
    unseen
}

/// One line for each difference. Hosts with the same difference share it.
pub(super) fn in_words(differences: &[Difference]) -> Vec<String> {
    let whole_units: BTreeSet<&Place> = differences.iter().map(|it| &it.place).collect();
    let mut lines = Vec::new();
    // By the words before and after the hosts, in the order of the services.
    let mut hosts_by_words: BTreeMap<(&str, String, String), Vec<&str>> = BTreeMap::new();

    for Difference { place, old, new } in differences {
        let (service, host, before, after) = match place {
            Place::Host(name) => {
                lines.push(match new.as_ref().and_then(Value::as_str) {
                    Some(address) if old.is_none() => format!("add the host {name} at {address}"),
                    Some(address) => format!("move the host {name} to {address}"),
                    None => format!("remove the host {name}"),
                });
                continue;
            }
            Place::Unit(service, host) if new.is_some() => {
                (service, host, format!("add {service} on"), String::new())
            }
            Place::Unit(service, host) => (
                service,
                host,
                format!("remove {service} from"),
                String::new(),
            ),
            Place::Key(service, host, _)
                if whole_units.contains(&Place::Unit(service.clone(), host.clone())) =>
            {
                continue;
            }
            Place::Key(service, host, key) => {
                let [old, new] = [old, new].map(|value| shown(value.as_ref()));
                let change = format!(": {} from {old} to {new}", key.join("."));
                (service, host, format!("change {service} on"), change)
            }
        };
        let hosts = hosts_by_words.entry((service, before, after));
        hosts.or_default().push(host);
    }

    for ((_, before, after), hosts) in hosts_by_words {
        lines.push(format!("{before} {}{after}", hosts.join(", ")));
    }
    lines
}

fn shown(value: Option<&Value>) -> String {
    value.map_or_else(|| "unset".to_owned(), Value::to_string)
}

#[cfg(test)]
mod tests {
    use callboard_common::site_file::SiteFile;

    use super::*;

    /// `web` on both hosts, with further lines.
    fn site(more: &str) -> Description {
        let text = format!(
            "hosts = {{ h1 = '::1', h2 = '::2' }}
            [services.web]\nhosts = ['h1', 'h2']\ncommand = 'app'\n{more}"
        );
        SiteFile::parse(&text).unwrap().description
    }

    const DB: &str = "[services.db]\nhosts = ['h1']\ncommand = 'db'";

    #[test]
    fn hosts_with_the_same_change_share_a_line() {
        let old = site(&format!("env.A = 1\n{DB}"));
        let new = site("timeouts.drain = '5s'\nenv.A = 1\non.h2.env.A = 2");
        assert_eq!(
            in_words(&differences(&old, &new)),
            [
                "remove db from h1",
                r#"change web on h2: env.A from "1" to "2""#,
                r#"change web on h1, h2: timeouts.drain from unset to "5s""#,
            ]
        );
    }

    #[test]
    fn only_a_file_that_lacks_an_unseen_change_undoes_it() {
        for (seen, live, file, is_undone) in [
            ("", DB, "version = 2", true),
            (DB, "", DB, true),
            (DB, DB, "", false),
            ("", "version = 2", "version = 3", true),
            ("", "version = 2", "version = 2\nenv.A = 1", false),
            ("env.A = 1", "", "env.A = 1\nversion = 2", true),
        ] {
            let found = undone(&site(seen), &site(live), &site(file));
            assert_eq!(!found.is_empty(), is_undone, "{seen}; {live}; {file}");
        }
    }
}
