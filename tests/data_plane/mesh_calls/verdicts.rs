//! What the registry learns from the calls of SDKs and sidecars: at a client agent, with access
//! control.

use std::time::Duration;

use callboard::balance::{PickRequest, Policy};
use callboard::call::HttpSettings;
use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::wait;
use serde_json::json;
use tokio::io::AsyncReadExt;

use super::stage::Stage;

/// Longer than a verdict and an ejection last together.
const LIMIT: Duration = Duration::from_secs(120);
/// How soon a fault is among the problems.
const NAMED_WITHIN: Duration = Duration::from_secs(30);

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
    wait::until_true("doctor to name the cause", NAMED_WITHIN, || {
        (0..10).for_each(|_| call());
        stage
            .output("doctor")
            .contains("status 404 on GET /users/*")
    });
    instances[0].set_status(200);
    until_picked("its end", 45..55);
}

#[test]
fn each_gray_failure_is_named_with_its_instance_within_30_seconds() {
    let node = Node::dev();
    let stage = Stage::at(node.http);
    let [healthy, failing, lacking] = [200, 500, 404].map(|status| {
        let backend = Backend::start("");
        backend.set_status(status);
        backend
    });
    let hanging = stage.listen(async |mut stream| {
        stream.read_to_end(&mut Vec::new()).await?;
        Ok(())
    });
    let closing = stage.listen(async |mut stream| Ok(stream.read_u8().await.map(drop)?));
    let faults = [
        ("fails", failing.address.port(), "status 500"),
        ("lacks", lacking.address.port(), "status 404"),
        ("hangs", hanging, "timeout"),
        ("closes", closing, "broken connection"),
        ("refuses", free_port(), "no connection"),
    ];

    let good = healthy.address.port();
    for (service, bad, _) in faults {
        for (id, port) in [("a", good), ("b", good), ("c", good), ("bad", bad)] {
            let id = format!("{service}-{id}");
            let row = json!({"Name": service, "ID": id, "Address": "127.0.0.1", "Port": port});
            stage.http.put_json("/v1/agent/service/register", &row);
        }
    }
    let upstreams = faults.map(|(service, ..)| format!("{service}=0,protocol=http"));
    let settings = format!("upstreams = {upstreams:?}\ntimeouts.response_header = '300ms'");
    let sidecar = stage.sidecar("shop", &settings).ready();

    let mut unnamed = faults.to_vec();
    let mut problems = Vec::new();
    wait::within(NAMED_WITHIN, || {
        for (service, ..) in unnamed.repeat(8) {
            drop(Http::new(sidecar.port(service)).get("/"));
        }
        problems = stage.problems();
        unnamed.retain(|(service, _, cause)| {
            let mut texts = problems.iter().filter_map(|it| it["Text"].as_str());
            !texts.any(|text| text.contains(&format!("{service}-bad on")) && text.contains(cause))
        });
        unnamed.is_empty().then_some(())
    });
    assert!(unnamed.is_empty(), "{unnamed:?} in {problems:#?}");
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
                let shown = stage.output(tool);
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
    sidecar.logs(&["error=denied reason=\"denied by intentions"]);
}
