//! Notices a host that keeps asking to join under the name of a running member. Pure: the time is an
//! argument.
//!
//! Such a host is no member, so the member that refuses it states the clash to the others. A single
//! refusal is a mistaken `join`, whose caller gets the reason.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::member_list::MemberList;

/// The middle of the reason for the refusal, between the name and the address of its holder.
const IN_USE: &str = " is already in use by the member at ";
/// How far apart two refusals must be.
const REPEATED_AFTER: Duration = Duration::from_secs(3);
/// How long a refusal counts: longer than two default intervals of `retry_join`.
const KEPT: Duration = Duration::from_secs(75);

/// Two hosts with one node name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameClash {
    /// The name.
    pub name: String,
    /// The gossip address of the member that has it.
    pub holder: SocketAddr,
    /// The gossip address of the host that is refused.
    pub refused: SocketAddr,
}

impl NameClash {
    /// What the refused host is told.
    pub(super) fn reason(&self) -> String {
        format!("the name {}{IN_USE}{}", self.name, self.holder)
    }

    /// The address of the holder, if this is the [reason](Self::reason) for a refusal.
    pub(super) fn holder_in(reason: &str) -> Option<SocketAddr> {
        reason.rsplit_once(IN_USE)?.1.parse().ok()
    }
}

struct Refusals {
    clash: NameClash,
    first: Instant,
    last: Instant,
}

/// The clash that this node has met lately. Further ones wait until it is over.
#[derive(Default)]
pub(super) struct NameClashes(Option<Refusals>);

impl NameClashes {
    pub(super) fn record(&mut self, clash: NameClash, now: Instant) {
        match &mut self.0 {
            Some(known) if known.clash == clash => known.last = now,
            Some(_) => {}
            None => {
                self.0 = Some(Refusals {
                    clash,
                    first: now,
                    last: now,
                });
            }
        }
    }

    /// Forgets the clash once the refused host has joined under any name, or has stayed away.
    pub(super) fn forget(&mut self, now: Instant, members: &MemberList) {
        let mut up = members.iter().filter(|member| member.is_up());
        self.0.take_if(|met| {
            // A node that is alone lists only itself, which it has not joined.
            let has_joined =
                up.any(|member| member.info.gossip == met.clash.refused) && up_count(members) > 1;
            has_joined || now - met.last >= KEPT
        });
    }

    /// The clash, if it has been met repeatedly.
    pub(super) fn repeated(&self) -> Option<&NameClash> {
        let met = self.0.as_ref()?;
        (met.last - met.first >= REPEATED_AFTER).then_some(&met.clash)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }
}

fn up_count(members: &MemberList) -> usize {
    members.iter().filter(|member| member.is_up()).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clash_counts_from_its_second_refusal_until_the_host_stays_away() {
        let members = MemberList::of(&[("s1", 1, true)]);
        let clash = NameClash {
            name: "s1".to_owned(),
            holder: "[::1]:8301".parse().unwrap(),
            refused: "192.0.2.7:8301".parse().unwrap(),
        };
        assert_eq!(NameClash::holder_in(&clash.reason()), Some(clash.holder));

        let start = Instant::now();
        let mut clashes = NameClashes::default();
        clashes.record(clash.clone(), start);
        assert_eq!(clashes.repeated(), None);
        clashes.record(clash.clone(), start + REPEATED_AFTER);
        clashes.forget(start + KEPT, &members);
        assert_eq!(clashes.repeated(), Some(&clash));
        clashes.forget(start + REPEATED_AFTER + KEPT, &members);
        assert!(clashes.is_empty());
    }
}
