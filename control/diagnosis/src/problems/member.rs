//! A member of the cluster, as `/v1/agent/members` lists it.

use std::collections::BTreeMap;

use serde::Deserialize;

/// Gossip's statuses of a member.
pub(super) const ALIVE: u8 = 1;
const LEAVING: u8 = 2;
const LEFT: u8 = 3;
pub(super) const FAILED: u8 = 4;

/// A member of the cluster, as gossip knows it.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Member {
    /// The node name.
    pub name: String,
    pub(super) addr: String,
    pub(super) port: u16,
    pub(super) status: u8,
    /// What it states about itself.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
}

impl Member {
    /// Finds the server with an address. One that has left may have had it too.
    pub(super) fn at<'a>(members: &'a [Member], address: &str) -> Option<&'a Member> {
        let is_at = |member: &&Member| member.server_address().as_deref() == Some(address);
        let at_address = members.iter().filter(is_at);
        at_address.min_by_key(|member| member.status != ALIVE)
    }

    /// Whether it is a server.
    pub fn is_server(&self) -> bool {
        self.tags.get("role").is_some_and(|role| role == "consul")
    }

    /// Its status as a word.
    pub fn status_word(&self) -> &'static str {
        match self.status {
            ALIVE => "alive",
            LEAVING => "leaving",
            LEFT => "left",
            FAILED => "failed",
            _ => "unknown",
        }
    }

    /// The address at which other servers reach a server.
    pub fn server_address(&self) -> Option<String> {
        let host = if self.addr.contains(':') {
            format!("[{}]", self.addr)
        } else {
            self.addr.clone()
        };
        Some(format!("{host}:{}", self.tags.get("port")?))
    }
}
