//! The part of the registry that one client agent needs: the rows of its own node, the nodes that
//! its alias checks follow, and the tokens that its clients use, with what these refer to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use callboard_proto::acl::rows::{MANAGEMENT, PolicyRow, RoleRow, SecretHash, Sources, TokenRow};
use callboard_proto::definition::Probe;
use callboard_proto::text::Text;
use callboard_proto::{Check, Index, Node, NodeName};
use serde::{Deserialize, Serialize};

use crate::command::NodeCoordinate;
use crate::row::{CheckRow, DetailList, HasRows, InstanceRow};
use crate::state::Registry;
use crate::table::{
    AclChanged, AclRows, AclTables, CoordinateRows, CoordinateTable, DecisionRow, MeshRows,
    MeshTable, TableIndexes,
};

/// The rows. Their order is part of the format of the port between nodes; later releases append
/// fields.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Excerpt {
    nodes: Vec<Arc<Node>>,
    /// With the folded name of the node, which the row does not contain. As they were registered,
    /// which is what an agent compares its own state with.
    instances: Vec<(NodeName, Arc<InstanceRow>)>,
    checks: Vec<Arc<CheckRow>>,
    coordinates: Vec<Arc<NodeCoordinate>>,
    tokens: Vec<Arc<TokenRow>>,
    policies: Vec<Arc<PolicyRow>>,
    roles: Vec<Arc<RoleRow>>,
    /// Each with the row that callers see, if it sets weights.
    decisions: Vec<(Arc<DecisionRow>, Option<Arc<InstanceRow>>)>,
}

impl Excerpt {
    /// Encodes the excerpt for a client agent.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = postcard::to_allocvec(self).expect("rows are plain data and always encode");
        self.append_details(&mut bytes);
        bytes
    }

    /// Decodes the excerpt of a server.
    ///
    /// # Errors
    /// If the bytes are not an excerpt.
    pub fn decode(bytes: &[u8]) -> postcard::Result<Excerpt> {
        let (mut excerpt, rest) = postcard::take_from_bytes::<Excerpt>(bytes)?;
        excerpt.read_details(rest);
        Ok(excerpt)
    }
}

impl HasRows for Excerpt {
    fn list_details(&self, list: &mut DetailList) {
        self.instances.list_details(list);
        self.checks.list_details(list);
        for (decision, shown) in &self.decisions {
            decision.list_details(list);
            shown.list_details(list);
        }
    }

    fn take_details(&mut self, list: &mut DetailList) {
        self.instances.take_details(list);
        self.checks.take_details(list);
        for (decision, shown) in &mut self.decisions {
            decision.take_details(list);
            shown.take_details(list);
        }
    }
}

impl Registry {
    /// The nodes whose rows an agent needs: its own, and those that its alias checks follow.
    #[must_use]
    pub fn nodes_for_agent(&self, own: &NodeName) -> BTreeSet<NodeName> {
        self.checks_by_instance(own)
            .filter_map(|check| followed_node(check))
            .chain([own.folded()])
            .collect()
    }

    /// The rows that the agent of a node needs. Only tokens are included whose secrets it knows, by
    /// their hashes, or that its alias checks read with.
    #[must_use]
    pub fn excerpt(&self, own: &NodeName, secrets: &[SecretHash]) -> Excerpt {
        let nodes = self.nodes_for_agent(own);
        let mut excerpt = self.excerpt_frame(own, &nodes, self.checks_by_instance(own), secrets);
        for name in nodes {
            let registered = self
                .instances_on(&name)
                .filter_map(|instance| self.registration(&name, &instance.id));
            excerpt
                .instances
                .extend(registered.map(|instance| (name.clone(), instance.clone())));
            excerpt.checks.extend(
                self.checks_on(&name)
                    .map(|check| check_for_agent(check, own)),
            );
        }
        excerpt
    }

    /// Collects the rows that the client agent of node `own` needs, apart from instances and
    /// checks: `nodes` with operators' decisions about them, its coordinate, and tokens with their
    /// roles and policies. `secrets` are the hashes of the token secrets that the agent knows.
    /// `readers` must include its alias checks that read with a token.
    pub(crate) fn excerpt_frame<'a>(
        &self,
        own: &NodeName,
        nodes: &BTreeSet<NodeName>,
        readers: impl Iterator<Item = &'a Arc<CheckRow>>,
        secrets: &[SecretHash],
    ) -> Excerpt {
        let mut excerpt = Excerpt::default();
        for name in nodes {
            excerpt.nodes.extend(self.node(name).cloned());
            // A decision that sets weights comes with the instance as callers see it.
            let shown = |row: &DecisionRow| {
                row.registered
                    .as_ref()
                    .and(self.instances.get(&row.key()))
                    .cloned()
            };
            let in_effect = self.decisions_on(name).filter(|row| row.gone.is_none());
            excerpt
                .decisions
                .extend(in_effect.map(|row| (row.clone(), shown(row))));
        }
        excerpt
            .coordinates
            .extend(self.coordinates.rows.get(&own.folded()).cloned());

        // An agent gets only the tokens that it already knows or that its checks read with.
        let readers = readers.filter_map(|check| self.acl_token(check.details.reader.as_ref()?));
        let tokens: BTreeMap<&Text, &Arc<TokenRow>> = secrets
            .iter()
            .filter_map(|secret| self.acl_token_of(secret))
            .chain(readers)
            .map(|token| (&token.accessor, token))
            .collect();

        // The agent works out the rights of these tokens itself, so it needs their roles, and the
        // policies of both tokens and roles.
        let roles: BTreeSet<&Text> = tokens.values().flat_map(|token| &token.roles).collect();
        excerpt.roles = roles
            .into_iter()
            .filter_map(|id| self.acl_role(id).cloned())
            .collect();
        let sources = tokens
            .values()
            .map(|token| &token.sources)
            .chain(excerpt.roles.iter().map(|role| &role.sources));
        // `global-management` is always sent: it tells the agent that the cluster has access
        // control.
        let always = [Text::from(MANAGEMENT)];
        let policies: BTreeSet<&Text> = sources
            .flat_map(|Sources { policies, .. }| policies)
            .chain(&always)
            .collect();
        excerpt.policies = policies
            .into_iter()
            .filter_map(|id| self.acl_policy(id).cloned())
            .collect();

        // Auth methods are not sent, since their settings are secret. So a token from a login loses
        // the name of its method, which would refer to nothing.
        let without_method = |token: &&Arc<TokenRow>| {
            if token.auth_method.is_empty() {
                Arc::clone(token)
            } else {
                Arc::new(TokenRow {
                    auth_method: Text::default(),
                    ..TokenRow::clone(token)
                })
            }
        };
        excerpt.tokens = tokens.values().map(without_method).collect();
        excerpt
    }
}

/// A check as an agent may see it. The probes of other nodes are left out, because they may contain
/// credentials.
pub(crate) fn check_for_agent(check: &Arc<CheckRow>, own: &NodeName) -> Arc<CheckRow> {
    let probes = check
        .definition
        .as_ref()
        .is_some_and(|definition| !matches!(definition.probe, Probe::Alias { .. }));
    if probes && check.node.folded() != own.folded() {
        let mut shown = CheckRow::clone(check);
        shown.definition = None;
        shown.shown_definition = Text::default();
        shown.details.reader = None;
        return Arc::new(shown);
    }
    check.clone()
}

/// The folded name of the node that an alias check names.
pub(crate) fn followed_node(check: &Check) -> Option<NodeName> {
    match &check.definition.as_deref()?.probe {
        Probe::Alias { node, .. } if !node.is_none() => Some(node.folded()),
        _ => None,
    }
}

impl From<Excerpt> for Registry {
    /// Builds a client agent's registry from the rows that a server has sent it.
    fn from(excerpt: Excerpt) -> Registry {
        let Excerpt {
            nodes,
            mut instances,
            checks,
            coordinates,
            tokens,
            policies,
            roles,
            decisions,
        } = excerpt;

        // Instances come as they were registered. For those with weights set by an operator, the
        // row that callers see is appended and so replaces them: the later row of an id is kept.
        instances.extend(
            decisions
                .iter()
                .filter_map(|(row, shown)| Some((row.node.folded(), shown.clone()?))),
        );

        // An excerpt lacks the index of each table's last change, so that of the table's newest row
        // takes its place.
        let newest = |rows: &mut dyn Iterator<Item = Index>| rows.max().unwrap_or_default();
        let nodes_at = newest(&mut nodes.iter().map(|row| row.modified));
        let services_at = newest(&mut instances.iter().map(|(_, row)| row.modified));
        let checks_at = newest(&mut checks.iter().map(|row| row.modified));
        let changed = AclChanged {
            tokens: newest(&mut tokens.iter().map(|row| row.modified)),
            policies: newest(&mut policies.iter().map(|row| row.modified)),
            roles: newest(&mut roles.iter().map(|row| row.modified)),
            ..AclChanged::default()
        };
        let index = changed
            .all()
            .into_iter()
            .chain([nodes_at, services_at, checks_at])
            .max()
            .unwrap_or_default();
        let table_indexes = TableIndexes {
            nodes: nodes_at,
            services: services_at,
            checks: checks_at,
            ..TableIndexes::default()
        };

        let coordinates = CoordinateTable::from_rows(CoordinateRows {
            rows: coordinates,
            changed: index,
        });
        let acl = AclTables::from_rows(AclRows {
            tokens,
            policies,
            roles,
            changed,
            ..AclRows::default()
        });

        let mut registry = Registry {
            index,
            table_indexes,
            coordinates,
            acl,
            ..Registry::default()
        };
        let services: BTreeMap<_, _> = instances
            .iter()
            .map(|(_, row)| (row.service.folded(), (row.service.clone(), index)))
            .collect();
        registry.restore_catalog(nodes, services.into_values().collect(), instances, checks);
        registry.decisions = decisions
            .into_iter()
            .map(|(row, _)| (row.key(), row))
            .collect();

        // Slots and virtual addresses are not sent, so they are assigned anew here.
        for (place, instance) in &registry.instances {
            registry.slots.join(&instance.service.folded(), place);
        }
        // This fails only for a stored address that is used twice, and none is passed in.
        registry.mesh = MeshTable::from_rows(MeshRows::default(), registry.instances.iter())
            .unwrap_or_default();
        registry
    }
}
