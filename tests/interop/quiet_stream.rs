//! A gRPC stream to Python's server stays open through a long silence, by the SDK and by the
//! sidecar.

use std::process::Command;
use std::time::Duration;

use callboard::balance::Policy;
use callboard::tonic::Channel;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{binaries, tools};
use http_body_util::BodyExt;
use serde_json::json;
use tower::ServiceExt;

/// Longer than four pings, of which the server tolerates three that come too early, and than every
/// default timeout.
const SILENCE_SECONDS: &str = "1300";

#[tokio::test]
#[ignore = "takes 22 minutes: cargo verify long silence"]
async fn long_silence_does_not_end_a_stream() {
    let script = binaries::workspace().join("tests/interop/quiet_stream.py");
    let server = Process::start(
        Command::new(tools::PYTHON_CLIENTS.python())
            .arg(script)
            .arg(SILENCE_SECONDS),
    );
    let node = Node::dev();
    let register = |name: &str, port: &str| {
        let port: u16 = port.trim().parse().unwrap();
        let service = json!({
            "Name": name,
            "Address": "127.0.0.1",
            "Port": port,
            "Meta": {"protocol": "grpc"},
        });
        node.http.put_json("/v1/agent/service/register", &service);
    };
    register("quiet", &server.line(Duration::from_secs(60)));
    let (_sidecar, port) = crate::proxied::sidecar(&node, "quiet");
    register("sidecar", &port);
    let client = callboard::Client::builder()
        .server(format!("http://{}", node.http.address))
        .build()
        .unwrap();
    let call = async |service| {
        let request = http::Request::post("/Quiet/Wait")
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        let request = request
            .body(tonic::body::Body::new("\0".repeat(5)))
            .unwrap();
        let response = Channel::of(&client, service, Policy::default())
            .unwrap()
            .oneshot(request)
            .await
            .unwrap();
        let (head, body) = response.into_parts();
        assert!(
            body.collect().await.unwrap().to_bytes().ends_with(b"awake"),
            "{service}: {head:?}"
        );
    };
    tokio::join!(call("quiet"), call("sidecar"));
}
