//! Turns the text of the file into a description.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use callboard_proto::json::check_stored;
use callboard_proto::site::{Description, Settings, Unit, UnitKind};
use callboard_proto::{encoding, spelling};
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_path_to_error::Segment;

use super::keys::{EdgeKeys, Fault, ServiceKeys, fault};
use super::lines::{Lines, Mistake};
use super::names::{is_service, label};
use super::ports::{NODE_PORTS, collide, listeners};

/// The maximum size of the file, in bytes. Its description may be twice as large.
pub const SITE_BYTES_MAX: usize = 256 * 1024;

const HOSTS: &str = "hosts";
const SERVICES: &str = "services";
const EDGES: &str = "edges";

/// A file without a mistake, apart from those that only the sidecar finds in its settings.
#[derive(Debug)]
pub struct SiteFile {
    /// What it describes.
    pub description: Description,
    /// The lines of its keys.
    pub lines: Lines,
}

/// The table of the file that has a unit.
#[must_use]
pub fn section_of(unit: &Unit) -> &'static str {
    match unit.kind {
        UnitKind::Edge => EDGES,
        UnitKind::Sidecar | UnitKind::Sdk => SERVICES,
    }
}

impl SiteFile {
    /// Reads the text of a file.
    ///
    /// # Errors
    /// The first mistake.
    pub fn parse(text: &str) -> Result<SiteFile, Mistake> {
        let of_whole = |text: String| Mistake { line: 1, text };
        if text.len() > SITE_BYTES_MAX {
            return Err(of_whole(format!("it has more than {SITE_BYTES_MAX} bytes")));
        }

        let text = encoding::without_mark(text);
        let mut file = SiteFile {
            description: Description::default(),
            lines: Lines::of(text)?,
        };
        let tables: Value = toml::from_str(text).map_err(|it| of_whole(it.message().into()))?;
        check_stored("the file", &tables).map_err(of_whole)?;

        file.check_sections(&tables)?;
        file.read_hosts(&tables)?;
        for section in [SERVICES, EDGES] {
            for (name, table) in file.table(&tables, section)? {
                file.read_service([section, &name], table)?;
            }
        }
        file.check_ports()?;

        if serde_json::json!(file.description).to_string().len() > 2 * SITE_BYTES_MAX {
            return Err(of_whole(
                "too many services differ between their hosts".to_owned(),
            ));
        }
        Ok(file)
    }

    fn check_sections(&self, tables: &Value) -> Result<(), Mistake> {
        const SECTIONS: [&str; 3] = [HOSTS, SERVICES, EDGES];
        let mut keys = tables.as_object().into_iter().flat_map(Settings::keys);
        match keys.find(|key| !SECTIONS.contains(&key.as_str())) {
            Some(key) => {
                let reason =
                    "unknown table; the file has [hosts], [services.NAME] and [edges.NAME]";
                Err(self.lines.mistake(&[key], reason))
            }
            None => Ok(()),
        }
    }

    fn table(&self, tables: &Value, section: &str) -> Result<Settings, Mistake> {
        match tables.get(section) {
            None => Ok(Settings::new()),
            Some(Value::Object(table)) => Ok(table.clone()),
            Some(_) => Err(self.lines.mistake(&[section], "expected a table")),
        }
    }

    fn read_hosts(&mut self, tables: &Value) -> Result<(), Mistake> {
        let mut names_by_address = BTreeMap::new();
        for (name, value) in self.table(tables, HOSTS)? {
            let wrong = |reason: &str| self.lines.mistake(&[HOSTS, &name], reason);
            if label(&name).map_err(wrong)? != name {
                return Err(wrong("write the name in lower case"));
            }

            let address = value.as_str().and_then(|it| it.parse::<IpAddr>().ok());
            let address = address.filter(|it| !it.is_unspecified() && !it.is_multicast());
            let address = address.ok_or_else(|| wrong("expected the IP address of the host"))?;
            if let Some(other) = names_by_address.insert(address, name.clone()) {
                return Err(wrong(&format!("{other} has this address too")));
            }
            self.description.hosts.insert(name, address);
        }

        // An empty file would remove everything, and is more likely the result of a failed command.
        if self.description.hosts.is_empty() {
            return Err(self.lines.mistake(&[HOSTS], "the file names no host"));
        }
        Ok(())
    }

    fn read_service(&mut self, path: [&str; 2], table: Value) -> Result<(), Mistake> {
        let [section, name] = path;
        if !is_service(name) || name == "consul" {
            let reason = "a name has up to 63 small letters, digits, - and _, and is not consul";
            return Err(self.lines.mistake(&path, reason));
        }
        if self.description.services.contains_key(name) {
            return Err(self.lines.mistake(&path, "a service has this name too"));
        }

        let at = |host: &str, (key, why): Fault| self.lines.mistake_on(path, host, &key, &why);
        let (hosts, common) = unit_of(section, &table).map_err(|it| at("", it))?;
        let differences = table["on"].as_object().cloned().unwrap_or_default();
        self.check_hosts(&hosts, &differences)
            .map_err(|it| at("", it))?;

        let mut units = Vec::new();
        for host in &hosts {
            let Some(difference) = differences.get(host) else {
                units.push((host, common.clone()));
                continue;
            };
            let mut merged = table.clone();
            merge(&mut merged, difference);
            let (_, unit) = unit_of(section, &merged).map_err(|it| at(host, it))?;
            units.push((host, unit));
        }

        for (host, unit) in units {
            self.description.place(name, host, unit);
        }
        Ok(())
    }

    fn check_hosts(&self, hosts: &BTreeSet<String>, differences: &Settings) -> Result<(), Fault> {
        let known = &self.description.hosts;
        if hosts.is_empty() {
            return Err(fault(HOSTS, "name a host, or remove the whole table"));
        }
        if let Some(host) = hosts.iter().find(|it| !known.contains_key(*it)) {
            let guess = spelling::nearest(known.keys(), host);
            let guess = guess.map(|near| format!("; did you mean {near}?"));
            let reason = format!("[hosts] has no {host}{}", guess.unwrap_or_default());
            return Err(fault(HOSTS, reason));
        }

        for (host, keys) in differences {
            let path = vec!["on".to_owned(), host.clone()];
            if !hosts.contains(host) {
                return Err((path, "this is none of its `hosts`".to_owned()));
            }
            if keys.get(HOSTS).or(keys.get("on")).is_some() {
                return Err((path, "`hosts` and `on` cannot differ".to_owned()));
            }
        }
        Ok(())
    }

    fn check_ports(&self) -> Result<(), Mistake> {
        let mut taken: BTreeMap<(&str, u16), Vec<(&str, SocketAddr)>> = BTreeMap::new();
        for (service, host, unit) in self.description.units() {
            for (key, address) in listeners(unit) {
                let port = address.port();
                let holders = taken.entry((host, port)).or_default();
                let other = holders.iter().find(|(_, it)| collide(*it, address));
                let node = NODE_PORTS.contains(&port).then_some("the control node");

                if let Some(holder) = node.or(other.map(|(name, _)| *name)) {
                    let reason = format!("{holder} has the port {port} on {host} already");
                    let table = [section_of(unit), service];
                    return Err(self.lines.mistake_on(table, host, &[key.into()], &reason));
                }
                holders.push((service, address));
            }
        }
        Ok(())
    }
}

fn unit_of(section: &str, table: &Value) -> Result<(BTreeSet<String>, Unit), Fault> {
    if !table.is_object() {
        let reason = format!("expected a table such as [{section}.web]");
        return Err((Vec::new(), reason));
    }
    if section == EDGES {
        decode::<EdgeKeys>(table)?.into_unit()
    } else {
        decode::<ServiceKeys>(table)?.into_unit()
    }
}

fn decode<T: DeserializeOwned>(table: &Value) -> Result<T, Fault> {
    serde_path_to_error::deserialize(table).map_err(|error| {
        let keys = error.path().iter().map_while(|segment| match segment {
            Segment::Map { key } => Some(key.clone()),
            _ => None,
        });
        (keys.collect(), error.inner().to_string())
    })
}

/// Tables are merged key by key. Every other value, also a list, is replaced.
fn merge(value: &mut Value, difference: &Value) {
    let (Some(table), Some(keys)) = (value.as_object_mut(), difference.as_object()) else {
        *value = difference.clone();
        return;
    };
    for (key, inner) in keys {
        merge(table.entry(key).or_insert(Value::Null), inner);
    }
}
