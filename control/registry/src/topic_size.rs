//! Whether a topic has so many rows that a reader of all of them needs milliseconds, and about how
//! much memory their response takes.

use crate::state::Registry;
use crate::topic::Topic;

/// From this number of rows on, a topic is large.
const LARGE_ROWS: usize = 256;
/// From this sum of values on, in bytes, a prefix is large.
const LARGE_BYTES: usize = 256 << 10;

/// The usual size of a row of the catalog as JSON, and of a key without its value, in bytes.
const ROW_BYTES: usize = 1 << 10;
const KEY_BYTES: usize = 256;
/// The size of a prefix, in bytes, at which its keys are counted no further.
const COUNTED_BYTES_MAX: usize = 8 << 20;

/// Whether there are as many rows as in a large topic. It looks at no more than that.
pub fn is_many<T>(mut rows: impl Iterator<Item = T>) -> bool {
    rows.nth(LARGE_ROWS - 1).is_some()
}

impl Registry {
    /// Whether a topic is large. This takes microseconds, whatever its size.
    #[must_use]
    pub fn is_large(&self, topic: &Topic) -> bool {
        match topic {
            Topic::KeyPrefix(prefix) => self.is_large_prefix(prefix),
            Topic::Node(name) => is_many(self.instances_on(name)) || is_many(self.checks_on(name)),
            _ => self.counted_rows(topic) >= LARGE_ROWS,
        }
    }

    /// About how many bytes all rows of a topic have as JSON. For a prefix, it counts only until it
    /// is known to be huge.
    #[must_use]
    pub fn rough_size(&self, topic: &Topic) -> usize {
        let Topic::KeyPrefix(prefix) = topic else {
            return self.counted_rows(topic) * ROW_BYTES;
        };

        let mut bytes = 0;
        for entry in self.kv_under(prefix) {
            bytes += KEY_BYTES + entry.value.len();
            if bytes >= COUNTED_BYTES_MAX {
                break;
            }
        }
        bytes
    }

    /// The number of rows, for a topic whose table knows it; otherwise 0.
    fn counted_rows(&self, topic: &Topic) -> usize {
        match topic {
            // Every change of a watched service asks this, so it must not look up the instances.
            Topic::Service(name) => self.service_row(name).map_or(0, |row| row.members.len()),
            Topic::Mesh(name) => {
                let row = self.mesh.services.get(&name.folded());
                row.map_or(0, |row| row.members.len())
            }
            Topic::Nodes => self.nodes.len(),
            Topic::Services => self.instances.len(),
            Topic::Checks => self.checks.len(),
            Topic::Config(_) => self.config.rows.len(),
            Topic::Sessions => self.sessions.len(),
            Topic::Acl(_) => self.acl.tokens.len() + self.acl.policies.len() + self.acl.roles.len(),
            Topic::Queries => self.queries.rows.len(),
            Topic::Coordinates => self.coordinates.rows.len(),
            Topic::Decisions => self.decisions.len(),
            Topic::Key(_)
            | Topic::KeyPrefix(_)
            | Topic::Node(_)
            | Topic::Session(_)
            | Topic::CaRoots
            | Topic::CaSerial
            | Topic::Autopilot
            | Topic::LockDelays
            | Topic::KnownProcesses
            | Topic::Primary
            | Topic::Bridge
            | Topic::Acme(_)
            | Topic::Sites
            | Topic::History => 0,
        }
    }

    fn is_large_prefix(&self, prefix: &str) -> bool {
        let mut rows = 0;
        let mut bytes = 0;
        self.kv_under(prefix).any(|entry| {
            rows += 1;
            bytes += entry.value.len();
            rows >= LARGE_ROWS || bytes >= LARGE_BYTES
        })
    }
}
