//! Which commands the other members can read. A command of a later release stops the members that
//! do not know it, so the leader writes it only when every node that receives the log knows it.

use callboard_registry::{Command, OLDEST_COMMANDS, commands_needed};

use crate::error::Error;
use crate::handle::Cluster;

impl Cluster {
    /// Whether every node with the log can read a command, as far as this server knows.
    #[must_use]
    pub fn is_read_by_all(&self, command: &Command) -> bool {
        let needed = commands_needed(std::slice::from_ref(command)).unwrap_or_default();
        let status = self.status();
        let mut receivers = status.voters.iter().chain(&status.learners);
        self.is_server() && receivers.all(|peer| self.reads(peer.id) >= needed)
    }

    /// On the leader, refuses commands that a node with the log cannot read.
    pub(crate) fn check_readers(&self, commands: &[Command]) -> Result<(), Error> {
        let Some(needed) = commands_needed(commands).filter(|_| self.is_leader()) else {
            return Ok(());
        };

        let status = self.status();
        let mut receivers = status.voters.iter().chain(&status.learners);
        let Some(peer) = receivers.find(|peer| self.reads(peer.id) < needed) else {
            return Ok(());
        };

        let name = match self.members().by_raft_id(peer.id) {
            Some(member) => member.name.as_str().into(),
            None => peer.address.as_str().into(),
        };
        Err(Error::NeedsUpgrade(name))
    }

    /// The number of the commands that a node reads. One that is silent reads what it last stated,
    /// and one that has never been heard reads what every supported release does.
    fn reads(&self, raft_id: u64) -> u32 {
        self.last_stated_reads(raft_id).unwrap_or(OLDEST_COMMANDS)
    }

    pub(crate) fn last_stated_reads(&self, raft_id: u64) -> Option<u32> {
        let stated = self.gossip.statement(raft_id).map(|it| it.reads);
        stated.or_else(|| self.shared.readers.lock().get(&raft_id).copied())
    }
}
