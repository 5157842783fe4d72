//! Instances that the registry hears nothing from: when they get calls, and when they must not.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

use callboard::balance::{Balancer, PickRequest, Policy};
use callboard::testing::Registry;
use callboard::{CheckStatus, Client};
use callboard_proto::Index;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpSocket;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const EXPIRED: &str = "TTL expired";
const PRIMARY: &str = "primary.db.service.consul";

/// The instances of `db`, and a caller.
struct Stage {
    registry: Registry,
    balancer: Balancer,
    _client: Client,
}

impl Stage {
    async fn start(called: &str, instances: &[(&str, &str)]) -> Self {
        let registry = Registry::start();
        for (id, tag) in instances {
            add(&registry, id, 1, tag);
        }
        let client = registry.client().unwrap();
        let balancer = client.balancer(called, Policy::default()).unwrap();
        settle().await;
        Self {
            registry,
            balancer,
            _client: client,
        }
    }

    async fn called(&self) -> String {
        settle().await;
        called(&self.balancer)
    }

    async fn fail(&self, id: &str, output: &str) -> String {
        assert!(self.registry.set_status(id, CheckStatus::Critical, output));
        self.called().await
    }

    async fn pass(&self, id: &str) -> String {
        assert!(self.registry.set_status(id, CheckStatus::Passing, ""));
        self.called().await
    }

    async fn tag(&self, id: &str, tag: &str) -> String {
        set_tag(&self.registry, id, tag);
        self.called().await
    }

    async fn add(&self, id: &str, tag: &str) -> String {
        add(&self.registry, id, 1, tag);
        self.called().await
    }

    async fn remove(&self, id: &str) -> String {
        assert!(self.registry.remove(id));
        self.called().await
    }

    /// Returns what a caller that starts now calls.
    async fn called_by_newcomer(&self, name: &str) -> String {
        let client = self.registry.client().unwrap();
        let balancer = client.balancer(name, Policy::default()).unwrap();
        settle().await;
        called(&balancer)
    }
}

/// The paused clock advances once all tasks are idle.
async fn settle() {
    sleep(2 * SECOND).await;
}

fn called(balancer: &Balancer) -> String {
    let pick = |_| balancer.choose(&PickRequest::any(), |it| it.endpoint().id().to_owned());
    let ids: BTreeSet<String> = (0..20).flat_map(pick).collect();
    Vec::from_iter(ids).join(" ")
}

fn add(registry: &Registry, id: &str, port: u16, tag: &str) {
    registry.change(|state| {
        state.add("db", id, port);
        // The tag is part of the first registration, and no later change.
        let index = Index(state.index() + 1);
        state.alter(id, |row| {
            row.instance.tags = [tag].into_iter().collect();
            row.instance.created = index;
        });
    });
}

fn set_tag(registry: &Registry, id: &str, tag: &str) {
    let tags = [tag].into_iter().collect();
    assert!(registry.change(|state| state.alter(id, |row| row.instance.tags = tags)));
}

#[tokio::test(start_paused = true)]
async fn a_silent_instance_is_called_when_no_other_is_left() {
    let stage = Stage::start("db", &[("a", "v1"), ("b", "v1")]).await;
    assert_eq!(stage.fail("a", EXPIRED).await, "b");
    assert_eq!(stage.fail("b", "disk full").await, "a");
    assert_eq!(stage.called_by_newcomer("db").await, "a");
    assert_eq!(stage.balancer.snapshot().eligible_len(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_expiry_does_not_undo_a_no() {
    let stage = Stage::start("db", &[("a", "v1")]).await;
    stage.fail("a", "disk full").await;
    assert_eq!(stage.fail("a", EXPIRED).await, "");

    for last in ["draining", "starting: not yet", "port: connection refused"] {
        let output = format!("{EXPIRED} (last output before timeout follows): {last}");
        stage.fail("a", &output).await;
        assert_eq!(stage.called_by_newcomer("db").await, "", "{last}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_instance_outlasts_the_removal_for_its_silence_until_it_has_a_successor() {
    let stage = Stage::start("db", &[("a", "v1")]).await;
    stage.fail("a", EXPIRED).await;
    sleep(MINUTE).await;
    assert_eq!(stage.remove("a").await, "a");
    sleep(60 * MINUTE).await;
    assert_eq!(stage.called().await, "a");

    assert_eq!(stage.add("b", "v1").await, "b");
    assert_eq!(stage.fail("b", "disk full").await, "");
    assert_eq!(stage.balancer.snapshot().members().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_deregistration_of_a_silent_instance_is_obeyed() {
    let stage = Stage::start("db", &[("a", "v1")]).await;
    stage.fail("a", EXPIRED).await;
    assert_eq!(stage.remove("a").await, "");
}

#[tokio::test(start_paused = true)]
async fn a_former_primary_is_not_called_when_its_successor_fails() {
    for is_promoted_first in [false, true] {
        let stage = Stage::start(PRIMARY, &[("a", "primary"), ("b", "replica")]).await;
        sleep(MINUTE).await;
        if is_promoted_first {
            stage.tag("b", "primary").await;
            stage.fail("a", EXPIRED).await;
        } else {
            assert_eq!(stage.fail("a", EXPIRED).await, "a");
            stage.tag("b", "primary").await;
        }

        assert_eq!(stage.fail("b", EXPIRED).await, "b");
        assert_eq!(stage.fail("b", "disk full").await, "");
        assert_eq!(stage.called_by_newcomer(PRIMARY).await, "");
        assert_eq!(stage.remove("b").await, "");
    }
}

#[tokio::test(start_paused = true)]
async fn a_former_primary_that_returns_with_its_tag_is_not_called_until_it_is_promoted_anew() {
    let stage = Stage::start(PRIMARY, &[("a", "primary"), ("b", "replica")]).await;
    stage.fail("a", EXPIRED).await;
    stage.tag("b", "primary").await;
    assert_eq!(stage.pass("a").await, "b");
    stage.remove("a").await;
    assert_eq!(stage.add("a", "primary").await, "b");

    stage.tag("a", "replica").await;
    stage.tag("b", "replica").await;
    assert_eq!(stage.tag("a", "primary").await, "a");
}

#[tokio::test(start_paused = true)]
async fn an_only_instance_that_was_replaced_is_not_called_until_it_is_heard() {
    let stage = Stage::start("db", &[("a", "v1")]).await;
    sleep(MINUTE).await;
    stage.fail("a", EXPIRED).await;
    stage.add("b", "v1").await;
    assert_eq!(stage.fail("b", "disk full").await, "");
    assert_eq!(stage.called_by_newcomer("db").await, "");
    assert_eq!(stage.pass("a").await, "a");
}

#[tokio::test(start_paused = true)]
async fn a_shared_tag_is_no_role_even_if_the_peer_restarts() {
    let stage = Stage::start("v1.db.service.consul", &[("a", "v1"), ("b", "v1")]).await;
    sleep(MINUTE).await;
    stage.fail("a", EXPIRED).await;
    assert_eq!(stage.remove("b").await, "a");
    assert_eq!(stage.add("b", "v1").await, "b");
    assert_eq!(stage.fail("b", "disk full").await, "a");
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_began_its_restart_before_the_silence_is_no_successor() {
    let stage = Stage::start("db", &[("a", "v1"), ("b", "v1")]).await;
    sleep(MINUTE).await;
    stage.remove("b").await;
    stage.fail("a", EXPIRED).await;
    assert_eq!(stage.add("b", "v1").await, "b");
    assert_eq!(stage.fail("b", "disk full").await, "a");
}

#[tokio::test(start_paused = true)]
async fn a_tag_that_two_instances_have_long_had_together_is_no_role() {
    let stage = Stage::start("v2.db.service.consul", &[("a", "v2"), ("b", "v1")]).await;
    stage.tag("b", "v2").await;
    sleep(MINUTE).await;
    stage.fail("a", EXPIRED).await;
    assert_eq!(stage.pass("a").await, "a b");
}

async fn until_silent(client: &Client) {
    let mut watch = client.watch("db").unwrap();
    while !watch
        .snapshot()
        .members()
        .iter()
        .any(|it| it.endpoint().is_silent())
    {
        timeout(MINUTE, watch.changed()).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn no_call_reaches_the_program_that_has_taken_the_port_of_a_silent_instance() {
    for is_http in [false, true] {
        // A bound socket keeps the port, and refuses connections until it listens.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let registry = Registry::start();
        registry.add("db", "a", socket.local_addr().unwrap().port());
        let client = registry.client().unwrap();
        let http = client.http::<String>("db", Policy::default()).unwrap();
        let call = async || {
            if is_http {
                timeout(MINUTE, http.get("/")).await.unwrap().is_ok()
            } else {
                client.connect("db").await.is_ok()
            }
        };

        assert!(!call().await);
        assert!(registry.set_status("a", CheckStatus::Critical, EXPIRED));
        until_silent(&client).await;
        let stranger = socket.listen(8).unwrap().into_std().unwrap();
        assert!(!call().await);
        let refusal = format!("{:?}", client.connect("db").await.err());
        assert!(refusal.contains("another program may have"), "{refusal}");
        assert_eq!(stranger.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    }
}

#[tokio::test]
async fn a_silent_peer_is_called_while_the_healthy_one_refuses_but_no_former_primary() {
    for is_peer in [true, false] {
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let open = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let registry = Registry::start();
        let tag_of_b = if is_peer { "primary" } else { "replica" };
        add(&registry, "a", open.local_addr().unwrap().port(), "primary");
        add(
            &registry,
            "b",
            closed.local_addr().unwrap().port(),
            tag_of_b,
        );

        let client = registry.client().unwrap();
        let balancer = client.balancer(PRIMARY, Policy::default()).unwrap();
        client.connect(PRIMARY).await.unwrap();
        assert!(registry.set_status("a", CheckStatus::Critical, EXPIRED));
        if !is_peer {
            set_tag(&registry, "b", "primary");
        }
        let only_b = async {
            while called(&balancer) != "b" {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(MINUTE, only_b).await.unwrap();

        // More calls than the retry budget covers.
        for _ in 0..40 {
            let reached = client.connect(PRIMARY).await;
            let reached = reached.map(|stream| stream.endpoint().id().to_owned());
            let expected = is_peer.then_some("a");
            assert_eq!(reached.as_deref().ok(), expected, "{reached:?}");
        }

        let _back = closed.listen(128).unwrap();
        let returned = async {
            while !client
                .connect(PRIMARY)
                .await
                .is_ok_and(|it| it.endpoint().id() == "b")
            {
                sleep(Duration::from_millis(200)).await;
            }
        };
        timeout(MINUTE, returned).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_without_calls_notices_that_the_port_of_a_silent_instance_is_closed() {
    for is_listening in [true, false] {
        let registry = Registry::start();
        registry.add("db", "a", 1);
        let (pipes, listener) = callboard::http::memory();
        let _listener = is_listening.then_some(listener);
        let dialer = callboard::http::Dialer::Memory(pipes);
        let client = registry.builder().mass_removal_dialer(dialer).build();
        let client = client.unwrap();
        let balancer = client.balancer("db", Policy::default()).unwrap();
        settle().await;

        assert!(registry.set_status("a", CheckStatus::Critical, EXPIRED));
        settle().await;
        assert_eq!(called(&balancer), if is_listening { "a" } else { "" });
    }
}

#[tokio::test]
async fn a_connection_to_a_silent_primary_ends_when_another_is_promoted() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let registry = Registry::start();
    add(&registry, "a", port, "primary");
    add(&registry, "b", port, "replica");
    assert!(registry.set_status("a", CheckStatus::Critical, EXPIRED));

    let client = registry.client().unwrap();
    let mut pooled = client.connect(PRIMARY).await.unwrap();
    set_tag(&registry, "b", "primary");
    let ended = timeout(MINUTE, pooled.read_u8()).await.unwrap();
    assert!(ended.unwrap_err().to_string().contains("lost the tag"));
}
