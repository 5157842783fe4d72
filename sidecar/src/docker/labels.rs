//! Reads `SERVICE_KEY` and `SERVICE_PORT_KEY` from the labels and variables of a container, with
//! Registrator's precedence: a label over a variable, and a port's own key over the general one.

use std::collections::BTreeMap;

use super::container::Container;

/// The metadata that Callboard itself reads. Any other variable may hold a secret, and no judge of
/// names and values finds them all.
const KEYS_FROM_VARIABLES: [&str; 3] = ["protocol", "version", "zone"];

/// What may become metadata, which every caller can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum MetaSource {
    /// Labels, and the variables for version, zone and protocol
    All,
    /// Labels only
    Labels,
}

/// One label or variable.
#[derive(Clone, Copy)]
pub(super) struct Label<'a> {
    /// As the user wrote it.
    pub(super) name: &'a str,
    pub(super) value: &'a str,
    pub(super) is_for_port: bool,
    is_variable: bool,
}

impl Label<'_> {
    /// The error for a value that cannot be used.
    pub(super) fn invalid(&self, expected: &str) -> String {
        format!("{} is {:?}; expected {expected}", self.name, self.value)
    }

    /// Registrator takes every value for yes.
    pub(super) fn is_on(&self) -> bool {
        !["false", "no", "0"].contains(&&*self.value.to_ascii_lowercase())
    }

    /// Whether it is kept out of the metadata, where it would have this key.
    pub(super) fn is_withheld(&self, key: &str, source: MetaSource) -> bool {
        self.is_variable && (source == MetaSource::Labels || !KEYS_FROM_VARIABLES.contains(&key))
    }

    /// Splits the value at commas. `\,` stands for a comma.
    pub(super) fn items(&self) -> Vec<String> {
        let mut items: Vec<String> = Vec::new();
        for part in self.value.split(',') {
            match items.last_mut() {
                Some(last) if last.ends_with('\\') => {
                    last.pop();
                    last.extend([",", part]);
                }
                _ => items.push(part.to_owned()),
            }
        }

        let trimmed = items.iter().map(|item| item.trim().to_owned());
        trimmed.filter(|item| !item.is_empty()).collect()
    }
}

/// Labels by their key in lower case, such as `check_http`.
pub(super) type Keys<'a> = BTreeMap<String, Label<'a>>;

#[derive(Default)]
pub(super) struct Labels<'a> {
    pub(super) general: Keys<'a>,
    pub(super) by_port: BTreeMap<u16, Keys<'a>>,
}

impl<'a> Labels<'a> {
    pub(super) fn of(container: &'a Container) -> Result<Labels<'a>, String> {
        let mut labels = Labels::default();
        let variables = container.config.env.iter().flatten();
        for (name, value) in variables.filter_map(|pair| pair.split_once('=')) {
            labels.add(name, value, true)?;
        }
        for (name, value) in container.config.labels.iter().flatten() {
            labels.add(name, value, false)?;
        }
        Ok(labels)
    }

    /// The keys that apply to a port. An empty value unsets a key.
    pub(super) fn for_port(&self, port: u16) -> Keys<'a> {
        let mut keys = self.general.clone();
        keys.extend(self.by_port.get(&port).cloned().unwrap_or_default());
        keys.retain(|_, label| !label.value.is_empty());
        keys
    }

    fn add(&mut self, name: &'a str, value: &'a str, is_variable: bool) -> Result<(), String> {
        let Some(rest) = name.strip_prefix("SERVICE_") else {
            return Ok(());
        };

        let with_port = rest
            .split_once('_')
            .filter(|(first, _)| first.parse::<u64>().is_ok());
        let (keys, key) = match with_port {
            Some((digits, key)) => {
                let port = digits.parse().ok().filter(|port| *port != 0);
                let port = port.ok_or_else(|| format!("{name} names no port from 1 to 65535"))?;
                (self.by_port.entry(port).or_default(), key)
            }
            None => (&mut self.general, rest),
        };

        let label = Label {
            name,
            value: value.trim(),
            is_for_port: with_port.is_some(),
            is_variable,
        };
        keys.insert(key.to_ascii_lowercase(), label);
        Ok(())
    }
}

/// Whether the keys ask for a registration. Applications have variables such as `SERVICE_URL` for
/// purposes of their own.
pub(super) fn ask_for_registration(keys: &Keys<'_>) -> bool {
    let mut set = keys.iter().filter(|(_, label)| !label.value.is_empty());
    set.any(|(key, label)| {
        let is_known = matches!(key.as_str(), "name" | "tags" | "id") || key.starts_with("check_");
        is_known || (!label.is_variable && key != "ignore")
    })
}
