//! Locks at a registry with faults: which client holds a lock, and when a holder learns that it
//! lost it.

use std::time::Duration;

use callboard::client::KvPut;
use callboard::lock::{LOCK_FLAGS, Lost, SessionSettings};
use callboard::testing::{Fault, Registry};
use callboard::{Client, Error};
use tokio::time::Instant;

const KEY: &str = "jobs/nightly";

fn client(registry: &Registry) -> Client {
    registry.client().expect("valid settings")
}

#[tokio::test(start_paused = true)]
async fn one_client_holds_the_lock_and_a_release_wakes_the_next() {
    let registry = Registry::start();
    let one = client(&registry);
    let two = client(&registry);
    let first = one.lock(KEY).value("one").acquire().await.unwrap();
    assert!(first.is_held() && first.remaining() > Duration::from_secs(14));
    assert!(two.lock(KEY).try_acquire().await.unwrap().is_none());
    registry.look(|state| {
        let row = state.key(KEY).unwrap();
        assert_eq!(
            (&*row.value, row.flags, &*row.session),
            (&b"one"[..], LOCK_FLAGS, first.session_id())
        );
    });
    let waiting = tokio::spawn(async move { two.lock(KEY).value("two").acquire().await.unwrap() });
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert!(
        !waiting.is_finished() && first.is_held(),
        "the session is renewed"
    );
    let before = Instant::now();
    let token = first.token();
    assert!(first.release().await.unwrap());
    let second = waiting.await.unwrap();
    assert!(
        before.elapsed() < Duration::from_millis(500),
        "no lock delay after a release: {:?}",
        before.elapsed()
    );
    assert!(second.token() > token && second.token().lock_index() == 2);
    drop(second);
    registry
        .until(|state| {
            state.key(KEY).unwrap().session.is_empty() && state.sessions().next().is_none()
        })
        .await;
    one.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_cut_off_holder_loses_the_lock_before_another_client_gets_it() {
    for fault in [
        Fault::Close,
        Fault::Hang,
        Fault::Status(500, "No cluster leader"),
        Fault::Cut,
    ] {
        let registry = Registry::start();
        // Two server names for the same registry: only the holder's fails.
        let holder = Client::builder()
            .server("holder:1")
            .dialer(registry.dialer())
            .build()
            .unwrap();
        let other = client(&registry);
        let held = holder.lock(KEY).acquire().await.unwrap();
        tokio::time::sleep(Duration::from_secs(60)).await;
        let waiting = tokio::spawn(async move { other.lock(KEY).acquire().await.unwrap() });
        registry.fault("holder", "/v1/session/renew", fault);
        registry.fault("holder", "/v1/session/info", Fault::Hang);
        registry.fault("holder", "/v1/kv", Fault::Hang);
        let before = Instant::now();
        let lost = held.lost().await;
        let lost_at = Instant::now();
        assert!(
            matches!(lost, Lost::Expired) || fault == Fault::Cut,
            "{fault:?} {lost:?}"
        );
        assert!(!held.is_held() && held.remaining().is_zero());
        if fault != Fault::Cut {
            assert!(
                before.elapsed() <= Duration::from_secs(15),
                "{fault:?} {:?}",
                before.elapsed()
            );
        }
        let second = waiting.await.unwrap();
        assert!(
            lost_at < Instant::now() && second.token() > held.token(),
            "{fault:?}"
        );
        // The lock delay of 15 s is in between.
        assert!(
            lost_at.elapsed() >= Duration::from_secs(14),
            "{fault:?} {:?}",
            lost_at.elapsed()
        );
        registry.heal();
        assert!(!held.is_held(), "a lost lock stays lost");
        assert!(!held.release().await.unwrap_or(false));
        assert!(
            second.is_held(),
            "a lost lock cannot release that of another client"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_can_give_up_a_lock_that_it_cannot_read() {
    let registry = Registry::start();
    let holder = client(&registry);
    let patient = holder.lock("patient").acquire().await.unwrap();
    let held = holder
        .lock(KEY)
        .monitor_failures_max(3)
        .acquire()
        .await
        .unwrap();
    let slot = holder
        .semaphore("pool", 2)
        .monitor_failures_max(0)
        .acquire()
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(held.is_held() && slot.is_held());
    // The session is renewed all the time.
    registry.fault("", "/v1/kv", Fault::Status(500, "No cluster leader"));
    let before = Instant::now();
    assert_eq!(slot.lost().await, Lost::Unwatched);
    let after = before.elapsed();
    assert_eq!(held.lost().await, Lost::Unwatched);
    let lasted = before.elapsed() - after;
    assert!(
        lasted >= Duration::from_millis(1500) && lasted <= Duration::from_secs(4),
        "three pauses: {lasted:?}"
    );
    assert!(!held.is_held() && !slot.is_held());
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert!(patient.is_held(), "its session is alive");
    let sessions = || registry.look(|state| state.sessions().count());
    assert_eq!(
        sessions(),
        3,
        "the sessions block other clients until the holder has stopped"
    );
    registry.heal();
    let other = client(&registry);
    assert!(other.lock(KEY).try_acquire().await.unwrap().is_none());
    assert!(!held.is_held() && !slot.is_held(), "a lost lock stays lost");
    assert!(
        !held.release().await.unwrap(),
        "the lock was given up before"
    );
    drop(slot);
    registry.until(|state| state.sessions().count() == 1).await;
    assert!(
        other.lock(KEY).try_acquire().await.unwrap().is_some(),
        "without a lock delay"
    );
}

#[tokio::test(start_paused = true)]
async fn a_holder_learns_immediately_that_the_registry_ended_its_lock() {
    let registry = Registry::start();
    let client = client(&registry);
    let check = async |causes: &[Lost], within: u64, act: &dyn Fn(&Registry, &str)| {
        let held = client.lock(KEY).acquire().await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        let before = Instant::now();
        act(&registry, held.session_id());
        assert!(causes.contains(&held.lost().await), "{causes:?}");
        assert!(
            before.elapsed() <= Duration::from_millis(within),
            "{causes:?} {:?}",
            before.elapsed()
        );
    };
    check(&[Lost::Ended, Lost::Taken], 300, &|registry, session| {
        assert!(registry.change(|state| state.end_session(session)));
    })
    .await;
    check(&[Lost::Taken], 300, &|registry, _| {
        registry.change(|state| state.remove_key(KEY));
    })
    .await;
    // The index is now far below the awaited one, so the next renewal discovers the loss.
    check(&[Lost::Ended], 5000, &|registry, _| registry.lose_data()).await;
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_waiting_client_gets_the_lock_after_the_registry_lost_its_data() {
    let registry = Registry::start();
    let one = client(&registry);
    let two = client(&registry);
    let held = one.lock(KEY).acquire().await.unwrap();
    let waiting = tokio::spawn(async move { two.lock(KEY).acquire().await.unwrap() });
    tokio::time::sleep(Duration::from_secs(5)).await;
    registry.fault("", "/", Fault::Status(500, "No cluster leader"));
    tokio::time::sleep(Duration::from_secs(300)).await;
    registry.lose_data();
    registry.heal();
    let before = Instant::now();
    let second = waiting.await.unwrap();
    assert!(
        before.elapsed() < Duration::from_secs(16),
        "{:?}",
        before.elapsed()
    );
    assert!(second.is_held() && !held.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_lost_response_does_not_leave_the_key_locked() {
    let registry = Registry::start();
    let client = client(&registry);
    registry.fault_times("", "PUT /v1/kv", Fault::Cut, 1);
    assert!(
        client.lock(KEY).try_acquire().await.is_err(),
        "the client cannot know whether it got the lock"
    );
    registry
        .until(|state| state.key(KEY).is_some_and(|row| row.session.is_empty()))
        .await;
    // A waiting client reads the key again, and learns that it holds the lock.
    registry.fault_times("", "PUT /v1/kv", Fault::Cut, 1);
    let held = client.lock(KEY).acquire().await.unwrap();
    assert!(
        held.is_held()
            && registry.look(|state| *state.key(KEY).unwrap().session == *held.session_id())
    );
    registry.fault_times("", "PUT /v1/kv", Fault::Close, 1);
    let other = client.lock("other").acquire().await.unwrap();
    // Dropping the lock releases it.
    drop(other);
    registry
        .until(|state| state.key("other").is_some_and(|row| row.session.is_empty()))
        .await;
    drop(held);
    registry
        .until(|state| state.sessions().next().is_none())
        .await;
}

#[tokio::test(start_paused = true)]
async fn impossible_locks_are_errors() {
    let registry = Registry::start();
    let client = client(&registry);
    client
        .kv()
        .put("config", "not a lock", &KvPut::default())
        .await
        .unwrap();
    assert!(matches!(
        client.lock("config").acquire().await,
        Err(Error::LockConflict { .. })
    ));
    assert!(matches!(
        client.lock(KEY).ttl(Duration::from_secs(1)).acquire().await,
        Err(Error::Config { .. })
    ));
    registry.fault(
        "",
        "/v1/session/create",
        Fault::Status(403, "Permission denied"),
    );
    assert!(!client.lock(KEY).acquire().await.unwrap_err().is_retryable());
    registry.heal();
    let held = client.lock(KEY).acquire().await.unwrap();
    let before = Instant::now();
    let late = client
        .lock(KEY)
        .acquire_within(Duration::from_secs(20))
        .await
        .unwrap_err();
    assert!(
        matches!(late, Error::NotLocked { .. }) && before.elapsed().as_secs() == 20,
        "{late}"
    );
    client.shutdown().await;
    assert_eq!(held.lost().await, Lost::Closed);
    assert!(matches!(
        client.lock(KEY).acquire().await,
        Err(Error::Closed)
    ));
    assert!(registry.look(
        |state| state.sessions().next().is_none() && state.key(KEY).unwrap().session.is_empty()
    ));
}

#[tokio::test(start_paused = true)]
async fn a_session_is_renewed_until_it_is_ended() {
    let registry = Registry::start();
    let client = client(&registry);
    let session = client
        .sessions()
        .start(&SessionSettings::default().name("me"))
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert!(session.is_alive() && registry.look(|state| state.sessions().count()) == 1);
    let renewals = registry.count("/v1/session/renew");
    assert!(
        (115..=121).contains(&renewals),
        "{renewals} renewals in ten minutes with a TTL of 15 s"
    );
    let other = session.clone();
    session.end().await;
    assert_eq!(
        (
            other.lost().await,
            registry.look(|state| state.sessions().count())
        ),
        (Lost::Closed, 0)
    );
    client.shutdown().await;
}
