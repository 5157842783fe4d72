//! The part of the registry that another datacenter copies: one service with its proxies.

use std::collections::BTreeMap;
use std::sync::Arc;

use callboard_proto::definition::Probe;
use callboard_proto::{Index, InstanceId, Node, NodeName, ServiceName};
use serde::{Deserialize, Serialize};

use crate::row::{CheckDetails, CheckRow, InstanceRow};
use crate::state::Registry;
use crate::table::{MeshRows, MeshTable, TableIndexes};

/// The folded name of a node, and an instance on it.
pub type RowKey = (NodeName, InstanceId);

/// An instance with its node and the checks of both. The order of the fields is part of the format
/// of links.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CopiedRow {
    node: Arc<Node>,
    instance: Arc<InstanceRow>,
    checks: Vec<Arc<CheckRow>>,
}

impl CopiedRow {
    /// Identifies the row within its datacenter.
    #[must_use]
    pub fn key(&self) -> RowKey {
        (self.node.name.folded(), self.instance.id.clone())
    }

    /// The name under which the instance is registered.
    #[must_use]
    pub fn service(&self) -> &ServiceName {
        &self.instance.service
    }

    /// The row without how its checks are run, which no response shows and which may contain
    /// credentials.
    #[must_use]
    pub fn without_probes(&self) -> CopiedRow {
        CopiedRow {
            checks: self.checks.iter().map(without_probe).collect(),
            ..self.clone()
        }
    }
}

fn without_probe(check: &Arc<CheckRow>) -> Arc<CheckRow> {
    let mut check = CheckRow::clone(check);
    if let Some(definition) = &mut check.definition {
        definition.probe = Probe::Ttl {
            ttl: std::time::Duration::ZERO,
        };
    }
    // Nor does a response show the details.
    check.details = CheckDetails::default();
    Arc::new(check)
}

impl Registry {
    /// The instances of a service and its proxies.
    #[must_use]
    pub fn rows_to_copy(&self, name: &ServiceName) -> BTreeMap<RowKey, CopiedRow> {
        let rows = self
            .service(name)
            .chain(self.mesh_service(name))
            .map(|(node, instance)| {
                let checks = self
                    .checks_of(&node.name, &InstanceId::none())
                    .chain(self.checks_of(&node.name, &instance.id));
                CopiedRow {
                    node: node.clone(),
                    instance: instance.clone(),
                    checks: checks.cloned().collect(),
                }
            });
        rows.map(|row| (row.key(), row)).collect()
    }

    /// A registry with these rows only, in which their service has the origin's
    /// [`Self::service_index`] and [`Self::mesh_index`].
    #[must_use]
    pub fn of_copied_rows(
        rows: &BTreeMap<RowKey, CopiedRow>,
        index: Index,
        mesh_index: Index,
    ) -> Registry {
        let table_indexes = TableIndexes {
            services: mesh_index,
            extinction: index,
            ..TableIndexes::default()
        };
        let mut registry = Registry {
            index: mesh_index,
            table_indexes,
            ..Registry::default()
        };

        registry.restore_catalog(
            rows.values().map(|row| row.node.clone()).collect(),
            rows.values()
                .map(|row| (row.service().clone(), index))
                .collect(),
            rows.iter()
                .map(|((node, _), row)| (node.clone(), row.instance.clone()))
                .collect(),
            rows.values()
                .flat_map(|row| row.checks.iter().cloned())
                .collect(),
        );

        // Without stored numbers, no two services can have the same one.
        registry.mesh = MeshTable::from_rows(MeshRows::default(), registry.instances.iter())
            .unwrap_or_default();
        registry
    }
}
