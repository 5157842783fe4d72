//! Which connections a process opens: few to the registry, and to a service some for each runtime.

use std::time::Duration;

use bytes::Bytes;
use callboard::balance::Policy;
use callboard::call::{HttpService, HttpSettings};
use callboard::http::{PoolSettings, Protocol};
use callboard::testing::Registry;
use callboard::{Client, Service};
use http::Request;
use http_body_util::{BodyExt, Empty};
use tokio::runtime::{Builder, Runtime};

use crate::adapters::backend;

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

async fn call(service: &HttpService<Empty<Bytes>>) {
    let request = Request::get("/").body(Empty::new()).unwrap();
    let sent = tokio::time::timeout(Duration::from_secs(30), service.send(request)).await;
    let response = sent.expect("the call does not hang").unwrap();
    response.into_body().collect().await.unwrap();
}

#[test]
fn a_call_does_not_use_the_connection_of_an_idle_runtime() {
    let servers = Runtime::new().unwrap();
    for protocol in [Protocol::Http1, Protocol::Http2] {
        let (address, received) = servers.block_on(backend::echo());
        let settings = HttpSettings {
            pool: PoolSettings::default().protocol(protocol),
            ..HttpSettings::default()
        };
        let balancer = backend::catalog(&[address]).balancer("users", Policy::default());
        let service = HttpService::with(balancer, settings, Default::default());

        // Each runtime is idle while the other calls.
        let runtimes = [runtime(), runtime()];
        for _ in 0..3 {
            for runtime in &runtimes {
                runtime.block_on(call(&service));
            }
        }
        assert_eq!(received.counts(), (2, 6), "{protocol:?}");

        drop(runtimes);
        runtime().block_on(call(&service));
        assert_eq!(received.counts(), (3, 7), "{protocol:?}");
    }
}

#[tokio::test]
async fn the_watches_of_a_process_share_one_connection_from_their_first_read() {
    let registry = Registry::start();
    registry.speak_http2(Some(100));
    registry.add("users", "users-1", 80);
    let address = registry.listen().await.unwrap();
    let client = Client::builder()
        .server(format!("http://{address}"))
        .build()
        .unwrap();

    let _services = ["users", "orders"].map(|name| client.service(name).unwrap());
    let _keys = ["a", "b", "c"].map(|key| client.kv().watch::<u32>(key).unwrap());
    let is_blocking = |line: &&String| line.contains("index=");
    // Two services, three keys, and four kinds of rules.
    registry
        .until_heard(|registry| registry.log().iter().filter(is_blocking).count() >= 9)
        .await;
    let for_watches = 2;
    assert_eq!(
        registry.traffic().connections,
        for_watches,
        "one shows the protocol and is closed, and one stays: {:#?}",
        registry.log()
    );

    let _me = client.register(Service::new("web").port(80)).await.unwrap();
    assert!(
        registry.traffic().connections <= for_watches + 2,
        "a registration adds its heartbeats and its presence"
    );
}
