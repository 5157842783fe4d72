//! The whole product at once: three servers, instances that the SDK registers, and calls through
//! the SDK and a sidecar.

use std::collections::BTreeSet;
use std::process::Command;

use callboard::balance::Policy;
use callboard::{Client, Service};
use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::member::{LONG, Member, text, wait_for_voters};
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use serde_json::Value;

#[test]
fn calls_go_on_and_reach_a_new_instance_after_the_leader_is_killed() {
    let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let flags = ["-server", "-bootstrap-expect", "3"];
    let mut servers = ["s1", "s2", "s3"].map(|name| Member::start(name, directory.path(), &flags));
    servers[1..]
        .iter()
        .for_each(|server| server.join(&servers[0]));
    wait_for_voters(&servers);
    let leader = wait::until("a leader", LONG, || servers.iter().position(Member::leads));
    servers.swap(0, leader);
    let addresses = servers
        .each_ref()
        .map(|server| server.http.address.to_string());

    let runtime = tokio::runtime::Runtime::new().expect("building the runtime succeeds");
    let _entered = runtime.enter();
    let client = Client::builder()
        .servers(addresses.clone())
        .build()
        .expect("the settings are valid");
    let start_instance = |id: &'static str| {
        let backend = Backend::start(id);
        let service = Service::new("web")
            .id(id)
            .address("127.0.0.1")
            .port(backend.address.port());
        (
            backend,
            runtime
                .block_on(client.register(service))
                .expect("registering succeeds"),
        )
    };
    let _first = start_instance("first");
    wait::until_true("every server to list the instance", LONG, || {
        servers.iter().all(|server| {
            server
                .get("/v1/health/service/web?passing&stale")
                .is_some_and(|rows| rows[0].is_object())
        })
    });
    let web = client
        .http::<String>("web", Policy::default())
        .expect("the name is valid");
    let by_sdk = || {
        let response = runtime.block_on(web.get("/")).expect("no call fails");
        runtime
            .block_on(response.into_body().text())
            .expect("the body is complete")
    };
    let mut command = Command::new(binaries::sidecar());
    let sidecar = Process::start(
        command
            .args(["--upstream", "web=127.0.0.1:0"])
            .env("CALLBOARD_HTTP_ADDR", addresses.join(",")),
    );
    let ports: Value =
        serde_json::from_str(&sidecar.line(LONG)).expect("the sidecar prints its addresses");
    let upstream = Http::new(
        text(&ports["upstreams"]["web"])
            .parse()
            .expect("an address"),
    );
    let by_sidecar = || upstream.get("/").ok().text();
    assert_eq!([by_sdk(), by_sidecar()], ["first"; 2]);

    servers[0].process.kill();
    assert_eq!([by_sdk(), by_sidecar()], ["first"; 2]);
    let _second = start_instance("second");
    let mut reached = BTreeSet::new();
    wait::until_true("both callers to reach both instances", LONG, || {
        reached.extend([("sdk", by_sdk()), ("sidecar", by_sidecar())]);
        reached.len() == 4
    });
}
