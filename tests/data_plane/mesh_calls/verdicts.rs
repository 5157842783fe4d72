//! What the registry learns from the calls of SDKs and sidecars: at a client agent, with access
//! control.

use std::process::Command;
use std::time::Duration;

use callboard::balance::{PickRequest, Policy};
use callboard::call::HttpSettings;
use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::node::MANAGEMENT;
use callboard_tests::port::free_port;
use callboard_tests::{binaries, wait};
use serde_json::json;

use super::stage::Stage;

/// Longer than a verdict and an ejection last together.
const LIMIT: Duration = Duration::from_secs(120);

pub(super) fn output(stage: &Stage, line: &str) -> String {
    let mut command = Command::new(binaries::control());
    command.args(line.split(' ')).args([
        "-http-addr",
        &stage.http.address.to_string(),
        "-token",
        MANAGEMENT,
    ]);
    String::from_utf8(command.output().unwrap().stdout)
        .unwrap()
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn a_caller_avoids_an_instance_at_which_only_others_have_failed() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::guarded(folder.path(), free_port());
    let instances = ["a", "b", "c", "d"].map(|id| {
        let instance = Backend::start(id);
        let row = json!({
            "Name": "web",
            "ID": id,
            "Address": "127.0.0.1",
            "Port": instance.address.port(),
        });
        stage.http.put_json("/v1/agent/service/register", &row);
        instance
    });
    let settings =
        |name| format!("service = {{ name = '{name}', port = 1 }}\nupstreams = ['web=0']");
    let sidecars = ["one", "two", "three"].map(|name| stage.sidecar(name, &settings(name)));
    let idle = stage.in_time(async {
        let balancer = stage
            .client("idle")
            .balancer("web", Policy::default())
            .unwrap();
        balancer.ready().await;
        balancer
    });
    let call = || {
        for sidecar in &sidecars {
            drop(Http::new(sidecar.port("web")).get("/users/7"));
        }
    };
    let until_picked = |what, times: std::ops::Range<usize>| {
        wait::until_true(what, LIMIT, || {
            call();
            let is_first = |_: &u32| {
                idle.choose(&PickRequest::any(), |member| member.endpoint().id() == "a")
                    .unwrap()
            };
            times.contains(&(0..200).filter(is_first).count())
        });
    };
    instances[0].set_status(404);
    until_picked("the verdict", 0..15);
    assert_eq!(
        stage
            .http
            .get("/v1/health/service/web?passing")
            .json()
            .as_array()
            .unwrap()
            .len(),
        4
    );
    wait::until_true("doctor to name the cause", LIMIT, || {
        (0..10).for_each(|_| call());
        output(&stage, "doctor").contains("status 404 on GET /users/*")
    });
    instances[0].set_status(200);
    until_picked("its end", 45..55);
}

#[test]
fn denials_and_rate_limits_are_failures_with_their_cause_and_eject_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::guarded(folder.path(), free_port());
    let limits = json!({"InstanceLevel": {"RequestsPerSecond": 1}});
    stage.http.put_json(
        "/v1/config",
        &json!({
            "Kind": "service-defaults",
            "Name": "web",
            "Protocol": "http",
            "RateLimits": limits,
        }),
    );
    let _called = stage
        .behind_sidecar("web", stage.application("http"), "http", "")
        .ready();
    let sidecar = stage.calling_sidecar("front", &[("web", "http")], "");
    let client = stage.client("app");
    let web = stage.in_time(async {
        let _registered = client
            .register(callboard::Service::new("app").port(1))
            .await
            .unwrap();
        let settings =
            HttpSettings::default().tls(client.mesh("app").await.unwrap().calls_to("web").unwrap());
        client
            .service_with("web", Policy::default(), settings)
            .unwrap()
    });
    for (cause, remedy) in [
        ("denied by intentions", "callboard intention match web"),
        ("rate limit", "raise the rate limit"),
    ] {
        let routes = ["GET /sidecar", "GET /sdk", "POST /shop.Cart/Add"]
            .map(|route| format!("{cause} on {route}"));
        for tool in ["top -once", "status", "doctor"] {
            wait::until_true(&format!("{tool} to show {cause}"), LIMIT, || {
                for _ in 0..5 {
                    drop(Http::new(sidecar.port("web")).get("/sidecar"));
                    drop(stage.in_time(web.get("/sdk").send()));
                    drop(
                        stage.in_time(
                            web.post("/shop.Cart/Add")
                                .header("content-type", "application/grpc")
                                .send(),
                        ),
                    );
                }
                let shown = output(&stage, tool);
                routes.iter().all(|route| shown.contains(route))
                    && (tool != "doctor" || shown.contains(remedy))
            });
        }
        let report = stage.http.get("/v1/traffic?service=web").json();
        assert!(
            report["Problems"][0]["Critical"] == true && report["Services"][0]["Ejected"] == 0,
            "{report}"
        );
        let sources = json!([{"Name": "*", "Action": "allow"}]);
        stage.http.put_json(
            "/v1/config",
            &json!({"Kind": "service-intentions", "Name": "web", "Sources": sources}),
        );
    }
}
