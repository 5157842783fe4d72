//! The edges that run or are missed, and the missed workers.
//!
//! They do not register, and only the leader gets their summaries. These rows tell the next leader
//! which ones to expect, so that an election or a restart ends no alarm.

use callboard_proto::api::known_process::KnownProcess;
use callboard_proto::text::Text;

use crate::state::Registry;
use crate::topic::{ChangedTopics, Topic};

impl Registry {
    /// The processes with their keys.
    pub fn known_processes(&self) -> impl Iterator<Item = (&Text, &KnownProcess)> {
        self.known_processes.iter()
    }

    pub(crate) fn know_processes(
        &mut self,
        rows: Vec<(Text, Option<KnownProcess>)>,
        touched: &mut ChangedTopics,
    ) {
        for (key, row) in rows {
            match row {
                Some(row) => self.known_processes.insert(key, row),
                None => self.known_processes.remove(&key),
            };
        }
        touched.add(Topic::KnownProcesses);
    }
}
