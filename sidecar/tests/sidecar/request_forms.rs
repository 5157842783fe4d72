//! Unusual requests: the forms of a target, many headers, logins, slow uploads, and clients that
//! close their sending side.

use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use crate::common::{Instance, Raw, Sidecar, ask, endpoint, reply, status};

#[tokio::test]
async fn a_target_or_host_that_names_no_host_is_refused() {
    let instance = Instance::named("one").await;
    let sidecar = Sidecar::of("web", vec![instance.endpoint("web-1")]).await;
    let send = async |line, host| {
        ask(
            sidecar.port("web"),
            &format!("{line} HTTP/1.1\r\nhost: {host}\r\n\r\n"),
        )
        .await
    };
    for line in [
        "GET index.html",
        "GET b:80",
        "GET http://u:p@b/",
        "GET http://:80/",
        "GET ftp://b/",
        "GET *",
    ] {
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
        assert!(
            seen.contains(seen_line) && seen.contains(seen_host),
            "{line}: {seen}"
        );
    }
    sidecar.end().await.unwrap();
}

/// Sends a request. Returns the connections of the client and of the instance, and the head that
/// the instance got.
async fn exchange(request: &str, closes: bool) -> (Sidecar, Raw, Raw, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let sidecar = Sidecar::of(
        "web",
        vec![endpoint("web-1", listener.local_addr().unwrap())],
    )
    .await;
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
    let (_sidecar, mut client, mut instance, head) = exchange(
        &format!("GET / HTTP/1.1\r\nhost: a\r\n{headers}\r\n"),
        false,
    )
    .await;
    assert_eq!(head.matches("x-many").count(), 1_000);
    instance
        .write(&format!(
            "HTTP/1.1 200 OK\r\n{headers}content-length: 0\r\n\r\n"
        ))
        .await;
    assert_eq!(client.answer().await.0.matches("x-many").count(), 1_000);
}

#[tokio::test]
async fn a_chunked_response_with_a_stale_length_arrives_whole() {
    for framing in [
        "content-length: 2\r\ntransfer-encoding: chunked",
        "transfer-encoding: chunked\r\ncontent-length: 99",
    ] {
        let (_sidecar, mut client, mut instance, _) =
            exchange("GET / HTTP/1.0\r\n\r\n", false).await;
        instance
            .write(&format!(
                "HTTP/1.1 200 OK\r\n{framing}\r\n\r\n5\r\nwhole\r\n0\r\n\r\n"
            ))
            .await;
        let response = client.rest().await;
        assert!(
            response.ends_with("\r\n\r\nwhole") && !response.contains("content-length"),
            "{response}"
        );
    }
}

#[tokio::test]
async fn a_connection_with_a_login_serves_no_other_request() {
    let request =
        |credentials| format!("GET / HTTP/1.1\r\nhost: a\r\nauthorization: {credentials}\r\n\r\n");
    for (opening, login, code) in [
        (
            "NTLM TlRMTVNTUAABAAAAB4IIAA==",
            "NTLM TlRMTVNTUAADAAAAGAAYAA==",
            200,
        ),
        (
            "Negotiate TlRMTVNTUAABAAAAB4IIAA==",
            "Negotiate TlRMTVNTUAADAAAAGAAYAA==",
            401,
        ),
        ("Basic dTpw", "negotiate YIIC", 200),
    ] {
        let (_sidecar, mut client, mut instance, _) = exchange(&request(opening), false).await;
        instance
            .write("HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\n\r\n")
            .await;
        assert_eq!(status(&client.answer().await.0), 401);
        client.write(&request(login)).await;
        assert!(instance.until("\r\n\r\n").await.contains(login));
        instance
            .write(&format!(
                "HTTP/1.1 {code} X\r\nkeep-alive: timeout=60\r\ncontent-length: 2\r\n\r\nok"
            ))
            .await;
        assert_eq!(client.answer().await.1, "ok");
        client.write("GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
        assert_eq!(instance.rest().await, "", "{login}");
    }
}

#[tokio::test]
async fn the_timeout_of_an_envoy_in_front_begins_after_the_upload() {
    let head = |millis, length| {
        format!(
            "POST / HTTP/1.1\r\nhost: a\r\nx-envoy-expected-rq-timeout-ms: \
             {millis}\r\ncontent-length: {length}\r\n\r\n."
        )
    };
    let (_sidecar, mut client, mut instance, _) = exchange(&head(3_000, 41), false).await;
    for _ in 0..40 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        client.write(".").await;
    }
    instance.until(&".".repeat(41)).await;
    instance
        .write("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
        .await;
    assert_eq!(status(&client.answer().await.0), 200);
    client.write(&head(100, 1)).await;
    let (response, text) = client.answer().await;
    assert!(
        status(&response) == 504 && text.contains("no response in time"),
        "{response}{text}"
    );
}

#[tokio::test]
async fn the_timeout_of_an_envoy_in_front_does_not_limit_a_download() {
    let request = "GET / HTTP/1.1\r\nhost: a\r\nx-envoy-expected-rq-timeout-ms: 3000\r\n\r\n";
    let (_sidecar, mut client, mut instance, head) = exchange(request, false).await;
    assert!(!head.contains("callboard-timeout-ms"), "{head}");

    instance
        .write("HTTP/1.1 200 OK\r\ncontent-length: 40\r\n\r\n")
        .await;
    for _ in 0..40 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        instance.write(".").await;
    }
    assert_eq!(client.answer().await.1, ".".repeat(40));
}

#[tokio::test]
async fn a_client_that_closes_its_sending_side_gets_a_fast_or_slow_response() {
    for (request, hints, begin) in [
        (
            "GET / HTTP/1.1\r\nhost: a\r\n\r\n",
            "",
            "HTTP/1.1 200 OK\r\n",
        ),
        ("GET / HTTP/1.0\r\n\r\n", "", "HTTP/1.0 200 OK\r\n"),
        (
            "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\nab",
            "",
            "HTTP/1.1 200 OK\r\n",
        ),
        (
            "GET / HTTP/1.1\r\nhost: a\r\n\r\n",
            "HTTP/1.1 103 Early Hints\r\n\r\n",
            "HTTP/1.1 200 OK\r\n",
        ),
    ] {
        for is_slow in [false, true] {
            let (_sidecar, mut client, mut instance, _) = exchange(request, true).await;
            let ahead = if is_slow {
                client.until("HT").await
            } else {
                String::new()
            };
            instance
                .write(&format!(
                    "{hints}HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\ndone"
                ))
                .await;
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
    client
        .write(&"GET / HTTP/1.1\r\nhost: a\r\n\r\n".repeat(100))
        .await;
    client.socket.shutdown().await.unwrap();
    assert_eq!(
        client.rest().await.matches("HTTP/1.1 200 OK\r\n").count(),
        100
    );
}

#[tokio::test]
async fn a_client_that_leaves_a_quiet_stream_ends_it_at_the_instance() {
    let (_sidecar, mut client, mut instance, _) =
        exchange("GET / HTTP/1.1\r\nhost: a\r\n\r\n", false).await;
    instance
        .write("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nbegun")
        .await;
    client.until("begun").await;
    drop(client);
    assert_eq!(instance.rest().await, "");
}
