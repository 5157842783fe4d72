//! The topics of changes, as clients see them: what to read again, without the change itself.

use std::collections::BTreeSet;

use callboard_cluster::acl::Access;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::config_entry::EntryKind;
use callboard_proto::text::Text;
use callboard_proto::{NodeName, ServiceName};
use callboard_registry::AclTopic;
use serde::{Serialize, Serializer};

/// The maximum number of names of one kind in a set. More become one subject without a name.
const NAMES_MAX: usize = 100;

/// Something that changed. Without its name it stands for all of its kind.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// Anything may have changed.
    All,
    /// The instances of a service, their checks and their nodes.
    Service(Option<ServiceName>),
    /// A node, its instances and its checks.
    Node(Option<NodeName>),
    /// A key.
    Key(Option<Text>),
    /// Config entries of one kind.
    Config(EntryKind),
    /// A table of access control.
    Acl(AclTopic),
    /// The root certificates of the mesh.
    Roots,
    /// Sessions.
    Sessions,
    /// Prepared queries.
    Queries,
    /// The settings of automatic server management.
    Autopilot,
    /// The leader.
    Leader,
    /// The members of the cluster, or their status.
    Members,
    /// User events.
    Events,
    /// The change log has new rows.
    Changes,
}

impl Subject {
    /// Whether a caller may know of it. A subject without a name tells no more than the index does.
    fn is_readable(&self, access: &Access) -> bool {
        match self {
            Subject::Service(Some(name)) => {
                access.may(Resource::Service, name.as_str(), Level::Read)
            }
            Subject::Node(Some(name)) => access.may(Resource::Node, name.as_str(), Level::Read),
            Subject::Key(Some(key)) => access.may(Resource::Key, key, Level::Read),
            _ => true,
        }
    }

    fn parts(&self) -> (&'static str, Option<&str>) {
        match self {
            Subject::All => ("all", None),
            Subject::Service(name) => ("service", name.as_ref().map(ServiceName::as_str)),
            Subject::Node(name) => ("node", name.as_ref().map(NodeName::as_str)),
            Subject::Key(key) => ("kv", key.as_deref()),
            Subject::Config(kind) => ("config", Some(kind.as_str())),
            Subject::Acl(table) => ("acl", Some(table_name(*table))),
            Subject::Roots => ("roots", None),
            Subject::Sessions => ("sessions", None),
            Subject::Queries => ("queries", None),
            Subject::Autopilot => ("autopilot", None),
            Subject::Leader => ("leader", None),
            Subject::Members => ("members", None),
            Subject::Events => ("events", None),
            Subject::Changes => ("changes", None),
        }
    }
}

fn table_name(table: AclTopic) -> &'static str {
    match table {
        AclTopic::Tokens => "tokens",
        AclTopic::Policies => "policies",
        AclTopic::Roles => "roles",
        AclTopic::AuthMethods => "auth-methods",
        AclTopic::BindingRules => "binding-rules",
    }
}

/// A list of the topic and, if there is one, the name.
impl Serialize for Subject {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.parts() {
            (topic, Some(name)) => serializer.collect_seq([topic, name]),
            (topic, None) => serializer.collect_seq([topic]),
        }
    }
}

/// A bounded set of subjects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Subjects {
    set: BTreeSet<Subject>,
    #[serde(skip)]
    services: usize,
    #[serde(skip)]
    nodes: usize,
    #[serde(skip)]
    keys: usize,
}

impl Subjects {
    /// Anything may have changed.
    #[must_use]
    pub fn all() -> Subjects {
        Subjects {
            set: BTreeSet::from([Subject::All]),
            ..Subjects::default()
        }
    }

    /// Adds a subject.
    pub fn add(&mut self, subject: Subject) {
        if self.set.contains(&Subject::All) {
            return;
        }

        let (every, count) = match &subject {
            Subject::Service(_) => (Subject::Service(None), &mut self.services),
            Subject::Node(_) => (Subject::Node(None), &mut self.nodes),
            Subject::Key(_) => (Subject::Key(None), &mut self.keys),
            Subject::All => {
                *self = Subjects::all();
                return;
            }
            _ => {
                self.set.insert(subject);
                return;
            }
        };

        // The subject without a name covers all names, and replaces them when they become too many.
        if *count > NAMES_MAX || self.set.contains(&every) || !self.set.insert(subject.clone()) {
            return;
        }
        *count += 1;
        if *count > NAMES_MAX || subject == every {
            let kind = std::mem::discriminant(&every);
            self.set
                .retain(|subject| std::mem::discriminant(subject) != kind);
            self.set.insert(every);
        }
    }

    /// Adds all subjects of another set.
    pub fn add_all(&mut self, others: &Subjects) {
        others
            .set
            .iter()
            .for_each(|subject| self.add(subject.clone()));
    }

    /// Adds all subjects of another set that a caller may know of.
    pub fn add_readable(&mut self, others: &Subjects, access: &Access) {
        others
            .set
            .iter()
            .filter(|subject| subject.is_readable(access))
            .for_each(|subject| self.add(subject.clone()));
    }

    /// Whether nothing changed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.set.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(n: usize) -> Subject {
        Subject::Key(Some(format!("k{n}").into()))
    }

    #[test]
    fn too_many_names_become_one_subject_for_all() {
        let mut subjects = Subjects::default();
        subjects.add(Subject::Service(ServiceName::parse("web").ok()));
        (0..NAMES_MAX)
            .chain(0..NAMES_MAX)
            .for_each(|n| subjects.add(key(n)));
        assert_eq!(subjects.set.len(), NAMES_MAX + 1);
        subjects.add(key(NAMES_MAX));
        subjects.add(key(0));
        assert_eq!(
            serde_json::to_string(&subjects).unwrap(),
            r#"[["service","web"],["kv"]]"#
        );
        subjects.add(Subject::All);
        subjects.add(key(1));
        assert_eq!(serde_json::to_string(&subjects).unwrap(), r#"[["all"]]"#);
    }
}
