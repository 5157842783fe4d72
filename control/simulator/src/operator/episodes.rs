//! The things that happen to a site, each with the repair that the manual has for it.

use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::BootstrapMode;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::info;

use super::expectations::Expect;
use super::site::Site;
use super::{cuts, setbacks};
use crate::invariants::Invariants;
use crate::node::Node;
use crate::recovery;
use crate::system::millis;

/// How long the operator waits for the response to a command.
const COMMAND_MAX: Duration = Duration::from_secs(30);
/// The time in which servers that have started find each other, and begin a cluster if they may.
const START_MAX: Duration = Duration::from_secs(8);
const SERVERS_MAX: usize = 6;

/// Runs a random episode and begins its repair. Returns its story.
pub(super) async fn run(
    site: &Site,
    expect: &Expect<'_>,
    invariants: &Mutex<Invariants>,
) -> String {
    let story = match fastrand::u8(..17) {
        0..=4 => lasting_cut(site, expect).await,
        5 | 6 => removal(site, expect).await,
        7 | 8 => {
            // A wiped server has another history, so registries are not compared.
            invariants.lock().observe(&[]);
            expect.holders.lock().is_data_lost = true;
            wipe(site, expect).await
        }
        9 if site.servers().len() < SERVERS_MAX => addition(site, expect).await,
        9 | 10 => replace_one(site).await,
        11 => tell(setbacks::lost_lock(site, expect).await),
        12 => tell(setbacks::restore(site, expect).await),
        13 | 14 => tell(setbacks::wrong_clock(site).await),
        15 => deaf_leader(site, expect).await,
        _ => {
            expect.holders.lock().is_data_lost = true;
            site.retire(&site.servers()).await;
            site.start_cluster();
            tell("all servers are replaced".to_owned())
        }
    };
    site.restore();
    story
}

fn tell(story: String) -> String {
    info!(story);
    story
}

/// Kills a server half of the time, and returns the beginning of a story. The next fault may come
/// before any other server has noticed.
async fn maybe_kill(site: &Site) -> String {
    if fastrand::bool() {
        return String::new();
    }
    let server = &site.running()[0];
    server.switch_off();
    sleep(millis(if fastrand::bool() { 0..200 } else { 2000..8000 })).await;
    format!("{} is dead; ", server.name)
}

async fn lasting_cut(site: &Site, expect: &Expect<'_>) -> String {
    let before = maybe_kill(site).await;
    let story = tell(format!("{before}{}", cuts::cut(site)));
    expect.service_goes_on(&story).await;
    story
}

/// No other host can connect to the leader, which still reaches them all.
async fn deaf_leader(site: &Site, expect: &Expect<'_>) -> String {
    let before = maybe_kill(site).await;
    expect.a_write(&before).await;
    let Some((leader, _)) = site.leader() else {
        return tell(before);
    };

    let story = tell(format!("{before}{}", cuts::close_incoming(site, &leader)));
    expect.silence_expires_nothing(&leader, &story).await;
    story
}

/// One or two servers leave at once, or the operator removes them. The cluster has accepted writes
/// before, so whatever it lets the operator do must not stop them.
async fn removal(site: &Site, expect: &Expect<'_>) -> String {
    let mut before = maybe_kill(site).await;
    if fastrand::u8(..3) == 0 {
        before = format!("{before}{}; ", cuts::cut(site));
        sleep(millis(0..6000)).await;
    }
    if !site.has_connected_majority() {
        return tell(before);
    }
    expect.a_write(&before).await;

    let running = site.running();
    let chosen = &running[..fastrand::usize(1..=2)];
    let through = fastrand::bool().then(|| &running[fastrand::usize(..running.len())]);
    let names: Vec<&str> = chosen.iter().map(|server| server.name.as_str()).collect();
    let how = if through.is_some() {
        "removed"
    } else {
        "leaving"
    };
    let story = tell(format!("{before}{names:?} are {how}"));

    join_all(chosen.iter().map(|server| remove(server, through))).await;
    expect.a_write(&story).await;
    story
}

/// Runs `leave` at a server, or `remove-peer` at another. The server is stopped if that succeeds.
async fn remove(server: &Node, through: Option<&Arc<Node>>) {
    let Some(own) = server.process() else { return };
    let done = match through.and_then(|through| through.process()) {
        Some(at) => {
            let removal = at.cluster.remove_server(own.cluster.node_id());
            at.answer(COMMAND_MAX, removal).await
        }
        None => own
            .answer(COMMAND_MAX, own.cluster.leave(false))
            .await
            .map(drop),
    };
    if done.is_some() {
        server.switch_off();
    }
}

/// A server is added, and may fail just before it would get a vote.
async fn addition(site: &Site, expect: &Expect<'_>) -> String {
    // Its configuration is often a copy of another server's, with `bootstrap` or not.
    let model = site.running()[0].settings.lock().clone();
    let before = maybe_kill(site).await;
    let new = site.add(site.settings(model.bootstrap.expect("it is a server")));
    if fastrand::bool() {
        return tell(format!("{before}{} is added", new.name));
    }

    let story = tell(format!("{before}{} is added, and dies", new.name));
    let is_member = || {
        new.process()
            .is_some_and(|at| at.cluster.status().applied > 0)
    };
    let deadline = Instant::now() + START_MAX;
    while !is_member() && Instant::now() < deadline {
        sleep(Duration::from_millis(10)).await;
    }
    let had_vote = new
        .process()
        .is_some_and(|at| at.cluster.is_voter(at.cluster.node_id()));
    site.stop(&[new]).await;

    sleep(START_MAX).await;
    if !had_vote {
        expect.a_write(&story).await;
    }
    story
}

/// Some servers return without their data.
async fn wipe(site: &Site, expect: &Expect<'_>) -> String {
    let mut servers = site.running();
    if fastrand::bool() {
        servers.sort_by_key(|it| it.settings.lock().bootstrap != Some(BootstrapMode::Alone));
    }
    let count = if fastrand::bool() {
        1
    } else {
        fastrand::usize(1..servers.len())
    };
    let (wiped, intact) = servers.split_at(count);
    let names: Vec<&str> = wiped.iter().map(|server| server.name.as_str()).collect();
    let story = tell(format!("{names:?} of {} return empty", servers.len()));

    // A server with `bootstrap` cannot ask without `retry_join`, or before its network works.
    let starts_isolated = fastrand::u8(..4) == 0;
    restart_empty(site, wiped).await;
    if starts_isolated {
        cuts::isolate(site, wiped);
    }
    sleep(START_MAX).await;
    site.restore();

    let has_no_one_to_ask = |it: &Arc<Node>| it.settings.lock().retry_join.is_empty();
    if starts_isolated || wiped.iter().any(has_no_one_to_ask) {
        expect.split_is_reported(&story).await;
        if let [server] = wiped {
            expect.takes_no_write_alone(server, &story).await;
        }
        for server in wiped {
            *server.settings.lock() = site.settings(BootstrapMode::Join);
        }
        restart_empty(site, wiped).await;
    }
    expect.one_cluster(&story);

    if intact.len() <= servers.len() / 2 {
        expect.loss_is_reported(&story).await;
        recover(site, intact).await;
    }
    story
}

async fn restart_empty(site: &Site, servers: &[Arc<Node>]) {
    site.stop(servers).await;
    for server in servers {
        server.disk.lock().wipe();
    }
    site.restore();
}

/// Makes the remaining servers a cluster, by `peers.json`.
async fn recover(site: &Site, remaining: &[Arc<Node>]) {
    site.stop(remaining).await;
    let addresses: Vec<String> = remaining.iter().map(|it| recovery::address(it)).collect();
    let file = format!("{addresses:?}");
    for server in remaining {
        server.disk.lock().put("raft/peers.json", file.as_bytes());
    }
}

/// A server never returns, and a new one takes its place.
async fn replace_one(site: &Site) -> String {
    let old = site.running().swap_remove(0);
    let story = tell(format!("{} is replaced", old.name));
    site.retire(std::slice::from_ref(&old)).await;
    site.add(site.settings(BootstrapMode::Join));
    story
}
