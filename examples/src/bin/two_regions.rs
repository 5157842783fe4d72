//! Calls move to another region as the local instances drain, and return slowly when they are back.
//!
//! `cargo run --bin two_regions -- ADDRESS` needs two linked datacenters
//! (`control/docs/datacenters.md`). It calls from the one at `CALLBOARD_HTTP_ADDR`; `ADDRESS` is
//! the HTTP address of a node of the other.
#![allow(clippy::print_stdout, reason = "an example prints what it does")]

use std::error::Error;
use std::ops::RangeInclusive;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use callboard::balance::Policy;
use callboard::call::HttpService;
use callboard::{Client, Drain, Registered, Service};
use http::Method;
use serde_json::json;

/// Shows failover between two datacenters. It starts two instances of `checkout` in each, drains
/// the local ones one by one, and replaces them. At each step it prints the share of the calls that
/// go to the remote datacenter.
///
/// The local control node comes from `CALLBOARD_HTTP_ADDR`, and the remote one is the argument.
#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let other = std::env::args()
        .nth(1)
        .ok_or("usage: two_regions HTTP_ADDRESS_IN_THE_OTHER_DATACENTER")?;
    let near = Client::from_env()?;
    let far = Client::builder().server(other).build()?;

    // A control node lists its own datacenter first, so this is the name of the remote one.
    let datacenters = far.catalog().datacenters().await?;
    let far_datacenter = datacenters.first().ok_or("no datacenter is listed")?;

    let first_local = instance(&near, "near").await?;
    let second_local = instance(&near, "near").await?;
    let remote = [instance(&far, "far").await?, instance(&far, "far").await?];
    // This configures that a datacenter needs two instances to take all calls. With only one, half
    // of the calls spill over to the remote datacenter.
    spill_over_to(&near, far_datacenter).await?;

    // Each step keeps calling until the percentage of remote calls is within the given range.
    let checkout = near.http("checkout", Policy::default())?;
    call_until(&checkout, "two local instances", 0..=0).await?;
    drain(first_local).await;
    call_until(&checkout, "one local instance", 35..=65).await?;
    drain(second_local).await;
    call_until(&checkout, "no local instance", 100..=100).await?;

    // With two local instances again, the calls return gradually.
    let local = [
        instance(&near, "near").await?,
        instance(&near, "near").await?,
    ];
    call_until(&checkout, "both are back", 0..=0).await?;
    println!("failed calls: {}", checkout.stats().counts().failures());

    for instance in local.into_iter().chain(remote) {
        drain(instance).await;
    }
    tokio::join!(near.shutdown(), far.shutdown());
    Ok(())
}

/// Lets calls spill over to another datacenter, and waits until the client knows the instances of
/// both.
async fn spill_over_to(client: &Client, datacenter: &str) -> Result<(), Box<dyn Error>> {
    // A region needs two instances for all calls. Calls return within 3 s; the default is 30 s.
    let resolver = json!({
        "Kind": "service-resolver",
        "Name": "checkout",
        "Failover": {"*": {"Datacenters": [datacenter]}},
        "Meta": {"callboard-spill-instances": "2", "callboard-spill-return-seconds": "3"},
    });
    let response = client
        .raw()
        .request(Method::PUT, "/v1/config", resolver.to_string())
        .await?;
    if !response.status.is_success() {
        return Err(String::from_utf8_lossy(&response.body).into());
    }

    for name in ["checkout", &format!("checkout.service.{datacenter}.consul")] {
        client
            .watch(name)?
            .ready(2, Duration::from_secs(10))
            .await?;
    }
    Ok(())
}

/// Makes rounds of 100 calls until the other region serves the expected number.
async fn call_until(
    service: &HttpService<String>,
    state: &str,
    expected: RangeInclusive<u32>,
) -> Result<(), Box<dyn Error>> {
    loop {
        let mut far = 0;
        for _ in 0..100 {
            far += u32::from(service.get("/").await?.into_body().text().await? == "far");
        }
        println!("{state}: {far} % of the calls go to the other region");
        if expected.contains(&far) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Starts an instance that responds with its region, and registers it.
async fn instance(client: &Client, region: &'static str) -> Result<Registered, Box<dyn Error>> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    let app = Router::new().route("/", get(move || async move { region }));
    tokio::spawn(axum::serve(listener, app).into_future());

    let service = Service::new("checkout")
        .id(format!("checkout-{port}"))
        .address("127.0.0.1")
        .port(port);
    Ok(client.register(service).await?)
}

async fn drain(instance: Registered) {
    let drain = Drain {
        settle: Duration::from_millis(100),
        ..Drain::default()
    };
    // If deregistering fails, the registry removes the instance when its heartbeats stop.
    _ = instance.drain(drain).await;
}
