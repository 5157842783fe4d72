//! Unusual requests: the forms of a target, many headers, and clients that close their sending side.

use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use crate::common::{Instance, Raw, Sidecar, ask, endpoint, reply, status};

#[tokio::test]
async fn a_target_or_host_that_names_no_host_is_refused() {
    let instance = Instance::named("one").await;
    let sidecar = Sidecar::of("web", vec![instance.endpoint("web-1")]).await;
    let send = async |line, host| ask(sidecar.port("web"), &format!("{line} HTTP/1.1\r\nhost: {host}\r\n\r\n")).await;
    for line in ["GET index.html", "GET b:80", "GET http://u:p@b/", "GET http://:80/", "GET ftp://b/", "GET *"] {
        assert_eq!(status(&send(line, "a").await.0), 400, "{line}");
    }
    for host in ["a:b", "a:1:2", "[::1", "a\"b", "u@a"] {
        assert_eq!(status(&send("GET /", host).await.0), 400, "{host}");
    }
    assert_eq!(instance.requests(), 0);
    for (line, seen_line, seen_host) in [
        ("GET http://b", "GET /\n", "host: b"),
        ("GET HTTP://b:81?x=1", "GET /?x=1\n", "host: b:81"),
        ("GET //b/c", "GET //b/c\n", "host: [::1]:80"),
        ("OPTIONS *", "OPTIONS *\n", "host: [::1]:80"),
    ] {
        let (_, seen) = send(line, "[::1]:80").await;
        assert!(seen.contains(seen_line) && seen.contains(seen_host), "{line}: {seen}");
    }
    sidecar.end().await.unwrap();
}

/// Sends a request. Returns the connections of the client and of the instance, and the head that the instance got.
async fn exchange(request: &str, closes: bool) -> (Sidecar, Raw, Raw, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let sidecar = Sidecar::of("web", vec![endpoint("web-1", listener.local_addr().unwrap())]).await;
    let mut client = Raw::connect(sidecar.port("web")).await;
    client.write(request).await;
    if closes {
        client.socket.shutdown().await.unwrap();
    }
    let mut instance = Raw::from(listener.accept().await.unwrap().0);
    let head = instance.until("\r\n\r\n").await;
    (sidecar, client, instance, head)
}

#[tokio::test]
async fn a_thousand_headers_pass_in_both_directions() {
    let headers = "x-many: 1\r\n".repeat(1_000);
    let (_sidecar, mut client, mut instance, head) =
        exchange(&format!("GET / HTTP/1.1\r\nhost: a\r\n{headers}\r\n"), false).await;
    assert_eq!(head.matches("x-many").count(), 1_000);
    instance.write(&format!("HTTP/1.1 200 OK\r\n{headers}content-length: 0\r\n\r\n")).await;
    assert_eq!(client.answer().await.0.matches("x-many").count(), 1_000);
}

#[tokio::test]
async fn a_client_that_closes_its_sending_side_gets_a_fast_or_slow_response() {
    for (request, hints, begin) in [
        ("GET / HTTP/1.1\r\nhost: a\r\n\r\n", "", "HTTP/1.1 200 OK\r\n"),
        ("GET / HTTP/1.0\r\n\r\n", "", "HTTP/1.0 200 OK\r\n"),
        ("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\nab", "", "HTTP/1.1 200 OK\r\n"),
        ("GET / HTTP/1.1\r\nhost: a\r\n\r\n", "HTTP/1.1 103 Early Hints\r\n\r\n", "HTTP/1.1 200 OK\r\n"),
    ] {
        for is_slow in [false, true] {
            let (_sidecar, mut client, mut instance, _) = exchange(request, true).await;
            let ahead = if is_slow { client.until("HT").await } else { String::new() };
            instance.write(&format!("{hints}HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\ndone")).await;
            let response = ahead + &client.rest().await;
            assert!(
                response.starts_with(&format!("{hints}{begin}")) && response.ends_with("done"),
                "{request}{response}"
            );
        }
    }
}

#[tokio::test]
async fn pipelined_requests_before_a_half_close_all_get_responses() {
    let instance = Instance::http1(|_| async { Some(reply("done")) }).await;
    let sidecar = Sidecar::of("web", vec![instance.endpoint("web-1")]).await;
    let mut client = Raw::connect(sidecar.port("web")).await;
    client.write(&"GET / HTTP/1.1\r\nhost: a\r\n\r\n".repeat(100)).await;
    client.socket.shutdown().await.unwrap();
    assert_eq!(client.rest().await.matches("HTTP/1.1 200 OK\r\n").count(), 100);
}

#[tokio::test]
async fn a_client_that_leaves_a_quiet_stream_ends_it_at_the_instance() {
    let (_sidecar, mut client, mut instance, _) = exchange("GET / HTTP/1.1\r\nhost: a\r\n\r\n", false).await;
    instance.write("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nbegun").await;
    client.until("begun").await;
    drop(client);
    assert_eq!(instance.rest().await, "");
}
