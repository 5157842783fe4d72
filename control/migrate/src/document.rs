//! The contents of a registry that can be copied to another one, and the difference between two.
//! Pure.
//!
//! A row contains only what users have written: no indexes and no empty fields. Generated ids are
//! kept but not compared. As JSON, this is the file of `export`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use callboard_proto::check::SERF_HEALTH;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::json::{digest, without_defaults};

/// The version of the document format.
const FORMAT: u32 = 1;

/// The kind of a row, in the order of writing: rows that others refer to come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RowKind {
    /// A policy, by name.
    Policy,
    /// A role, by name.
    Role,
    /// An auth method, by name.
    AuthMethod,
    /// A binding rule, by its contents.
    BindingRule,
    /// A token, by accessor id.
    Token,
    /// A node, by name.
    Node,
    /// An instance, by node and id.
    Service,
    /// A check, by node and id.
    Check,
    /// A config entry, by kind and name.
    Config,
    /// A prepared query, by name.
    Query,
    /// A key.
    Key,
}

impl RowKind {
    /// All kinds, in the order of writing.
    pub const ALL: [RowKind; 11] = [
        RowKind::Policy,
        RowKind::Role,
        RowKind::AuthMethod,
        RowKind::BindingRule,
        RowKind::Token,
        RowKind::Node,
        RowKind::Service,
        RowKind::Check,
        RowKind::Config,
        RowKind::Query,
        RowKind::Key,
    ];

    /// Whether rows of this kind belong to access control.
    pub(crate) fn is_acl(self) -> bool {
        self <= RowKind::Token
    }

    /// Whether the registry generates an id for rows of this kind.
    pub(crate) fn has_id(self) -> bool {
        matches!(
            self,
            RowKind::Policy | RowKind::Role | RowKind::BindingRule | RowKind::Query
        )
    }

    /// The name of the kind.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            RowKind::Policy => "policy",
            RowKind::Role => "role",
            RowKind::AuthMethod => "auth-method",
            RowKind::BindingRule => "binding-rule",
            RowKind::Token => "token",
            RowKind::Node => "node",
            RowKind::Service => "service",
            RowKind::Check => "check",
            RowKind::Config => "config",
            RowKind::Query => "query",
            RowKind::Key => "key",
        }
    }
}

/// A row.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Row {
    /// The kind.
    pub(crate) noun: RowKind,
    /// The name.
    pub(crate) name: String,
    /// The contents.
    pub(crate) value: Packed,
}

impl std::fmt::Display for Row {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.id().fmt(f)
    }
}

impl Row {
    pub(crate) fn id(&self) -> RowId {
        RowId {
            noun: self.noun,
            name: self.name.clone(),
        }
    }
}

/// What identifies a row.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowId {
    /// The kind.
    pub noun: RowKind,
    /// The name.
    pub name: String,
}

impl RowId {
    pub(crate) fn key(name: &str) -> RowId {
        RowId {
            noun: RowKind::Key,
            name: name.to_owned(),
        }
    }

    /// Whether the row says who may do something.
    pub(crate) fn grants(&self) -> bool {
        self.noun.is_acl()
            || (self.noun == RowKind::Config && self.name.starts_with("service-intentions/"))
    }
}

impl std::fmt::Display for RowId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.noun.as_str(), self.name)
    }
}

/// The reasons for refused rows.
pub type Refused = BTreeMap<RowId, String>;

/// A JSON value as text, which takes a tenth of the memory.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "Value", into = "Value")]
pub(crate) struct Packed(Arc<str>);

impl Packed {
    /// The length of the JSON, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn unpack(&self) -> Value {
        serde_json::from_str(&self.0).expect("the text was written from a parsed value")
    }
}

impl From<Value> for Packed {
    fn from(value: Value) -> Packed {
        Packed(value.to_string().into())
    }
}

impl From<Packed> for Value {
    fn from(packed: Packed) -> Value {
        packed.unpack()
    }
}

/// The contents of a registry.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RegistryContents {
    rows: BTreeMap<(RowKind, String), Packed>,
    /// The objects that are missing from the rows or incomplete, with the reason.
    pub(crate) lost: BTreeSet<String>,
    /// The config entries that have more than their rows, and that a write would damage.
    pub(crate) abridged: BTreeSet<String>,
    /// Whether access control is enabled and was read.
    pub(crate) has_acl: bool,
    /// Whether intentions are not config entries, as before Consul 1.9.
    pub(crate) has_legacy_intentions: bool,
    /// Notes on what no copy includes, such as locks.
    pub(crate) left: BTreeSet<String>,
    /// The nodes that run an agent, which keeps its own row.
    pub(crate) agents: BTreeSet<String>,
}

/// The file format.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    callboard_export: u32,
    rows: Vec<Row>,
    #[serde(default)]
    left: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    lost: BTreeSet<String>,
}

/// How a row differs from the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// The target does not have the row.
    Added,
    /// The target has other contents.
    Changed,
    /// The target has the same contents.
    Same,
    /// Only the target has the row.
    Extra,
}

impl RegistryContents {
    /// Adds a row.
    pub(crate) fn put(&mut self, noun: RowKind, name: impl Into<String>, value: Value) {
        self.rows.insert((noun, name.into()), value.into());
    }

    /// The contents of a row.
    pub(crate) fn get(&self, noun: RowKind, name: &str) -> Option<Value> {
        self.rows.get(&(noun, name.to_owned())).map(Packed::unpack)
    }

    /// Removes a row.
    pub(crate) fn remove(&mut self, noun: RowKind, name: &str) {
        self.rows.remove(&(noun, name.to_owned()));
    }

    /// Takes out the keys, and returns those with a prefix.
    pub(crate) fn take_keys(&mut self, prefix: &str) -> BTreeMap<String, Packed> {
        let keys = self
            .rows
            .split_off(&(RowKind::Key, String::new()))
            .into_iter();
        keys.map(|((_, name), value)| (name, value))
            .filter(|(name, _)| name.starts_with(prefix))
            .collect()
    }

    /// The names and contents of the rows of a kind.
    pub(crate) fn of(&self, noun: RowKind) -> Vec<(String, Value)> {
        let rows = self
            .rows
            .range((noun, String::new())..)
            .take_while(|((kind, _), _)| *kind == noun);
        rows.map(|((_, name), value)| (name.clone(), value.unpack()))
            .collect()
    }

    /// The digest of the compared part of a row; 0 if it is absent.
    pub(crate) fn mark(&self, row: &RowId) -> u64 {
        self.get(row.noun, &row.name).map_or(0, |value| {
            let mut compared = comparable(row.noun, value).unwrap_or_default();
            compared.sort_all_objects();
            digest(&[compared.to_string().as_bytes()])
        })
    }

    /// What a copy lacks, with the reasons.
    pub fn omissions(&self) -> impl Iterator<Item = &String> {
        self.left.iter().chain(&self.lost)
    }

    /// Notes an object that is missing from the rows or incomplete.
    pub(crate) fn lose(&mut self, what: impl Into<String>) {
        self.lost.insert(what.into());
    }

    /// Notes something that no copy includes.
    pub(crate) fn leave(&mut self, what: impl Into<String>) {
        self.left.insert(what.into());
    }

    /// The number of rows.
    #[must_use]
    pub fn count(&self) -> usize {
        self.rows.len()
    }

    /// The differences to a target, in the order of writing.
    pub(crate) fn differences(&self, target: &RegistryContents) -> Vec<(Change, Row)> {
        let row = |(noun, name): &(RowKind, String), value: &Packed| Row {
            noun: *noun,
            name: name.clone(),
            value: value.clone(),
        };

        // Equal texts are the usual case, and need not be parsed.
        let ours = self.rows.iter().map(|(key, value)| {
            let change = match target.rows.get(key) {
                None => Change::Added,
                Some(known) if known == value => Change::Same,
                Some(known)
                    if comparable(key.0, known.unpack()) == comparable(key.0, value.unpack()) =>
                {
                    Change::Same
                }
                Some(_) => Change::Changed,
            };
            (change, row(key, value))
        });

        let theirs = target
            .rows
            .iter()
            .filter(|(key, _)| !self.rows.contains_key(*key));
        ours.chain(theirs.map(|(key, value)| (Change::Extra, row(key, value))))
            .collect()
    }

    /// Removes the rows of nodes that run an agent in the target, which keeps its own row.
    /// Instances on them are kept, unless the node is dead here: then the host has moved, and
    /// they are outdated.
    pub(crate) fn without_nodes(mut self, agents: &BTreeSet<String>) -> Self {
        for agent in agents {
            let prefix = format!("{agent}/");
            // This check is among the rows only while it fails.
            if self
                .get(RowKind::Check, &format!("{prefix}{SERF_HEALTH}"))
                .is_some()
            {
                let is_on_node = |noun| matches!(noun, RowKind::Service | RowKind::Check);
                self.rows
                    .retain(|(noun, name), _| !(is_on_node(*noun) && name.starts_with(&prefix)));
            }
            if self.rows.remove(&(RowKind::Node, agent.clone())).is_some() {
                self.left.insert(format!(
                    "node {agent}: the target has an agent with this name, which keeps its own row"
                ));
            }
        }
        self
    }

    /// Formats the document.
    ///
    /// # Errors
    /// When a row cannot be encoded.
    pub fn document(&self) -> Result<String, serde_json::Error> {
        let rows = self.rows.iter().map(|((noun, name), value)| Row {
            noun: *noun,
            name: name.clone(),
            value: value.clone(),
        });
        let document = Document {
            callboard_export: FORMAT,
            rows: rows.collect(),
            left: self.left.clone(),
            lost: self.lost.clone(),
        };
        serde_json::to_string_pretty(&document)
    }

    /// Parses a document.
    ///
    /// # Errors
    /// Says what is wrong with the text.
    pub fn parse(text: &str) -> Result<Self, String> {
        let document: Document = serde_json::from_str(text).map_err(|error| error.to_string())?;
        if document.callboard_export != FORMAT {
            return Err(format!(
                "unsupported format {}; accepted: {FORMAT}",
                document.callboard_export
            ));
        }

        let mut contents = Self {
            left: document.left,
            lost: document.lost,
            ..Self::default()
        };
        for row in document.rows {
            let name = row.name.clone();
            if !row.value.unpack().is_object() {
                return Err(format!("the value of {row} is not an object"));
            }
            if contents
                .rows
                .insert((row.noun, row.name), row.value)
                .is_some()
            {
                return Err(format!("{} {name:?} occurs twice", row.noun.as_str()));
            }
        }
        Ok(contents)
    }
}

/// The part of a row that is compared. It leaves out what changes by itself (a check's output),
/// generated ids, and defaults, which some versions omit.
pub(crate) fn comparable(noun: RowKind, mut value: Value) -> Option<Value> {
    if let Some(members) = value.as_object_mut() {
        let ignored: &[&str] = match noun {
            RowKind::Check => &["Output"],
            RowKind::Token => &["AccessorID", "AuthMethod"],
            noun if noun.has_id() => &["ID"],
            _ => &[],
        };
        for member in ignored {
            members.remove(*member);
        }
    }
    without_defaults(&value)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::json::kept;

    #[test]
    fn differences_are_found() {
        let mut source = RegistryContents::default();
        let mut target = RegistryContents::default();
        source.put(RowKind::Key, "a", json!({"Value": "x"}));
        source.put(RowKind::Key, "b", json!({"Value": "x"}));
        source.put(
            RowKind::Check,
            "n/c",
            json!({"Status": "passing", "Output": "now"}),
        );
        source.put(RowKind::Policy, "p", json!({}));
        target.put(RowKind::Key, "b", json!({"Value": "y"}));
        target.put(RowKind::Key, "c", json!({}));
        target.put(
            RowKind::Check,
            "n/c",
            json!({"Status": "passing", "Output": "then", "Timeout": 0, "Hidden": false}),
        );
        let found: Vec<(Change, RowKind, String)> = source
            .differences(&target)
            .into_iter()
            .map(|(change, row)| (change, row.noun, row.name))
            .collect();
        let expect = [
            (Change::Added, RowKind::Policy, "p".to_owned()),
            (Change::Same, RowKind::Check, "n/c".to_owned()),
            (Change::Added, RowKind::Key, "a".to_owned()),
            (Change::Changed, RowKind::Key, "b".to_owned()),
            (Change::Extra, RowKind::Key, "c".to_owned()),
        ];
        assert_eq!(found, expect);
    }

    #[test]
    fn empty_fields_are_removed() {
        let row = json!({
            "ID": "a",
            "Tags": [],
            "Meta": {},
            "Proxy": {"Expose": {}, "Mode": ""},
            "Port": 0,
            "x": 1,
        });
        assert_eq!(
            kept(&row, &["ID", "Tags", "Meta", "Proxy", "Port", "Nope"]),
            json!({"ID": "a", "Port": 0})
        );
    }

    #[test]
    fn empty_entries_of_maps_count() {
        for row in [
            json!({"Subsets": {"all": {}}}),
            json!({"Meta": {"a": ""}}),
            json!({"Config": {"on": false}}),
        ] {
            assert_eq!(kept(&row, &["Subsets", "Meta", "Config"]), row);
            assert_eq!(comparable(RowKind::Config, row.clone()), Some(row));
        }
    }

    #[test]
    fn a_document_in_another_format_is_rejected() {
        for (text, part) in [
            ("{}", "callboard_export"),
            (
                r#"{"callboard_export": 2, "rows": []}"#,
                "unsupported format 2",
            ),
            (r#"{"callboard_export": 1, "rows": [], "more": 1}"#, "more"),
        ] {
            let error = RegistryContents::parse(text).unwrap_err();
            assert!(error.contains(part), "{error}");
        }
        let row = r#"{"noun": "key", "name": "a", "value": {}}"#;
        let twice = format!(r#"{{"callboard_export": 1, "rows": [{row}, {row}]}}"#);
        assert!(
            RegistryContents::parse(&twice)
                .unwrap_err()
                .contains("twice")
        );
    }

    proptest! {
        /// An exported document can be parsed again and has no difference to itself.
        #[test]
        fn a_document_can_be_parsed_again(names in proptest::collection::vec((0usize..11, "[a-z/]{0,6}", any::<u32>()), 0..20)) {
            let mut contents = RegistryContents::default();
            for (noun, name, value) in names {
                contents.put(RowKind::ALL[noun], name, json!({"Value": value}));
            }
            contents.leave("something");
            let read = RegistryContents::parse(&contents.document().unwrap()).unwrap();
            prop_assert_eq!(&read, &contents);
            prop_assert!(read.differences(&contents).iter().all(|(change, _)| *change == Change::Same));
        }
    }
}
