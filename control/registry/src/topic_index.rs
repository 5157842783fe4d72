//! The index of each topic.

use callboard_proto::Index;

use crate::state::Registry;
use crate::topic::Topic;

impl Registry {
    /// An index that rises with every change of a topic.
    #[must_use]
    pub fn index_of(&self, topic: &Topic) -> Index {
        match topic {
            Topic::Nodes => self.nodes_index(),
            Topic::Services => self.services_index(),
            Topic::Checks => self.checks_index(),
            Topic::Service(name) => self.service_index(name),
            Topic::Mesh(name) => self.mesh_index(name),
            Topic::Key(key) => self
                .kv_get(key)
                .map_or_else(|| self.kv_index(), |entry| entry.modified),
            Topic::KeyPrefix(prefix) => self.kv_index_under(prefix),
            Topic::Config(kind) => self.config_index(*kind),
            Topic::CaRoots => self.ca_index(),
            Topic::Sessions | Topic::Session(_) => self.sessions_index(),
            Topic::Acl(table) => self.acl_index(*table),
            Topic::Queries => self.queries_index(),
            Topic::Coordinates => self.coordinates_index(),
            Topic::Bridge => self.bridge_index(),
            Topic::Acme(edge) => self.acme_index(edge),
            Topic::Node(_)
            | Topic::CaSerial
            | Topic::Sites
            | Topic::Autopilot
            | Topic::Decisions
            | Topic::LockDelays
            | Topic::KnownProcesses
            | Topic::Primary
            | Topic::History => self.index(),
        }
    }
}
