//! The port in front of the application, and the registry's rules for calls to others.

use std::sync::{Arc, Mutex};

use crate::common::{Instance, Raw, ask, get, reply, status};
use callboard_sidecar::{Config, Inherited, Lifecycle, Server};
use http::StatusCode;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::{Notify, oneshot};

/// A control node that responds to reads with the given values, by the beginning of their path, and
/// keeps what is written.
async fn control(values: Vec<(String, Value)>) -> (Instance, Arc<Mutex<Vec<Value>>>) {
    let written = Arc::new(Mutex::new(Vec::new()));
    let values = Arc::new(values);
    let seen = Arc::clone(&written);
    let instance = Instance::http1(move |request| {
        let values = Arc::clone(&values);
        let written = Arc::clone(&written);
        async move {
            let uri = request.uri().to_string();
            if uri.contains("index=7") {
                // A blocking query without news.
                return std::future::pending().await;
            }
            if request.method() == http::Method::PUT {
                let body = request.into_body().collect().await.ok()?.to_bytes();
                if uri.contains("service/register") {
                    written
                        .lock()
                        .unwrap()
                        .push(serde_json::from_slice(&body).ok()?);
                }
                return Some(reply(""));
            }
            let value = values
                .iter()
                .find(|(path, _)| uri.starts_with(path.as_str()))
                .map(|(_, value)| value);
            let mut answer = reply(value.map_or_else(|| "[]".to_owned(), Value::to_string));
            if uri.starts_with("/v1/agent/service/") {
                *answer.status_mut() = StatusCode::NOT_FOUND;
            }
            answer
                .headers_mut()
                .insert("x-consul-index", "7".parse().unwrap());
            Some(answer)
        }
    })
    .await;
    (instance, seen)
}

async fn with_server(config: &str, test: impl AsyncFnOnce(&callboard_sidecar::Addresses)) {
    let mut config = Config::from_toml(config).unwrap();
    config.timeouts.settle = std::time::Duration::ZERO;
    let server = Server::bind(config, None, Inherited::default())
        .await
        .unwrap();
    let addresses = server.addresses().clone();
    let (shutdown, told) = oneshot::channel::<()>();
    let running = tokio::spawn(server.run(Lifecycle::until(async move {
        let _ = told.await;
    })));
    test(&addresses).await;
    shutdown.send(()).unwrap();
    running.await.unwrap().unwrap();
}

#[tokio::test]
async fn callers_reach_the_application_through_the_inbound_port() {
    let (control, registered) = control(Vec::new()).await;
    let arrived = Arc::new(Notify::new());
    let go_on = Arc::new(Notify::new());
    let seen = Arc::clone(&arrived);
    let wait = Arc::clone(&go_on);
    let application = Instance::http1(move |request| {
        let seen = Arc::clone(&seen);
        let wait = Arc::clone(&wait);
        async move {
            if request.uri().path() == "/wait" {
                seen.notify_one();
                wait.notified().await;
            }
            Some(reply("served"))
        }
    })
    .await;
    let config = format!(
        "control = [\"http://{}\"]\n[service]\nname = \"web\"\nport = {}\nnode = \
         \"n\"\n[inbound]\nlisten = \"127.0.0.1:0\"\nrequests_max = 1",
        control.address,
        application.address.port()
    );
    with_server(&config, async |addresses| {
        let port = addresses.inbound.as_ref().unwrap().tcp().unwrap();
        while get(addresses.admin, "x", "/ready").await.0 != 200 {
            tokio::task::yield_now().await;
        }
        let row = registered.lock().unwrap()[0].clone();
        assert_eq!(row["Port"], port.port(), "{row}");
        assert!(
            row["Meta"]["callboard-probe"]
                .as_str()
                .unwrap()
                .parse::<u16>()
                .unwrap()
                > 0,
            "{row}"
        );

        let (head, body) = ask(port, "GET / HTTP/1.1\r\nhost: x\r\n\r\n").await;
        assert!(
            head.contains("callboard-load: ") && body == "served",
            "{head}{body}"
        );
        let mut client = Raw::connect(port).await;
        client.write("GET /wait HTTP/1.1\r\nhost: x\r\n\r\n").await;
        arrived.notified().await;
        let (head, body) = ask(port, "GET / HTTP/1.1\r\nhost: x\r\n\r\n").await;
        assert!(
            status(&head) == 503 && body.contains("limit of 1 concurrent requests"),
            "{head}{body}"
        );
        go_on.notify_one();
        assert_eq!(client.answer().await.1, "served");
    })
    .await;
}

#[tokio::test]
async fn the_application_learns_the_real_address_and_no_forged_certificate() {
    let (control, _) = control(Vec::new()).await;
    let application = Instance::named("web").await;
    let config = format!(
        "control = ['http://{}']\nservice = {{ name = 'web', port = {}, node = 'n' }}\ninbound = \
         {{ listen = '127.0.0.1:0', accept_proxy_protocol = true }}",
        control.address,
        application.address.port()
    );
    with_server(&config, async |addresses| {
        let port = addresses.inbound.as_ref().unwrap().tcp().unwrap();
        for (headers, list) in [
            (
                "x-forwarded-for: 127.0.0.1\r\nx-forwarded-for: ::1",
                "127.0.0.1, ::1, 192.0.2.7",
            ),
            (
                "connection: x-forwarded-for\r\nx_forwarded_for: 127.0.0.1",
                "192.0.2.7",
            ),
            (
                "x-forwarded-client-cert: URI=a\r\nx_forwarded-client_cert: URI=a",
                "192.0.2.7",
            ),
        ] {
            let request = format!(
                "PROXY TCP4 192.0.2.7 192.0.2.8 5000 80\r\nGET / HTTP/1.1\r\nhost: \
                 x\r\n{headers}\r\n\r\n"
            );
            let (_, seen) = ask(port, &request).await;
            let told: Vec<&str> = seen
                .lines()
                .filter(|line| line.contains("forwarded"))
                .collect();
            assert_eq!(told, [format!("x-forwarded-for: {list}")]);
        }
    })
    .await;
}

#[tokio::test]
async fn calls_follow_the_rules_of_the_registry() {
    let old = Instance::named("old").await;
    let new = Instance::named("new").await;
    let listed = |service: &str, instance: &Instance| {
        let row = json!([{"Node": {"Node": "n", "Address": "127.0.0.1"}, "Checks": [], "Service": {
            "ID": service, "Service": service, "Address": "127.0.0.1", "Port": instance.address.port()}}]);
        (format!("/v1/health/service/{service}"), row)
    };
    let router = json!([{"Kind": "service-router", "Name": "web", "Routes": [{
        "Match": {"HTTP": {"Header": [{"Name": "x-canary", "Exact": "1"}]}},
        "Destination": {"Service": "next"}}], "CreateIndex": 1, "ModifyIndex": 1}]);
    let defaults = json!([
        {"Kind": "service-defaults", "Name": "web", "Protocol": "http", "CreateIndex": 1, "ModifyIndex": 1},
        {"Kind": "service-defaults", "Name": "next", "Protocol": "http", "CreateIndex": 1, "ModifyIndex": 1}]);
    let (control, _) = control(vec![
        listed("web", &old),
        listed("next", &new),
        ("/v1/config/service-router".to_owned(), router),
        ("/v1/config/service-defaults".to_owned(), defaults),
    ])
    .await;
    let config = format!(
        "control = [\"http://{}\"]\nupstreams = [\"web=127.0.0.1:0\"]",
        control.address
    );
    with_server(&config, async |addresses| {
        let port = addresses.upstreams["web"].tcp().unwrap();
        let (_, canary) = ask(port, "GET / HTTP/1.1\r\nhost: x\r\nx-canary: 1\r\n\r\n").await;
        assert!(
            canary.starts_with("new\n"),
            "the first request follows the rules: {canary}"
        );
        let (_, other) = ask(port, "GET / HTTP/1.1\r\nhost: x\r\n\r\n").await;
        assert!(other.starts_with("old\n"), "{other}");
    })
    .await;
}

#[tokio::test]
async fn the_address_from_a_load_balancer_reaches_the_application() {
    let (control, _) = control(Vec::new()).await;
    let application = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = format!(
        "control = [\"http://{}\"]\nservice = {{ name = \"db\", port = 1, node = \"n\" \
         }}\n[inbound]\nlisten = \"127.0.0.1:0\"\nprotocol = \"tcp\"\naccept_proxy_protocol = \
         true\nsend_proxy_protocol = \"v1\"\napplication = \"{}\"",
        control.address,
        application.local_addr().unwrap()
    );
    with_server(&config, async |addresses| {
        let port = addresses.inbound.as_ref().unwrap().tcp().unwrap();
        let told = "PROXY TCP4 192.0.2.7 192.0.2.8 5000 80\r\nhello";
        Raw::connect(port).await.write(told).await;
        let received = loop {
            let text = Raw::from(application.accept().await.unwrap().0)
                .rest()
                .await;
            // The check of the port connects too, and sends nothing.
            if !text.is_empty() {
                break text;
            }
        };
        assert_eq!(received, told);

        let mut client = Raw::connect(port).await;
        client.write("GET / HTTP/1.1\r\n\r\n").await;
        assert_eq!(
            client.rest().await,
            "",
            "a client without the header is disconnected"
        );
    })
    .await;
}
