//! Whether a topic has so many rows that a reader of all of them needs milliseconds.

use crate::state::Registry;
use crate::topic::Topic;

/// From this number of rows on, a topic is large.
const LARGE_ROWS: usize = 256;
/// From this sum of values on, in bytes, a prefix is large.
const LARGE_BYTES: usize = 256 << 10;

/// Whether there are as many rows as in a large topic. It looks at no more than that.
pub fn is_many<T>(mut rows: impl Iterator<Item = T>) -> bool {
    rows.nth(LARGE_ROWS - 1).is_some()
}

impl Registry {
    /// Whether a topic is large. This takes microseconds, whatever its size.
    #[must_use]
    pub fn is_large(&self, topic: &Topic) -> bool {
        let rows = match topic {
            Topic::KeyPrefix(prefix) => return self.is_large_prefix(prefix),
            // Every change of a watched service asks this, so it must not look up the instances.
            Topic::Service(name) => self.service_row(name).map_or(0, |row| row.members.len()),
            Topic::Node(name) => {
                return is_many(self.instances_on(name)) || is_many(self.checks_on(name));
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
            | Topic::CaRoots
            | Topic::CaSerial
            | Topic::Autopilot
            | Topic::LockDelays
            | Topic::Primary
            | Topic::Bridge
            | Topic::Acme(_)
            | Topic::History => 0,
        };
        rows >= LARGE_ROWS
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
