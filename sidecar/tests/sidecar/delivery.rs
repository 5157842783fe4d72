//! Calls through two sidecars: what an inbound port cannot deliver goes to another instance, and
//! nothing else is delivered more often than `attempts` allows.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::common::{
    Instance, Raw, Sidecar, ask, closed_port, config, endpoint, get, reply, status, upstream,
};
use bytes::Bytes;
use callboard::call::{UNDELIVERED, Undelivered};
use callboard::watch::Catalog;
use callboard_sidecar::{
    Config, Inherited, Lifecycle, Policy, Protocol, Server, Source, UpstreamConfig,
};
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, oneshot};

const POST: &str = "POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 3\r\n\r\npay";

fn inbound_config(application: SocketAddr, settings: &str) -> Config {
    let text = format!(
        "service = {{ name = \"web\", port = {} }}\ntimeouts = {{ settle = \"0s\" \
         }}\n[inbound]\nlisten = \"127.0.0.1:0\"\n{settings}",
        application.port()
    );
    Config::from_toml(&text).unwrap()
}

/// Starts the sidecar in front of an application.
async fn inbound(application: SocketAddr, settings: &str) -> Sidecar {
    Sidecar::start(
        inbound_config(application, settings),
        Source::Fixed(Catalog::default()),
    )
    .await
}

fn port(sidecar: &Sidecar) -> SocketAddr {
    sidecar.addresses.inbound.as_ref().unwrap().tcp().unwrap()
}

/// Starts a sidecar that calls the addresses in turn.
async fn caller(addresses: &[SocketAddr], change: impl FnOnce(&mut UpstreamConfig)) -> Sidecar {
    let mut web = upstream("web");
    web.policy = Policy::RoundRobin;
    change(&mut web);
    let endpoints = addresses
        .iter()
        .enumerate()
        .map(|(at, address)| endpoint(&format!("web-{at}"), *address));
    Sidecar::start(
        config(vec![web]),
        Source::Fixed(Catalog::fixed([("web", endpoints.collect::<Vec<_>>())])),
    )
    .await
}

async fn end(sidecars: impl IntoIterator<Item = Sidecar>) {
    for sidecar in sidecars {
        sidecar.end().await.unwrap();
    }
}

async fn echo(request: Request<hyper::body::Incoming>) -> Option<crate::common::Reply> {
    Some(reply(request.into_body().collect().await.ok()?.to_bytes()))
}

#[tokio::test]
async fn no_post_is_lost_while_one_of_three_applications_is_dead() {
    let application = Instance::http1(echo).await;
    let (_held, dead) = closed_port();
    let sides = [
        inbound(dead, "").await,
        inbound(application.address, "").await,
        inbound(application.address, "").await,
    ];
    let caller = caller(&sides.each_ref().map(port), |_| {}).await;
    let clients = (0..30).map(|_| async {
        let mut client = Raw::connect(caller.port("web")).await;
        for _ in 0..20 {
            client.write(POST).await;
            let (head, body) = client.answer().await;
            assert!(
                status(&head) == 200 && body == "pay" && !head.contains("callboard-"),
                "{head}{body}"
            );
        }
    });
    futures_util::future::join_all(clients).await;
    assert_eq!(application.requests(), 600);
    assert!(
        caller
            .metric("callboard_client_ejections_total{service=\"web\"}")
            .await
            >= 1
    );
    end(sides.into_iter().chain([caller])).await;
}

#[tokio::test]
async fn a_streamed_body_goes_on_at_another_instance() {
    let (_held, dead) = closed_port();
    for head in [
        "transfer-encoding: chunked\r\n\r\n2\r\nab\r\n",
        "content-length: 4\r\n\r\nab",
    ] {
        let application = Instance::http1(echo).await;
        let sides = [
            inbound(dead, "").await,
            inbound(application.address, "").await,
        ];
        let caller = caller(&sides.each_ref().map(port), |_| {}).await;
        for round in 1..=2 {
            let mut client = Raw::connect(caller.port("web")).await;
            client
                .write(&format!("POST / HTTP/1.1\r\nhost: x\r\n{head}"))
                .await;
            crate::common::until(async || application.requests() == round).await;
            client
                .write(if head.contains("chunked") {
                    "2\r\ncd\r\n0\r\n\r\n"
                } else {
                    "cd"
                })
                .await;
            assert_eq!(client.answer().await.1, "abcd");
        }
        assert!(
            caller
                .metric("callboard_client_retries_total{service=\"web\"}")
                .await
                >= 1
        );
        end(sides.into_iter().chain([caller])).await;
    }
}

#[tokio::test]
async fn a_grpc_call_goes_to_another_instance() {
    let application = Instance::http2(echo).await;
    let (_held, dead) = closed_port();
    let grpc = "protocol = \"grpc\"";
    let sides = [
        inbound(dead, grpc).await,
        inbound(application.address, grpc).await,
    ];
    let caller = caller(&sides.each_ref().map(port), |web| {
        web.protocol = Protocol::Http2;
    })
    .await;
    let (mut client, connection) =
        h2::client::handshake(TcpStream::connect(caller.port("web")).await.unwrap())
            .await
            .unwrap();
    let connection = tokio::spawn(connection);
    for round in 1..=2 {
        let request = Request::post("http://web/a.B/C")
            .header("content-type", "application/grpc")
            .body(())
            .unwrap();
        let (response, mut body) = client.send_request(request, false).unwrap();
        body.send_data(Bytes::from_static(b"ab"), false).unwrap();
        crate::common::until(async || application.requests() == round).await;
        body.send_data(Bytes::from_static(b"cd"), true).unwrap();
        assert_eq!(
            response
                .await
                .unwrap()
                .into_body()
                .data()
                .await
                .unwrap()
                .unwrap(),
            "abcd"
        );
    }
    assert!(
        caller
            .metric("callboard_client_retries_total{service=\"web\"}")
            .await
            >= 1
    );
    connection.abort();
    end([caller].into_iter().chain(sides)).await;
}

#[tokio::test]
async fn a_full_instance_is_passed_over_and_the_last_refusal_returned() {
    let go_on = Arc::new(Notify::new());
    let wait = Arc::clone(&go_on);
    let busy = Instance::http1(move |_| {
        let wait = Arc::clone(&wait);
        async move {
            wait.notified().await;
            Some(reply("late"))
        }
    })
    .await;
    let idle = Instance::http1(echo).await;
    let full = inbound(busy.address, "requests_max = 1").await;
    let mut holder = Raw::connect(port(&full)).await;
    holder.write(POST).await;
    crate::common::until(async || busy.requests() == 1).await;
    let both = caller(&[port(&full), idle.address], |_| {}).await;
    let alone = caller(&[port(&full)], |_| {}).await;
    for _ in 0..4 {
        assert_eq!(ask(both.port("web"), POST).await.1, "pay");
    }
    let (head, body) = ask(alone.port("web"), POST).await;
    assert!(
        status(&head) == 503 && body.contains("limit of 1 concurrent"),
        "{head}{body}"
    );
    assert!(!head.contains(UNDELIVERED), "{head}");
    go_on.notify_one();
    assert_eq!(
        (
            holder.answer().await.1.as_str(),
            busy.requests(),
            idle.requests()
        ),
        ("late", 1, 4)
    );
    end([both, alone, full]).await;
}

#[tokio::test]
async fn a_refusal_that_the_application_passes_on_repeats_nothing() {
    let application = Instance::http1(|_| async {
        let mut response = reply("from further on");
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        Undelivered::Unreachable.mark(&mut response);
        Some(response)
    })
    .await;
    let sides = [
        inbound(application.address, "").await,
        inbound(application.address, "").await,
    ];
    let caller = caller(&sides.each_ref().map(port), |_| {}).await;
    let (head, _) = ask(caller.port("web"), POST).await;
    assert_eq!((status(&head), application.requests()), (503, 1));
    let (head, _) = ask(port(&sides[0]), POST).await;
    assert!(!head.contains("undelivered"), "{head}");
    end(sides.into_iter().chain([caller])).await;
}

#[tokio::test]
async fn attempts_bounds_the_deliveries_through_one_hop_and_two() {
    let application =
        Instance::http1(
            |request| async move { (request.method() == "GET").then(|| reply("warm")) },
        )
        .await;
    let mut sides = Vec::new();
    for _ in 0..3 {
        sides.push(inbound(application.address, "").await);
    }
    for addresses in [
        vec![application.address; 3],
        sides.iter().map(port).collect(),
    ] {
        for (method, deliveries) in [("PUT", 3), ("POST", 1)] {
            let caller = caller(&addresses, |_| {}).await;
            // Leaves a connection in every pool.
            for _ in 0..3 {
                assert_eq!(get(caller.port("web"), "x", "/").await.0, 200);
            }
            let before = application.requests();
            let (head, _) = ask(caller.port("web"), &POST.replace("POST", method)).await;
            assert_eq!(
                (status(&head), application.requests() - before),
                (502, deliveries),
                "{method}"
            );
            end([caller]).await;
        }
    }
    end(sides).await;
}

#[tokio::test]
async fn an_application_that_closes_idle_connections_costs_no_call() {
    // Closes each connection when its second request is on its way.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let side = inbound(listener.local_addr().unwrap(), "").await;
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let mut connection = Raw::from(socket);
            connection.until("\r\n\r\n").await;
            connection
                .write("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
                .await;
            connection.socket.peek(&mut [0]).await.unwrap();
        }
    });
    let caller = caller(&[port(&side)], |_| {}).await;
    for _ in 0..4 {
        assert_eq!(get(caller.port("web"), "x", "/").await.0, 200);
    }
    end([caller, side]).await;
}

#[tokio::test]
async fn nothing_is_delivered_to_an_application_that_was_told_to_end() {
    let application = Instance::http1(echo).await;
    let source = Source::Fixed(Catalog::default());
    let config = inbound_config(application.address, "");
    let server = Server::bind(config, Some(source), Inherited::default())
        .await
        .unwrap();
    let closing = server.addresses().inbound.as_ref().unwrap().tcp().unwrap();
    let [(stop, shutdown), (tell, told), (ended, end_of_application)] =
        [(); 3].map(|()| oneshot::channel());
    let before_close = Box::pin(async {
        tell.send(()).unwrap();
        end_of_application.await.unwrap();
    });
    let lifecycle = Lifecycle::until(async { shutdown.await.unwrap() });
    let running = tokio::spawn(server.run(Lifecycle {
        before_close: Some(before_close),
        ..lifecycle
    }));
    let other = Instance::http1(echo).await;
    let caller = caller(&[closing, other.address], |_| {}).await;
    let call_both = async || {
        for _ in 0..2 {
            assert_eq!(ask(caller.port("web"), POST).await.1, "pay");
        }
    };
    // The caller keeps its connection to the inbound port.
    call_both().await;
    stop.send(()).unwrap();
    told.await.unwrap();
    call_both().await;
    assert_eq!((application.requests(), other.requests()), (1, 3));
    ended.send(()).unwrap();
    running.await.unwrap().unwrap();
    end([caller]).await;
}

#[tokio::test]
async fn a_tcp_client_that_has_sent_nothing_gets_another_instance() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (_held, dead) = closed_port();
    let side = inbound(dead, "protocol = \"tcp\"").await;
    let caller = caller(&[port(&side), listener.local_addr().unwrap()], |web| {
        web.protocol = Protocol::Tcp;
    })
    .await;
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            socket.write_all(b"220 ready").await.unwrap();
        }
    });
    for _ in 0..4 {
        assert_eq!(
            Raw::connect(caller.port("web")).await.rest().await,
            "220 ready"
        );
    }
    assert!(
        caller
            .metric("callboard_client_instance_failures_total{service=\"web\",instance=\"web-0\",called_instance=\"web-0\"}")
            .await
            >= 1
    );
    end([caller, side]).await;
}
