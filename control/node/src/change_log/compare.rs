//! Finds what differs between two states of the registry: rows for the log, and subjects. Pure.

use std::collections::BTreeSet;

use callboard_proto::config_entry::EntryKind;
use callboard_proto::kv::KvEntry;
use callboard_proto::text::Text;
use callboard_proto::{Check, CheckId, Index, Instance, NodeName};
use callboard_registry::{AclTopic, Registry, RowChange};

use super::journal::ROWS_MAX;
use super::row::{Change, ChangeRow, RowKind};
use super::subject::{Subject, Subjects};

/// The differences between two states.
#[derive(Default)]
pub(super) struct Difference {
    /// In the order of their causes: nodes, services, instances, checks, keys.
    pub(super) rows: Vec<ChangeRow>,
    pub(super) subjects: Subjects,
    pub(super) removed_checks: Vec<(NodeName, CheckId)>,
}

/// Compares a state with an earlier one; there must be no restore between them.
pub(super) fn compare(before: &Registry, after: &Registry) -> Difference {
    let mut found = Difference::default();
    if before.index() == after.index() {
        return found;
    }
    found.compare_nodes(before, after);
    found.compare_instances(before, after);
    found.compare_checks(before, after);
    found.compare_keys(before, after);
    found.compare_tables(before, after);
    found
}

impl Difference {
    fn compare_nodes(&mut self, before: &Registry, after: &Registry) {
        for change in after.nodes_since(before) {
            let (node, action) = match change {
                RowChange::Added(node) => (node, Change::Registered),
                RowChange::Updated { after, .. } => (after, Change::Changed),
                RowChange::Removed(node) => (node, Change::Deregistered),
            };
            self.touch_node(after, &node.name);
            let row = ChangeRow::new(after.index(), RowKind::Node, action);
            self.rows.push(ChangeRow {
                node: node.name.clone(),
                address: node.address.clone(),
                ..row
            });
        }
    }

    /// Adds a row to the change log for each instance that was registered, changed or deregistered.
    /// The rows of services that thereby appear or disappear come first.
    fn compare_instances(&mut self, before: &Registry, after: &Registry) {
        let mut services = BTreeSet::new();
        let mut instance_rows = Vec::new();
        for (node, change) in after.instances_since(before) {
            let (instance, action) = match change {
                RowChange::Added(instance) => (instance, Change::Registered),
                RowChange::Updated { before, after } => {
                    // The instance may have moved to another service.
                    services.insert(before.service.clone());
                    (after, Change::Changed)
                }
                RowChange::Removed(instance) => (instance, Change::Deregistered),
            };
            services.insert(instance.service.clone());

            // The node of a removed instance may be gone too.
            let row = after.node(node).or_else(|| before.node(node));
            let node = row.map_or_else(|| node.clone(), |row| row.name.clone());
            self.subjects.add(Subject::Node(Some(node.clone())));
            let host = if instance.address.is_empty() {
                row.map(|row| &row.address)
            } else {
                Some(&instance.address)
            };
            instance_rows.push(ChangeRow {
                node,
                service: instance.service.clone(),
                instance: instance.id.clone(),
                address: address(host, instance),
                version: instance.meta.get("version").cloned().unwrap_or_default(),
                ..ChangeRow::new(after.index(), RowKind::Instance, action)
            });
        }

        // A service has no row in the registry: it exists as long as it has an instance.
        for service in services {
            let is_in = |registry: &Registry| registry.service(&service).next().is_some();
            let action = match (is_in(before), is_in(after)) {
                (false, true) => Some(Change::Added),
                (true, false) => Some(Change::Removed),
                _ => None,
            };
            self.subjects.add(Subject::Service(Some(service.clone())));
            if let Some(action) = action {
                let row = ChangeRow::new(after.index(), RowKind::Service, action);
                self.rows.push(ChangeRow { service, ..row });
            }
        }
        self.rows.append(&mut instance_rows);
    }

    /// Adds a row to the change log for each check that was added, has a new status, or was removed
    /// while its instance or node stays. A new output gets no row, but still makes clients read the
    /// check's node and service again.
    fn compare_checks(&mut self, before: &Registry, after: &Registry) {
        for change in after.checks_since(before) {
            let (check, action, earlier) = match &change {
                RowChange::Added(check) => (check, Some(check.status.into()), None),
                RowChange::Updated { before, after } => {
                    let action = (before.status != after.status).then(|| after.status.into());
                    (after, action, Some(before.status))
                }
                // A check that is removed with its instance or its node is not worth a row.
                RowChange::Removed(check) => {
                    self.removed_checks
                        .push((check.node.clone(), check.id.clone()));
                    let action = is_registered(after, check).then_some(Change::Removed);
                    (check, action, Some(check.status))
                }
            };

            // The *subjects* tell clients what to read again, whether or not the change gets a row.
            if check.service.is_none() {
                self.touch_node(after, &check.node);
            } else {
                self.subjects
                    .add(Subject::Service(Some(check.service.clone())));
                self.subjects.add(Subject::Node(Some(check.node.clone())));
            }

            if let Some(action) = action {
                self.rows.push(ChangeRow {
                    node: check.node.clone(),
                    service: check.service.clone(),
                    instance: check.instance.clone(),
                    check: check.id.clone(),
                    name: check.name.clone(),
                    before: earlier,
                    output: check.output.clone(),
                    ..ChangeRow::new(after.index(), RowKind::Check, action)
                });
            }
        }
    }

    fn compare_keys(&mut self, before: &Registry, after: &Registry) {
        if before.kv_index() == after.kv_index() {
            return;
        }
        // The journal would keep no more rows, and the subjects already cover all keys.
        for change in after.keys_since(before).take(ROWS_MAX) {
            let (entry, action) = match change {
                RowChange::Added(entry) => (entry, Change::Set),
                RowChange::Updated { before, after } => (after, key_action(before, after)),
                RowChange::Removed(entry) => (entry, Change::Deleted),
            };
            self.subjects.add(Subject::Key(Some(entry.key.clone())));
            let row = ChangeRow::new(after.index(), RowKind::Key, action);
            self.rows.push(ChangeRow {
                key: entry.key.clone(),
                ..row
            });
        }
    }

    fn compare_tables(&mut self, before: &Registry, after: &Registry) {
        let mut note = |index: &dyn Fn(&Registry) -> Index, subject: Subject| {
            if index(before) != index(after) {
                self.subjects.add(subject);
            }
        };
        note(&Registry::sessions_index, Subject::Sessions);
        note(&Registry::queries_index, Subject::Queries);
        note(&Registry::ca_index, Subject::Roots);
        note(
            &|registry| registry.autopilot().map_or(Index::ZERO, |row| row.modified),
            Subject::Autopilot,
        );
        for kind in EntryKind::ALL {
            note(
                &|registry| registry.config_index(kind),
                Subject::Config(kind),
            );
        }
        use AclTopic::{AuthMethods, BindingRules, Policies, Roles, Tokens};
        for table in [Tokens, Policies, Roles, AuthMethods, BindingRules] {
            note(&|registry| registry.acl_index(table), Subject::Acl(table));
        }
    }

    /// Adds a node and the services on it, whose responses contain the node and its own checks.
    fn touch_node(&mut self, registry: &Registry, node: &NodeName) {
        self.subjects.add(Subject::Node(Some(node.clone())));
        for instance in registry.instances_on(node) {
            self.subjects
                .add(Subject::Service(Some(instance.service.clone())));
        }
    }
}

/// Whether the instance of a check, or for a check of a node the node, is registered.
fn is_registered(registry: &Registry, check: &Check) -> bool {
    let found = registry
        .instance(&check.node, check.instance.as_str())
        .is_some();
    found || check.instance.is_none() && registry.node(&check.node).is_some()
}

fn address(host: Option<&Text>, instance: &Instance) -> Text {
    match host {
        _ if !instance.socket_path.is_empty() => instance.socket_path.clone(),
        Some(host) if instance.port == 0 => host.clone(),
        Some(host) if host.contains(':') => format!("[{host}]:{}", instance.port).into(),
        Some(host) => format!("{host}:{}", instance.port).into(),
        None => Text::default(),
    }
}

fn key_action(before: &KvEntry, after: &KvEntry) -> Change {
    let is_same_value = before.value == after.value && before.flags == after.flags;
    let is_lock_change = is_same_value && before.session != after.session;
    if !is_lock_change {
        Change::Set
    } else if after.session.is_empty() {
        Change::Unlocked
    } else {
        Change::Locked
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use callboard_proto::api::check::NewCheck;
    use callboard_proto::check::CheckOwner;
    use callboard_proto::text::Tags;
    use callboard_proto::{CheckId, CheckStatus, InstanceId, Node, ServiceName};

    use super::*;
    use callboard_registry::{
        ChangedTopics, Command, KvCondition, Missing, NodeUpdate, Prune, Registration,
    };

    fn register(instance: Option<(&str, u16)>, status: CheckStatus) -> Command {
        let id = instance.map_or_else(InstanceId::none, |(id, _)| InstanceId::parse(id).unwrap());
        let check = Check {
            node: NodeName::parse("n1").unwrap(),
            id: CheckId::parse(if instance.is_some() { "ping" } else { "disk" }).unwrap(),
            name: "Ping".into(),
            status,
            notes: Text::default(),
            output: "slow".into(),
            instance: id.clone(),
            service: ServiceName::none(),
            service_tags: Tags::default(),
            kind: "ttl".into(),
            definition: None,
            shown_definition: Text::default(),
            owner: CheckOwner::Agent,
            created: Index::ZERO,
            modified: Index::ZERO,
        };
        Command::Register(Box::new(Registration {
            node: Node {
                name: check.node.clone(),
                address: "10.0.0.1".into(),
                ..Node::default()
            },
            node_update: NodeUpdate::Put,
            instance: instance.map(|(_, port)| {
                Instance {
                    id,
                    service: ServiceName::parse("web").unwrap(),
                    port,
                    ..Instance::default()
                }
                .into()
            }),
            checks: vec![
                NewCheck {
                    check,
                    status_given: true,
                }
                .into(),
            ],
            checks_replace: false,
        }))
    }

    fn set(value: &str) -> Command {
        let value = Arc::from(value.as_bytes());
        Command::KvSet {
            key: "app/a".into(),
            value,
            flags: 0,
            condition: KvCondition::Always,
        }
    }

    #[test]
    fn each_change_has_its_row_and_its_subjects() {
        let mut registry = Registry::default();
        let mut check = |command: Command, rows: &[&str], subjects: &str| {
            let before = registry.clone();
            registry.apply(command, &mut ChangedTopics::default());
            let found = compare(&before, &registry);
            let shown = |row: &ChangeRow| {
                let row = serde_json::to_value(row).unwrap();
                let fields = [
                    "Kind",
                    "Action",
                    "Node",
                    "Service",
                    "ServiceID",
                    "CheckID",
                    "Before",
                    "Address",
                    "Key",
                ];
                fields
                    .iter()
                    .filter_map(|field| row[field].as_str())
                    .collect::<Vec<_>>()
                    .join(" ")
            };
            assert_eq!(found.rows.iter().map(shown).collect::<Vec<_>>(), rows);
            assert_eq!(serde_json::to_string(&found.subjects).unwrap(), subjects);
        };
        let both = r#"[["service","web"],["node","n1"]]"#;
        check(
            register(Some(("web-1", 80)), CheckStatus::Passing),
            &[
                "node registered n1 10.0.0.1",
                "service added web",
                "instance registered n1 web web-1 10.0.0.1:80",
                "check passing n1 web web-1 ping",
            ],
            both,
        );
        check(
            register(Some(("web-1", 80)), CheckStatus::Passing),
            &[],
            "[]",
        );
        check(
            register(Some(("web-1", 81)), CheckStatus::Critical),
            &[
                "instance changed n1 web web-1 10.0.0.1:81",
                "check critical n1 web web-1 ping passing",
            ],
            both,
        );
        check(
            register(None, CheckStatus::Warning),
            &["check warning n1 disk"],
            both,
        );
        let node = NodeName::parse("N1").unwrap();
        let missing = Missing::Refuse;
        let id = InstanceId::parse("web-1").unwrap();
        check(
            Command::DeregisterInstance {
                node: node.clone(),
                id,
                prune: Prune::Keep,
                missing,
            },
            &[
                "service removed web",
                "instance deregistered n1 web web-1 10.0.0.1:81",
            ],
            both,
        );
        let id = CheckId::parse("disk").unwrap();
        check(
            Command::DeregisterCheck { node, id, missing },
            &["check removed n1 disk warning"],
            r#"[["node","n1"]]"#,
        );
        check(set("1"), &["key set app/a"], r#"[["kv","app/a"]]"#);
        check(set("2"), &["key set app/a"], r#"[["kv","app/a"]]"#);
        let delete = Command::KvDeletePrefix {
            prefix: "app/".into(),
        };
        check(delete, &["key deleted app/a"], r#"[["kv","app/a"]]"#);
    }
}
