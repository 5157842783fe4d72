//! A lock delay lasts its time, whatever happens to the servers.

use std::time::{Duration, Instant};

use callboard_proto::kv::LOCK_FLAGS;
use callboard_tests::http::Http;
use callboard_tests::member::{LONG, Member, bootstrapped, text, wait_for_leader};
use callboard_tests::node::Node;
use callboard_tests::wait;
use serde_json::json;

use crate::repairs::three_servers;

const DELAY: Duration = Duration::from_secs(8);

fn session(node: Http) -> String {
    let settings = json!({"LockDelay": format!("{DELAY:?}"), "NodeChecks": []});
    text(&node.put_json("/v1/session/create", &settings).ok().json()["ID"])
}

fn acquires(node: Http, session: &str) -> bool {
    let reply = node.put(&format!("/v1/kv/lock?acquire={session}"), "");
    reply.status == 200 && reply.json() == true
}

/// Ends the session of a holder, and returns a time before that.
fn lose_lock(node: Http) -> Instant {
    let holder = session(node);
    assert!(acquires(node, &holder));
    let lost = Instant::now();
    _ = node.put(&format!("/v1/session/destroy/{holder}"), "").ok();
    lost
}

fn assert_delayed(node: Http, contender: &str, lost: Instant) {
    wait::until_true("the lock", LONG, || acquires(node, contender));
    assert!(lost.elapsed() >= DELAY, "{:?}", lost.elapsed());
}

#[test]
fn an_election_does_not_cut_it_short() {
    let dir = tempfile::tempdir().unwrap();
    let mut servers = three_servers(dir.path(), ["s1", "s2", "s3"]);
    servers.sort_by_key(|server| !server.leads());
    let follower = servers[1].http;
    let contender = session(follower);

    let lost = lose_lock(follower);
    servers[0].process.kill();
    assert_delayed(follower, &contender, lost);
}

#[test]
fn a_restart_neither_cuts_it_short_nor_repeats_one_that_has_ended() {
    let dir = tempfile::tempdir().unwrap();
    let mut server = bootstrapped("s1", dir.path());
    let restart = |server: &mut Member| {
        server.restart();
        wait_for_leader(server);
    };
    let contender = session(server.http);

    let lost = lose_lock(server.http);
    restart(&mut server);
    assert_delayed(server.http, &contender, lost);

    server.put(&format!("/v1/kv/lock?release={contender}"), b"");
    restart(&mut server);
    assert!(acquires(server.http, &contender));
}

#[test]
fn it_also_follows_the_deletion_of_a_lock_that_is_held() {
    let node = Node::dev();
    let [holder, contender] = [(); 2].map(|()| session(node.http));
    let acquire = format!("/v1/kv/lock?acquire={holder}&flags={LOCK_FLAGS}");
    assert_eq!(node.http.put(&acquire, "").ok().json(), true);

    let lost = Instant::now();
    _ = node.http.delete("/v1/kv/lock").ok();
    assert_delayed(node.http, &contender, lost);
}
