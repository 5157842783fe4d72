//! Tags, metadata and weights that change while an instance is registered.

use std::time::Duration;

use callboard::registration::Phase;
use callboard::testing::{Fault, Registry};
use callboard::{CheckStatus, Error, Registered, Service};
use callboard_proto::api::agent::ServiceRequest;
use tokio::time::{sleep, timeout};

const MINUTE: Duration = Duration::from_secs(60);

async fn start(service: Service) -> (Registry, Registered) {
    let registry = Registry::start();
    let me = registry
        .client()
        .unwrap()
        .register(service.port(80).tags(["replica"]))
        .await
        .unwrap();
    (registry, me)
}

fn tag(registry: &Registry) -> String {
    registry.look(|state| {
        state
            .instance("db")
            .unwrap()
            .instance
            .tags
            .iter()
            .map(ToString::to_string)
            .collect()
    })
}

#[tokio::test(start_paused = true)]
async fn changes_are_sent_once_and_survive_a_loss_of_data() {
    for service in [Service::new("db"), Service::new("db").without_ttl()] {
        let (registry, me) = start(service.meta("old", "1")).await;
        me.set_tags(["primary"]).unwrap();
        me.set_meta("new", "2").unwrap();
        me.remove_meta("old").unwrap();
        me.set_weight(7).unwrap();
        me.set_warning_weight(3).unwrap();
        me.synced().await.unwrap();
        assert_eq!(tag(&registry), "primary");
        me.set_weight(7).unwrap();
        sleep(MINUTE).await;
        assert_eq!(
            (registry.count("service/register"), me.state().registrations),
            (2, 1)
        );

        registry.lose_data();
        registry.until(|state| state.instance("db").is_some()).await;
        let row = registry.look(|state| state.instance("db").unwrap().instance.clone());
        assert_eq!(
            (&*tag(&registry), row.weights.passing, row.weights.warning),
            ("primary", 7, 3)
        );
        assert!(row.meta.get("new").is_some() && row.meta.get("old").is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_during_an_outage_arrives_after_it() {
    let (registry, me) = start(Service::new("db")).await;
    registry.fault("", "/", Fault::Close);
    me.set_tags(["primary"]).unwrap();
    assert!(timeout(MINUTE, me.synced()).await.is_err());
    registry.heal();
    timeout(MINUTE, me.synced()).await.unwrap().unwrap();
    assert_eq!(tag(&registry), "primary");
}

#[tokio::test(start_paused = true)]
async fn heartbeats_continue_while_a_change_is_refused() {
    let (registry, me) = start(Service::new("db")).await;
    registry.fault(
        "",
        "/v1/agent/service/register",
        Fault::Status(500, "disk full"),
    );
    me.set_tags(["primary"]).unwrap();
    me.wait_for(|state| state.error.is_some()).await;
    sleep(MINUTE).await;
    assert_eq!(me.state().phase, Phase::Registered);
    assert_eq!(
        registry.look(|state| state.instance("db").unwrap().status()),
        CheckStatus::Passing
    );
    registry.heal();
    timeout(MINUTE, me.synced()).await.unwrap().unwrap();
    assert_eq!(tag(&registry), "primary");
}

#[tokio::test(start_paused = true)]
async fn invalid_changes_are_refused_and_not_sent() {
    let request = ServiceRequest {
        name: "db".into(),
        enable_tag_override: true,
        ..ServiceRequest::default()
    };
    let (registry, me) = start(Service::from_request(request)).await;
    for result in [
        me.set_weight(0),
        me.set_meta("a b", ""),
        me.remove_meta("callboard-owner"),
        me.set_tags(["a"]),
    ] {
        assert!(matches!(result, Err(Error::Config { .. })), "{result:?}");
    }
    sleep(MINUTE).await;
    assert_eq!(registry.count("service/register"), 1);
}
