//! Repeats the exchange of member lists with known members, so that a node catches up after a
//! network partition.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::handle::Gossip;
use super::member_info::MemberInfo;
use super::member_list::{Member, MemberStatus};

/// The number of exchanges with members that are up, per period, in the whole cluster.
const EXCHANGES_PER_PERIOD: usize = 32;
/// The time between two periodic exchanges.
const PERIOD: Duration = Duration::from_secs(15);
/// The pause between two attempts of a server to reach a failed one.
const SERVER_PAUSE: Duration = Duration::from_secs(4);

/// Heals partitions and missed gossip by exchanging full member lists, until stopped: at once with
/// a member that is up again, and periodically with a failed member and with one that is up. Trying
/// a failed one matters when all others are down, because foca (the SWIM library) then contacts
/// none of them.
pub(super) async fn run(gossip: Gossip, stop: CancellationToken) {
    let mut members = gossip.subscribe();
    let mut failed = BTreeSet::new();
    let mut period = tokio::time::interval(PERIOD);
    period.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        let targets = tokio::select! {
            () = stop.cancelled() => return,
            changed = members.changed() => {
                if changed.is_err() {
                    return;
                }
                let current = members.borrow_and_update().clone();

                // A member that was listed as failed and is up again may mark the end of a
                // partition. One exchange is enough to catch up.
                let returned = current
                    .iter()
                    .filter(|member| member.is_up() && failed.contains(member.name.as_str()));
                let returned = fastrand::choice(returned.collect::<Vec<_>>())
                    .map(|member| member.info.clone());
                let down = current.iter().filter(|member| member.status == MemberStatus::Failed);
                failed = down.map(|member| member.name.as_str().to_owned()).collect();
                returned.into_iter().collect()
            }
            _ = period.tick() => periodic_targets(&gossip),
        };

        for target in targets {
            exchange(&gossip, &target).await;
        }
    }
}

/// Runs on a server until stopped. A failed server may have returned without its data, and even
/// have started a cluster of its own. It knows of no other member until one calls it.
pub(super) async fn search_failed_servers(gossip: Gossip, stop: CancellationToken) {
    let mut members = gossip.subscribe();
    let is_missed = |it: &&Member| it.status == MemberStatus::Failed && it.info.is_server();
    let search = async {
        loop {
            let list = members.borrow_and_update().clone();
            let failed: Vec<&Member> = list.iter().filter(is_missed).collect();
            if let Some(server) = fastrand::choice(failed) {
                exchange(&gossip, &server.info).await;
                tokio::time::sleep(SERVER_PAUSE).await;
            } else if members.changed().await.is_err() {
                return;
            }
        }
    };
    stop.run_until_cancelled(search).await;
}

async fn exchange(gossip: &Gossip, member: &MemberInfo) {
    if let Err(error) = gossip.exchange_members(member.gossip).await {
        debug!(
            error = &error as &dyn std::error::Error,
            member = member.name,
            "exchanging member lists failed; retrying later"
        );
    }
}

/// One failed member, and one that is up. The latter is skipped at random in a large cluster, which
/// keeps the total at about [`EXCHANGES_PER_PERIOD`].
fn periodic_targets(gossip: &Gossip) -> Vec<MemberInfo> {
    let members = gossip.members();
    let random = |wanted: fn(&Member) -> bool| {
        let others = members
            .iter()
            .filter(|member| !member.name.as_str().eq_ignore_ascii_case(&gossip.name));
        fastrand::choice(others.filter(|member| wanted(member)).collect::<Vec<_>>())
    };
    let failed = random(|member| member.status == MemberStatus::Failed);
    let up = if fastrand::usize(0..=members.len() / EXCHANGES_PER_PERIOD) == 0 {
        random(Member::is_up)
    } else {
        None
    };
    failed
        .into_iter()
        .chain(up)
        .map(|member| member.info.clone())
        .collect()
}
