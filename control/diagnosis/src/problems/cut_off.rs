//! Finds the members that gossip shows as alive, but that cannot reach the servers on the port
//! between nodes. Pure.

use super::member::{ALIVE, FAILED, Member};

const FINISH_TLS: &str = "give every node the same tls.internal_rpc, and restart those that \
                          differ; node-tls.md has the order";

/// Why a member is cut off, and what to do.
pub(super) struct CutOff {
    pub(super) text: &'static str,
    pub(super) remedy: &'static str,
}

/// What a member needs to reach the servers.
pub(super) struct Servers {
    /// Whether the leader uses TLS between nodes or, without a leader, most servers do. `None` if
    /// they do not tell.
    use_tls: Option<bool>,
    /// Whether all have failed, which explains why none responds.
    are_down: bool,
}

impl Servers {
    /// `leader` is the address of the leader.
    pub(super) fn among(members: &[Member], leader: Option<&String>) -> Servers {
        let servers: Vec<&Member> = members
            .iter()
            .filter(|member| member.is_server() && member.status == ALIVE)
            .collect();
        let has_failed = |member: &Member| member.is_server() && member.status == FAILED;
        let are_down = servers.is_empty() && members.iter().any(has_failed);

        let leader = servers
            .iter()
            .find(|server| server.server_address().as_ref() == leader);
        if let Some(leader) = leader {
            return Servers {
                use_tls: uses_tls(leader),
                are_down,
            };
        }

        let count = |is_on| {
            servers
                .iter()
                .filter(|server| uses_tls(server) == Some(is_on))
                .count()
        };
        Servers {
            use_tls: [true, false]
                .into_iter()
                .find(|is_on| count(*is_on) > servers.len() / 2),
            are_down,
        }
    }

    /// `None` if the member reaches the servers, or is not alive.
    pub(super) fn cut_off(&self, member: &Member) -> Option<CutOff> {
        if member.status != ALIVE {
            return None;
        }
        match (self.use_tls, uses_tls(member)) {
            (Some(true), Some(false)) => Some(CutOff {
                text: "cut off: the servers use TLS between nodes, and it does not yet",
                remedy: FINISH_TLS,
            }),
            (Some(false), Some(true)) => Some(CutOff {
                text: "cut off: it uses TLS between nodes, and the leader does not yet",
                remedy: FINISH_TLS,
            }),
            _ if member.tags.contains_key("cut_off") && !self.are_down => Some(CutOff {
                text: "cut off: it takes part in gossip, but no server responds to it",
                remedy: "its log has the cause and the remedy: its certificate, its clock, or port \
                         8300 (TCP) of the servers",
            }),
            _ => None,
        }
    }
}

fn uses_tls(member: &Member) -> Option<bool> {
    member.tags.get("rpc_tls").map(|value| value == "1")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_agent_is_not_blamed_while_all_servers_are_down() {
        for (status, is_cut_off) in [(ALIVE, true), (FAILED, false)] {
            let member = |status, tags| {
                let row =
                    json!({"Name": "n", "Addr": "", "Port": 1, "Status": status, "Tags": tags});
                serde_json::from_value::<Member>(row).unwrap()
            };
            let agent = member(ALIVE, json!({"role": "node", "cut_off": "1"}));
            let members = [member(status, json!({"role": "consul"}))];

            let servers = Servers::among(&members, None);
            assert_eq!(servers.cut_off(&agent).is_some(), is_cut_off);
        }
    }
}
