//! Predicts from the writes, by the index rules, whose index rises.
//!
//! It does not use the server.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use super::writes::Write;

/// The data that an endpoint depends on.
#[derive(Debug, Clone, Copy)]
pub(super) enum Source {
    Nodes,
    Services,
    /// The index of a service, or its substitute when the service has no instance.
    Service(u8),
    NodesAndServices,
    /// The index of a service, and of all instances, since any of them may be its proxy.
    Mesh(u8),
    Checks,
    Key(u8),
    Prefix,
    OtherPrefix,
    Sessions,
    Queries,
    Config,
    ConfigOf(u8),
    Everything,
    Coordinates,
    Intentions,
    /// All intentions of a destination, as one config entry.
    IntentionEntry,
    /// Instances, intentions and defaults.
    Enforcement,
    /// The services of a gateway.
    GatewayServices,
    /// Gateways, nodes, services and checks.
    Ingress,
    Chain,
    Roots,
    Policies,
    Roles,
    Role,
    Tokens,
    /// The management token, which no write changes.
    OwnToken,
    Methods,
    Rules,
    /// A role, session, query or intention that is never created.
    NoRole,
    NoSession,
    NoQuery,
    NoIntention,
    /// Data that none of the writes changes.
    Other,
}

impl Source {
    /// Whether it is a single object that is never created, so that its queries never end.
    pub(super) fn is_never_created(self) -> bool {
        matches!(
            self,
            Source::NoRole | Source::NoSession | Source::NoQuery | Source::NoIntention
        )
    }
}

const NO_ADDRESS: u8 = u8::MAX;

/// The data after the writes, and for each table the number of the write that last changed it.
#[derive(Debug, Clone, Default)]
pub(super) struct Model {
    now: u64,
    nodes: BTreeMap<u8, u8>,
    instances: BTreeMap<(u8, u8), u8>,
    /// By node and instance; `None` is a check of the node itself.
    checks: BTreeMap<(u8, Option<u8>), u8>,
    /// Value, and number of the write.
    keys: BTreeMap<u8, (u8, u64)>,
    sessions: Vec<u8>,
    queries: BTreeMap<u8, u8>,
    defaults: BTreeMap<u8, (u8, u64)>,
    coordinates: BTreeMap<u8, u8>,
    intentions: BTreeMap<u8, u8>,
    gateway_service: Option<u8>,
    ca_keys: Option<u8>,
    policy: Option<u8>,
    role: Option<u8>,
    method: Option<u8>,
    rule: Option<u8>,
    nodes_at: u64,
    services_at: u64,
    checks_at: u64,
    keys_at: u64,
    sessions_at: u64,
    queries_at: u64,
    defaults_at: u64,
    coordinates_at: u64,
    intentions_at: u64,
    gateways_at: u64,
    roots_at: u64,
    policies_at: u64,
    roles_at: u64,
    tokens_at: u64,
    methods_at: u64,
    rules_at: u64,
    service_at: BTreeMap<u8, u64>,
    last_removed_at: u64,
}

impl Model {
    #[expect(
        clippy::too_many_lines,
        reason = "one match arm for each kind of write"
    )]
    pub(super) fn apply(&mut self, write: Write) {
        self.now += 1;
        let now = self.now;
        match write {
            Write::Node { node, address } => {
                if self.nodes.insert(node, address) != Some(address) {
                    self.nodes_at = now;
                    self.touch_services_on(node);
                }
            }
            Write::DropNode { node } => {
                if self.nodes.remove(&node).is_some() {
                    self.nodes_at = now;
                    (0..2).for_each(|service| self.drop_instance(node, service));
                    if self.checks.remove(&(node, None)).is_some() {
                        self.checks_at = now;
                    }
                    if self.coordinates.remove(&node).is_some() {
                        self.coordinates_at = now;
                    }
                    let before = self.sessions.len();
                    self.sessions.retain(|on| *on != node);
                    if self.sessions.len() < before {
                        self.sessions_at = now;
                    }
                }
            }
            Write::Instance {
                node,
                service,
                port,
            } => {
                self.create_node(node);
                if self.instances.insert((node, service), port) != Some(port) {
                    self.services_at = now;
                    self.service_at.insert(service, now);
                }
            }
            Write::DropInstance { node, service } => self.drop_instance(node, service),
            Write::Check { node, of, status } => {
                let exists = of.is_none_or(|service| self.instances.contains_key(&(node, service)));
                if exists {
                    self.create_node(node);
                }
                if exists && self.checks.insert((node, of), status) != Some(status) {
                    self.checks_at = now;
                    match of {
                        Some(service) => self.touch_service(service),
                        None => self.touch_services_on(node),
                    }
                }
            }
            Write::Key { key, value } => self.set_key(key, value),
            Write::Txn { value } => [0, 1].into_iter().for_each(|key| self.set_key(key, value)),
            Write::DropKey { key } => {
                if self.keys.remove(&key).is_some() {
                    self.keys_at = now;
                }
            }
            Write::Session { node } if self.nodes.contains_key(&node) => {
                self.sessions.push(node);
                self.sessions_at = now;
            }
            Write::Query { name, service } => {
                if let Entry::Vacant(free) = self.queries.entry(name) {
                    free.insert(service);
                    self.queries_at = now;
                }
            }
            Write::Defaults { service, protocol } => {
                if self
                    .defaults
                    .get(&service)
                    .is_none_or(|(before, _)| *before != protocol)
                {
                    self.defaults.insert(service, (protocol, now));
                    self.defaults_at = now;
                }
            }
            Write::DropDefaults { service } => {
                if self.defaults.remove(&service).is_some() {
                    self.defaults_at = now;
                }
            }
            Write::Intention { source, action } => {
                if self.intentions.insert(source, action) != Some(action) {
                    self.intentions_at = now;
                }
            }
            Write::DropIntention { source } => {
                if self.intentions.remove(&source).is_some() {
                    self.intentions_at = now;
                }
            }
            Write::Gateway { service } => update(
                &mut self.gateway_service,
                service,
                &mut self.gateways_at,
                now,
            ),
            Write::CaKeys { keys } => update(&mut self.ca_keys, keys, &mut self.roots_at, now),
            Write::Policy { rules } => update(&mut self.policy, rules, &mut self.policies_at, now),
            Write::Role { description } => {
                update(&mut self.role, description, &mut self.roles_at, now);
            }
            Write::DropRole => {
                if self.role.take().is_some() {
                    self.roles_at = now;
                }
            }
            Write::Token => self.tokens_at = now,
            Write::Method { description } => {
                update(&mut self.method, description, &mut self.methods_at, now);
            }
            Write::Rule { description } => {
                update(&mut self.rule, description, &mut self.rules_at, now);
            }
            Write::Coordinate { node, x } if self.nodes.contains_key(&node) => {
                if self.coordinates.insert(node, x) != Some(x) {
                    self.coordinates_at = now;
                }
            }
            Write::Session { .. } | Write::Coordinate { .. } => {}
        }
    }

    /// An instance or a check creates its node, which then has no address.
    fn create_node(&mut self, node: u8) {
        if let Entry::Vacant(free) = self.nodes.entry(node) {
            free.insert(NO_ADDRESS);
            self.nodes_at = self.now;
        }
    }

    fn set_key(&mut self, key: u8, value: u8) {
        if self
            .keys
            .get(&key)
            .is_none_or(|(before, _)| *before != value)
        {
            self.keys.insert(key, (value, self.now));
            self.keys_at = self.now;
        }
    }

    fn drop_instance(&mut self, node: u8, service: u8) {
        if self.instances.remove(&(node, service)).is_none() {
            return;
        }
        self.services_at = self.now;
        self.service_at.insert(service, self.now);
        if self.checks.remove(&(node, Some(service))).is_some() {
            self.checks_at = self.now;
        }
        if self.instances.keys().all(|(_, other)| *other != service) {
            self.service_at.remove(&service);
            self.last_removed_at = self.now;
        }
    }

    fn touch_services_on(&mut self, node: u8) {
        let hosted: Vec<u8> = self
            .instances
            .keys()
            .filter(|(on, _)| *on == node)
            .map(|(_, service)| *service)
            .collect();
        for service in hosted {
            self.touch_service(service);
        }
    }

    fn touch_service(&mut self, service: u8) {
        self.service_at.insert(service, self.now);
    }

    /// The number of the write that last changed the index of an endpoint.
    pub(super) fn index(&self, source: Source) -> u64 {
        let tables = self.nodes_at.max(self.services_at).max(self.checks_at);
        let of_service = |service: u8| match self.service_at.get(&service) {
            Some(at) => *at,
            None if self.last_removed_at > 0 => self.last_removed_at,
            None => tables,
        };
        match source {
            Source::Nodes => self.nodes_at,
            Source::Services => self.services_at,
            Source::Service(service) => of_service(service),
            Source::NodesAndServices => self.nodes_at.max(self.services_at),
            Source::Mesh(service) => of_service(service).max(self.services_at),
            Source::Checks => self.checks_at,
            Source::Key(key) => self.keys.get(&key).map_or(self.keys_at, |(_, at)| *at),
            // All keys have the same prefix.
            Source::Prefix | Source::OtherPrefix => self.keys_at,
            Source::Sessions => self.sessions_at,
            Source::Queries => self.queries_at,
            Source::Config => self.defaults_at,
            Source::ConfigOf(service) => self
                .defaults
                .get(&service)
                .map_or(self.defaults_at, |(_, at)| *at),
            Source::Everything => tables,
            Source::Coordinates => self.coordinates_at,
            Source::Intentions | Source::NoIntention => self.intentions_at,
            // There is only one such entry, so it changes with the table.
            Source::IntentionEntry => self.intentions_at,
            Source::Enforcement => self
                .services_at
                .max(self.intentions_at)
                .max(self.defaults_at),
            Source::GatewayServices => self.gateways_at.max(self.services_at),
            Source::Ingress => self.gateways_at.max(tables),
            Source::Chain => self.defaults_at.max(self.roots_at),
            Source::Roots => self.roots_at,
            Source::Policies => self.policies_at,
            Source::Roles | Source::Role | Source::NoRole => self.roles_at,
            Source::Tokens | Source::OwnToken => self.tokens_at,
            Source::Methods => self.methods_at,
            Source::Rules => self.rules_at,
            Source::NoSession => self.sessions_at,
            Source::NoQuery => self.queries_at,
            Source::Other => 0,
        }
    }
}

/// Stores a value, and the number of the write if it changed.
fn update(field: &mut Option<u8>, value: u8, at: &mut u64, now: u64) {
    if field.replace(value) != Some(value) {
        *at = now;
    }
}
