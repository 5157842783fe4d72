//! Locks, elections and semaphores.

use std::time::Duration;

use callboard::lock::{Lost, SessionSettings};
use callboard_proto::api::query::ReadOptions;
use tokio::time::Instant;

use crate::contract::server::Server;
use crate::contract::{in_time, unique};

/// Settings of a session without a lock delay.
fn hasty() -> SessionSettings {
    SessionSettings::default()
        .ttl(Duration::from_secs(10))
        .lock_delay(Duration::ZERO)
}

pub(crate) async fn a_lock_has_one_holder(server: &mut dyn Server) {
    let one = server.client();
    let two = server.client();
    let key = unique("lock");
    let first = one
        .lock(&key)
        .value("one")
        .acquire()
        .await
        .expect("acquiring succeeds");
    assert!(first.is_held());
    assert!(
        two.lock(&key)
            .try_acquire()
            .await
            .expect("the request succeeds")
            .is_none()
    );
    let waiting = tokio::spawn({
        let two = two.clone();
        let key = key.clone();
        async move {
            two.lock(key)
                .value("two")
                .acquire()
                .await
                .expect("acquiring succeeds")
        }
    });
    let token = first.token();
    assert!(first.release().await.expect("the request succeeds"));
    let second = in_time("the lock", waiting)
        .await
        .expect("the task ends without a panic");
    assert!(
        second.token() > token && second.token().lock_index() == 2,
        "{:?} after {token:?}",
        second.token()
    );
    let row = one
        .kv()
        .get(&key, &ReadOptions::default())
        .await
        .expect("the request succeeds")
        .value
        .expect("the key exists");
    assert_eq!(
        (row.bytes().expect("base64"), &*row.session),
        (b"two".to_vec(), second.session_id())
    );
    let id = second.session_id().to_owned();
    two.shutdown().await;
    assert_eq!(second.lost().await, Lost::Closed);
    let session = one
        .sessions()
        .info(&id, &ReadOptions::default())
        .await
        .expect("the request succeeds");
    assert!(session.value.is_none(), "the client destroyed its session");
    let third = one
        .lock(&key)
        .try_acquire()
        .await
        .expect("the request succeeds")
        .expect("the lock is free");
    assert!(third.token() > second.token());
    third.release().await.expect("the request succeeds");
    one.shutdown().await;
}

pub(crate) async fn the_holder_learns_the_end_of_its_session(server: &mut dyn Server) {
    let client = server.client();
    let key = unique("lock");
    let lock = client.lock(&key).session(hasty());
    let held = lock.acquire().await.expect("acquiring succeeds");
    client
        .sessions()
        .destroy(held.session_id())
        .await
        .expect("the request succeeds");
    let cause = in_time("the loss", held.lost()).await;
    assert!(
        matches!(cause, Lost::Ended | Lost::Taken) && !held.is_held(),
        "{cause:?}"
    );
    let again = in_time("the lock", lock.acquire())
        .await
        .expect("acquiring succeeds");
    assert!(again.token() > held.token());
    client
        .kv()
        .delete(&key, callboard::client::KvRemove::One)
        .await
        .expect("the request succeeds");
    assert_eq!(in_time("the loss", again.lost()).await, Lost::Taken);
    let last = in_time("the lock", lock.acquire())
        .await
        .expect("acquiring succeeds");
    assert!(
        last.token() > again.token(),
        "tokens increase although the key was deleted"
    );
    last.release().await.expect("the request succeeds");
    client.shutdown().await;
}

pub(crate) async fn a_lock_delay_is_respected(server: &mut dyn Server) {
    let client = server.client();
    let key = unique("lock");
    let delay = Duration::from_secs(2);
    let lock = client.lock(&key).session(hasty().lock_delay(delay));
    let held = lock.acquire().await.expect("acquiring succeeds");
    let before = Instant::now();
    client
        .sessions()
        .destroy(held.session_id())
        .await
        .expect("the request succeeds");
    assert!(
        lock.try_acquire()
            .await
            .expect("the request succeeds")
            .is_none(),
        "the lock delay lasts"
    );
    let again = in_time("the lock", lock.acquire())
        .await
        .expect("acquiring succeeds");
    assert!(before.elapsed() >= delay, "{:?}", before.elapsed());
    again.release().await.expect("the request succeeds");
    client.shutdown().await;
}

pub(crate) async fn observers_see_an_election(server: &mut dyn Server) {
    let client = server.client();
    let key = unique("leader");
    let election = client.election(&key).session(hasty());
    let mut seen = election.observe().expect("watching succeeds");
    in_time(
        "an answer",
        seen.wait_for(|seen| seen.is_known && seen.leader.is_none()),
    )
    .await
    .expect("the watch is open");
    for value in ["one", "two"] {
        let leading = in_time("the election", election.campaign(value))
            .await
            .expect("acquiring succeeds");
        let now = in_time("the leader", seen.wait_for(|seen| seen.leader.is_some()))
            .await
            .expect("the watch is open");
        let leader = now.leader.as_ref().expect("a leader is known");
        assert_eq!(
            (&leader.value[..], leader.token),
            (value.as_bytes(), leading.token())
        );
        leading.release().await.expect("the request succeeds");
        in_time("no leader", seen.wait_for(|seen| seen.leader.is_none()))
            .await
            .expect("the watch is open");
    }
    client.shutdown().await;
}

pub(crate) async fn a_semaphore_limits_its_holders(server: &mut dyn Server) {
    let client = server.client();
    let prefix = unique("semaphore");
    let semaphore = client.semaphore(&prefix, 2).ttl(Duration::from_secs(10));
    let first = in_time("a permit", semaphore.acquire())
        .await
        .expect("acquiring succeeds");
    let second = in_time("a permit", semaphore.acquire())
        .await
        .expect("acquiring succeeds");
    assert!(second.token() > first.token());
    assert!(
        semaphore
            .try_acquire()
            .await
            .expect("the request succeeds")
            .is_none()
    );
    let waiting = tokio::spawn({
        let semaphore = semaphore.clone();
        async move { semaphore.acquire().await.expect("acquiring succeeds") }
    });
    assert!(first.release().await.expect("the request succeeds"));
    let third = in_time("a permit", waiting)
        .await
        .expect("the task ends without a panic");
    assert!(third.token() > second.token() && second.is_held());
    second.release().await.expect("the request succeeds");
    third.release().await.expect("the request succeeds");
    client.shutdown().await;
}

pub(crate) async fn a_lock_can_be_acquired_after_a_loss_of_all_data(server: &mut dyn Server) {
    let client = server.client();
    let key = unique("lock");
    let lock = client.lock(&key).session(hasty());
    let held = lock.acquire().await.expect("acquiring succeeds");
    server.lose_data();
    in_time("the loss", held.lost()).await;
    let again = in_time("the lock", lock.acquire())
        .await
        .expect("acquiring succeeds");
    assert!(again.is_held() && !held.is_held());
    client.shutdown().await;
}
