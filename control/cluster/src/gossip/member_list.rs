//! The member list and the status of each member. Pure: the time is an argument.
//!
//! foca only knows up and down. A member that announced its leave before it went down has left; any
//! other one that went down has failed. An update with a lower incarnation than the known one is
//! outdated and ignored. The gossip task changes the list; all other code reads copies of it.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use callboard_proto::NodeName;
use serde::{Deserialize, Serialize};

use super::member_info::MemberInfo;

/// How long a member that left stays in the list, so that delayed messages do not bring it back.
pub(super) const LEFT_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// The status of a member. Consul's clients know the numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MemberStatus {
    /// The member is up.
    Alive = 1,
    /// The member is up, and is leaving: it announced that itself, or an operator ordered it.
    Leaving = 2,
    /// The member announced that it leaves, and is down.
    Left = 3,
    /// The member is down without having announced it.
    Failed = 4,
}

impl MemberStatus {
    /// The name of the status in the API and on the command line.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            MemberStatus::Alive => "alive",
            MemberStatus::Leaving => "leaving",
            MemberStatus::Left => "left",
            MemberStatus::Failed => "failed",
        }
    }
}

/// A member of the cluster, as this node sees it.
#[derive(Debug, Clone, PartialEq)]
pub struct Member {
    /// The node name.
    pub name: NodeName,
    /// The member's description of itself.
    pub info: MemberInfo,
    /// The status.
    pub status: MemberStatus,
    /// When the status began, as observed by this node.
    pub since: Instant,
}

impl Member {
    /// Whether the member is up.
    #[must_use]
    pub fn is_up(&self) -> bool {
        matches!(self.status, MemberStatus::Alive | MemberStatus::Leaving)
    }

    /// Of several names with one identity, the highest is the present one.
    fn precedence(&self) -> (bool, u64) {
        (self.is_up(), self.info.incarnation)
    }
}

/// A member, as it is sent to another node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct MemberRow {
    pub(super) info: MemberInfo,
    pub(super) status: MemberStatus,
}

/// All members, by name in lower case.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct MemberList {
    members: BTreeMap<String, Member>,
}

impl MemberList {
    /// Iterates over the members in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// Finds a member by name, in any case.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Member> {
        self.members.get(&name.to_ascii_lowercase())
    }

    /// Finds a member by its identity in the Raft log.
    #[must_use]
    pub fn by_raft_id(&self, id: u64) -> Option<&Member> {
        self.members
            .values()
            .filter(|member| member.info.raft_id == id)
            .max_by_key(|member| member.precedence())
    }

    /// As [`Self::iter`], but a member that has returned under another name has only that one.
    pub(crate) fn without_former_names(&self) -> impl Iterator<Item = &Member> {
        let mut highest = HashMap::new();
        for member in self.iter() {
            let known = highest.entry(member.info.raft_id).or_default();
            *known = member.precedence().max(*known);
        }
        self.iter()
            .filter(move |member| highest[&member.info.raft_id] == member.precedence())
    }

    /// The number of members with a status.
    #[must_use]
    pub fn count(&self, status: MemberStatus) -> usize {
        self.members
            .values()
            .filter(|member| member.status == status)
            .count()
    }

    /// The number of members of any status.
    #[must_use]
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Whether the list is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// For tests: a list of members that are up, from name, identity in the Raft log, and whether
    /// it is a server.
    #[cfg(any(test, feature = "testing"))]
    pub fn of(members: &[(&str, u64, bool)]) -> MemberList {
        use super::member_info::MemberRole;
        let mut list = MemberList::default();
        for (name, raft_id, server) in members {
            let role = if *server {
                MemberRole::Server {
                    bootstrap: false,
                    expect: 0,
                }
            } else {
                MemberRole::Client
            };
            let info = MemberInfo {
                name: (*name).to_owned(),
                node_id: String::new(),
                datacenter: "dc1".to_owned(),
                gossip: ([127, 0, 0, 1], 1).into(),
                rpc: ([127, 0, 0, 1], 2).into(),
                wan_port: 3,
                raft_id: *raft_id,
                role,
                incarnation: 1,
            };
            list.member_up(&info, Instant::now());
        }
        list
    }

    /// For tests: the same list after some members failed.
    #[cfg(any(test, feature = "testing"))]
    pub fn failing(mut self, names: &[&str]) -> MemberList {
        for name in names {
            let info = self.members[*name].info.clone();
            self.member_down(&info, Instant::now());
        }
        self
    }

    /// For tests: the same list after some members left.
    #[cfg(any(test, feature = "testing"))]
    pub fn leaving(self, names: &[&str]) -> MemberList {
        let mut list = self.failing(names);
        for name in names {
            list.leave(name, u64::MAX, Instant::now());
        }
        list
    }

    fn insert(&mut self, info: MemberInfo, status: MemberStatus, now: Instant) {
        // A valid node never has an invalid name, so the input is wrong or hostile.
        let Ok(name) = NodeName::parse(&info.name) else {
            return;
        };
        let since = match self.members.get(&info.folded_name()) {
            Some(known) if known.status == status => known.since,
            _ => now,
        };
        let raft_id = info.raft_id;
        self.members.insert(
            info.folded_name(),
            Member {
                name,
                info,
                status,
                since,
            },
        );
        self.remove_former_names(raft_id);
    }

    /// A former name that is down will not return. Listed as failed, it would invite a
    /// `force-leave` of a running member.
    fn remove_former_names(&mut self, raft_id: u64) {
        let present = self.by_raft_id(raft_id).map(Member::precedence);
        self.members.retain(|_, member| {
            member.info.raft_id != raft_id || member.is_up() || Some(member.precedence()) == present
        });
    }

    /// Records that gossip found a member up.
    pub(super) fn member_up(&mut self, info: &MemberInfo, now: Instant) {
        match self.get(&info.name) {
            Some(known) if known.info.incarnation > info.incarnation => {}
            Some(known)
                if known.info.incarnation == info.incarnation
                    && known.status == MemberStatus::Leaving => {}
            _ => self.insert(info.clone(), MemberStatus::Alive, now),
        }
    }

    /// Records that gossip found a member down.
    pub(super) fn member_down(&mut self, info: &MemberInfo, now: Instant) {
        let status = match self.get(&info.name) {
            Some(known) if known.info.incarnation > info.incarnation => return,
            Some(known) if matches!(known.status, MemberStatus::Leaving | MemberStatus::Left) => {
                MemberStatus::Left
            }
            Some(_) => MemberStatus::Failed,
            None => return,
        };
        self.insert(info.clone(), status, now);
    }

    /// Records that a member restarted or refuted that it is down.
    pub(super) fn member_changed(&mut self, old: &MemberInfo, new: &MemberInfo, now: Instant) {
        let known = self.get(&old.name);
        if known.is_some_and(|known| known.info.incarnation <= new.incarnation && known.is_up()) {
            self.insert(new.clone(), MemberStatus::Alive, now);
        }
    }

    /// Records that a member leaves, announced by itself or ordered by an operator.
    pub(super) fn leave(&mut self, name: &str, incarnation: u64, now: Instant) {
        let Some(known) = self.get(name) else { return };
        if known.info.incarnation > incarnation {
            return;
        }
        let status = match known.status {
            MemberStatus::Alive | MemberStatus::Leaving => MemberStatus::Leaving,
            MemberStatus::Failed | MemberStatus::Left => MemberStatus::Left,
        };
        let info = known.info.clone();
        self.insert(info, status, now);
    }

    /// Records that a member that was ordered to leave stays.
    pub(super) fn cancel_leave(&mut self, name: &str, now: Instant) {
        if let Some(known) = self
            .get(name)
            .filter(|known| known.status == MemberStatus::Leaving)
        {
            let info = known.info.clone();
            self.insert(info, MemberStatus::Alive, now);
        }
    }

    /// Removes a member if it is down.
    pub(super) fn remove(&mut self, name: &str) {
        if self.get(name).is_some_and(|known| !known.is_up()) {
            self.members.remove(&name.to_ascii_lowercase());
        }
    }

    /// Removes members whose retention after they left or failed is over. Returns whether there
    /// were any.
    pub(super) fn remove_expired(&mut self, failed_retention: Duration, now: Instant) -> bool {
        let before = self.members.len();
        self.members.retain(|_, member| {
            let gone = now.saturating_duration_since(member.since);
            match member.status {
                MemberStatus::Alive | MemberStatus::Leaving => true,
                MemberStatus::Left => gone < LEFT_RETENTION,
                MemberStatus::Failed => gone < failed_retention,
            }
        });
        self.members.len() != before
    }

    /// The list, as it is sent to another node.
    pub(super) fn rows(&self) -> Vec<MemberRow> {
        self.members
            .values()
            .map(|member| MemberRow {
                info: member.info.clone(),
                status: member.status,
            })
            .collect()
    }

    /// Merges the list of another node, for members that are down only: whether a member is up is
    /// decided by foca.
    pub(super) fn merge(&mut self, rows: Vec<MemberRow>, now: Instant) {
        for MemberRow { info, status } in rows {
            if matches!(status, MemberStatus::Alive | MemberStatus::Leaving) {
                continue;
            }
            let newer = match self.get(&info.name) {
                None => true,
                Some(known) if known.is_up() => false,
                Some(known) if known.info.incarnation == info.incarnation => {
                    status == MemberStatus::Left
                }
                Some(known) => known.info.incarnation < info.incarnation,
            };
            if newer {
                self.insert(info, status, now);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(name: &str, incarnation: u64) -> MemberInfo {
        let member = MemberList::of(&[("n", 4, false)])
            .members
            .remove("n")
            .unwrap();
        MemberInfo {
            name: name.to_owned(),
            raft_id: name.to_ascii_lowercase().bytes().map(u64::from).sum(),
            incarnation,
            ..member.info
        }
    }

    fn status(members: &MemberList, name: &str) -> Option<MemberStatus> {
        members.get(name).map(|member| member.status)
    }

    #[test]
    fn a_former_name_gives_way_and_is_removed_once_it_is_down() {
        let now = Instant::now();
        let former = info("a", 1);
        let renamed = MemberInfo {
            raft_id: former.raft_id,
            ..info("b", 2)
        };
        let mut members = MemberList::default();
        members.member_up(&former, now);
        let of_another_node = members.clone().failing(&["a"]).rows();

        members.member_up(&renamed, now);
        assert_eq!(members.by_raft_id(former.raft_id).unwrap().info, renamed);
        assert_eq!(members.without_former_names().count(), 1);

        members.member_down(&former, now);
        members.merge(of_another_node, now);
        assert_eq!(status(&members, "a"), None);
        assert_eq!(status(&members, "b"), Some(MemberStatus::Alive));
    }

    #[test]
    fn a_member_that_announced_its_leave_has_left_and_others_have_failed() {
        let now = Instant::now();
        let mut members = MemberList::default();
        members.member_up(&info("a", 1), now);
        members.member_up(&info("b", 1), now);
        members.leave("A", 1, now);
        assert_eq!(status(&members, "a"), Some(MemberStatus::Leaving));
        members.member_down(&info("a", 1), now);
        members.member_down(&info("b", 1), now);
        assert_eq!(status(&members, "a"), Some(MemberStatus::Left));
        assert_eq!(status(&members, "b"), Some(MemberStatus::Failed));
        // An operator orders a failed member to leave.
        members.leave("b", 1, now);
        assert_eq!(status(&members, "b"), Some(MemberStatus::Left));
        // The process starts again.
        members.member_up(&info("b", 2), now);
        assert_eq!(status(&members, "b"), Some(MemberStatus::Alive));
    }

    #[test]
    fn outdated_updates_are_ignored() {
        let now = Instant::now();
        let mut members = MemberList::default();
        members.member_up(&info("a", 5), now);
        members.member_down(&info("a", 4), now);
        members.leave("a", 4, now);
        assert_eq!(status(&members, "a"), Some(MemberStatus::Alive));
        members.leave("a", 5, now);
        members.member_up(&info("a", 5), now);
        assert_eq!(status(&members, "a"), Some(MemberStatus::Leaving));
        members.cancel_leave("a", now);
        assert_eq!(status(&members, "a"), Some(MemberStatus::Alive));
        members.remove("a");
        assert_eq!(members.len(), 1, "a member that is up is not removed");
    }

    #[test]
    fn members_that_are_down_are_merged_and_removed_after_the_retention() {
        let now = Instant::now();
        let mut members = MemberList::default();
        let mut other = MemberList::default();
        members.member_up(&info("a", 1), now);
        members.member_down(&info("a", 1), now);
        other.merge(members.rows(), now);
        assert_eq!(status(&other, "a"), Some(MemberStatus::Failed));
        members.leave("a", 1, now);
        other.merge(members.rows(), now);
        assert_eq!(status(&other, "a"), Some(MemberStatus::Left));
        assert!(!other.remove_expired(
            LEFT_RETENTION,
            now + LEFT_RETENTION - Duration::from_secs(1)
        ));
        assert!(other.remove_expired(LEFT_RETENTION, now + LEFT_RETENTION));
        assert!(other.is_empty());
    }

    #[test]
    fn members_with_an_invalid_name_are_ignored() {
        let mut members = MemberList::default();
        members.member_up(&info("", 1), Instant::now());
        members.member_up(&info("a\nb", 1), Instant::now());
        assert!(members.is_empty());
    }
}
