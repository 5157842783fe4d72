//! With `compress`, text reaches a client smaller, and everything else as the service has sent it.

use std::io::{Read as _, Write as _};
use std::sync::Arc;

use bytes::Bytes;
use flate2::{read, write};
use http::{HeaderName, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, Empty, StreamBody};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc::unbounded_channel;

use super::{port, start};
use crate::common::{Instance, Raw, Sidecar, program, reply};

const GZIP: (&str, &str) = ("accept-encoding", "gzip");

fn page() -> String {
    "<p>A line of the page.</p>\n".repeat(5_000)
}

/// Serves the page. A request sets a header of its response with `set-NAME`, and the status with
/// `status`.
async fn site() -> Instance {
    Instance::http1(async |request| {
        let is_short = request.uri() == "/short";
        let mut response = reply(if is_short { "short".into() } else { page() });
        if let Some(status) = request.headers().get("status") {
            *response.status_mut() = status.to_str().ok()?.parse().ok()?;
        }

        let headers = response.headers_mut();
        headers.insert("content-type", "text/html".parse().ok()?);
        headers.insert("etag", "\"v1\"".parse().ok()?);
        headers.insert("accept-ranges", "bytes".parse().ok()?);
        for (name, value) in request.headers() {
            if let Some(name) = name.as_str().strip_prefix("set-") {
                headers.insert(name.parse::<HeaderName>().ok()?, value.clone());
            }
        }
        Some(response)
    })
    .await
}

async fn edge(settings: &str, instance: &Instance) -> Sidecar {
    let services = vec![("web", vec![instance.endpoint("web-1")])];
    start(&format!("routes = ['*=web']\n{settings}"), services).await
}

async fn call(
    edge: &Sidecar,
    is_http2: bool,
    line: &str,
    headers: &[(&str, &str)],
) -> Response<Incoming> {
    let (method, path) = line.split_once(' ').unwrap();
    let mut request = Request::builder()
        .method(method)
        .uri(format!("http://a{path}"));
    for (name, value) in [&[("host", "a")], headers].concat() {
        request = request.header(name, value);
    }
    let request = request.body(Empty::<Bytes>::new()).unwrap();

    let io = TokioIo::new(TcpStream::connect(port(edge, "http")).await.unwrap());
    if is_http2 {
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
        tokio::spawn(connection);
        sender.send_request(request).await.unwrap()
    } else {
        let (mut sender, connection) = http1::handshake(io).await.unwrap();
        tokio::spawn(connection);
        sender.send_request(request).await.unwrap()
    }
}

/// Returns the lines of a header as one list.
fn header(response: &Response<Incoming>, name: &str) -> String {
    let lines = response.headers().get_all(name).iter();
    let lines: Vec<_> = lines.map(|line| line.to_str().unwrap()).collect();
    lines.join(", ")
}

async fn bytes(response: Response<Incoming>) -> Bytes {
    response.into_body().collect().await.unwrap().to_bytes()
}

#[tokio::test]
async fn a_page_is_compressed_and_its_headers_say_so() {
    let site = site().await;
    let edge = edge("compress = true", &site).await;

    for is_http2 in [false, true] {
        let response = call(&edge, is_http2, "GET /", &[GZIP, ("set-vary", "Origin")]).await;
        for (name, value) in [
            ("content-encoding", "gzip"),
            ("vary", "Origin, Accept-Encoding"),
            ("etag", "W/\"v1\""),
            ("accept-ranges", ""),
            ("content-length", ""),
        ] {
            assert_eq!(header(&response, name), value, "{name}");
        }

        let compressed = bytes(response).await;
        let mut text = String::new();
        read::GzDecoder::new(&*compressed)
            .read_to_string(&mut text)
            .unwrap();
        assert_eq!(text, page());
        assert!(compressed.len() < text.len() / 10);
    }
    edge.end().await.unwrap();
}

#[tokio::test]
async fn the_access_log_has_a_success_with_the_compressed_length() {
    let site = site().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("access.log");
    let log = format!(
        "[access_log]\nrequests = 'all'\nformat = 'json'\nfile = '{}'",
        file.display()
    );
    let edge = edge(&format!("compress = true\n{log}"), &site).await;

    let length = bytes(call(&edge, false, "GET /", &[GZIP]).await)
        .await
        .len();
    let read_line = || std::fs::read_to_string(&file).unwrap();
    crate::common::until(async || read_line().ends_with('\n')).await;

    let line: serde_json::Value = serde_json::from_str(&read_line()).unwrap();
    assert_eq!(line["bytes"], length, "{line}");
    assert_eq!(line["outcome"], "success", "{line}");
    assert_eq!(line["instance"], "web-1", "{line}");
    edge.end().await.unwrap();
}

#[tokio::test]
async fn other_responses_keep_their_bytes_and_their_tag() {
    let site = site().await;
    let edge = edge("compress = true", &site).await;

    let varies = "Accept-Encoding";
    for (line, headers, vary) in [
        ("GET /", &[][..], varies),
        ("GET /", &[("accept-encoding", "gzip;q=0")], varies),
        (
            "GET /",
            &[("set-vary", "accept-encoding")],
            "accept-encoding",
        ),
        ("GET /", &[("set-vary", "*")], "*"),
        ("HEAD /", &[GZIP], varies),
        ("GET /", &[GZIP, ("range", "bytes=0-")], varies),
        ("GET /", &[GZIP, ("status", "206")], varies),
        ("GET /", &[GZIP, ("cache-control", "no-transform")], varies),
        (
            "GET /",
            &[GZIP, ("set-cache-control", "public, No-Transform")],
            "",
        ),
        ("GET /", &[GZIP, ("set-content-digest", "sha-256=:a:")], ""),
        ("GET /", &[GZIP, ("set-content-encoding", "br")], ""),
        ("GET /", &[GZIP, ("set-content-type", "image/png")], ""),
        (
            "GET /",
            &[GZIP, ("set-content-type", "text/event-stream")],
            "",
        ),
        ("GET /short", &[GZIP], ""),
    ] {
        let case = format!("{line} {headers:?}");
        let response = call(&edge, false, line, headers).await;
        assert_ne!(header(&response, "content-encoding"), "gzip", "{case}");
        assert_eq!(header(&response, "etag"), "\"v1\"", "{case}");
        assert_eq!(header(&response, "vary"), vary, "{case}");

        let expected = match line {
            "HEAD /" => String::new(),
            "GET /short" => "short".to_owned(),
            _ => page(),
        };
        assert_eq!(bytes(response).await, expected, "{case}");
    }
    edge.end().await.unwrap();
}

#[tokio::test]
async fn the_flag_turns_compression_on() {
    let site = site().await;
    let control = program::control(site.address).await;
    let line = "edge --listen 0 --route *=web --compress";
    let edge = program::start(&control, &line.split(' ').collect::<Vec<_>>()).await;

    let address = edge.addresses["edge"]["http"].as_str().unwrap();
    let mut client = Raw::connect(address.parse().unwrap()).await;
    client
        .write("GET / HTTP/1.1\r\nhost: a\r\naccept-encoding: gzip\r\n\r\n")
        .await;
    let head = client.until("\r\n\r\n").await.to_ascii_lowercase();
    assert!(head.contains("content-encoding: gzip"), "{head}");
}

#[tokio::test]
async fn without_the_setting_nothing_is_compressed() {
    let site = site().await;
    let edge = edge("", &site).await;

    let response = call(&edge, false, "GET /", &[GZIP]).await;
    assert_eq!(header(&response, "vary"), "");
    assert_eq!(bytes(response).await, page());
    edge.end().await.unwrap();
}

#[tokio::test]
async fn status_304_has_the_tag_that_the_client_has_stored() {
    let site = site().await;
    let edge = edge("compress = true", &site).await;

    for (stored, tag) in [("\"v0\", W/\"v1\"", "W/\"v1\""), ("\"v1\"", "\"v1\"")] {
        let headers = [GZIP, ("if-none-match", stored), ("status", "304")];
        let response = call(&edge, false, "GET /", &headers).await;
        assert_eq!(response.status(), 304);
        assert_eq!(header(&response, "etag"), tag);
        assert_eq!(header(&response, "vary"), "Accept-Encoding");
        assert_eq!(header(&response, "content-encoding"), "");
    }
    edge.end().await.unwrap();
}

#[tokio::test]
async fn each_part_of_a_streamed_page_arrives_before_the_next_is_written() {
    for is_http2 in [false, true] {
        let (parts, receiver) = unbounded_channel::<&str>();
        let receiver = Arc::new(Mutex::new(receiver));
        let site = Instance::http1(move |_| {
            let receiver = Arc::clone(&receiver);
            let frames = futures_util::stream::poll_fn(move |cx| {
                let part = receiver.lock().poll_recv(cx);
                part.map(|part| part.map(|text| Ok(Frame::data(Bytes::from(text)))))
            });
            let response = Response::builder().header("content-type", "text/html");
            std::future::ready(response.body(StreamBody::new(frames).boxed()).ok())
        })
        .await;
        let edge = edge("compress = true", &site).await;

        let mut body = call(&edge, is_http2, "GET /", &[GZIP]).await.into_body();
        let mut decoder = write::GzDecoder::new(Vec::new());
        for part in ["<head>", "<body>"] {
            parts.send(part).unwrap();
            while !decoder.get_ref().ends_with(part.as_bytes()) {
                let frame = body.frame().await.unwrap().unwrap();
                decoder.write_all(frame.data_ref().unwrap()).unwrap();
                decoder.flush().unwrap();
            }
        }

        drop(parts);
        decoder
            .write_all(&body.collect().await.unwrap().to_bytes())
            .unwrap();
        assert_eq!(decoder.finish().unwrap(), b"<head><body>");
        edge.end().await.unwrap();
    }
}

/// Returns an error of the type that a body needs to break off.
async fn closed_connection() -> hyper::Error {
    let (pipe, _other_end) = tokio::io::duplex(1);
    let (mut sender, connection) = http1::handshake(TokioIo::new(pipe)).await.unwrap();
    drop(connection);
    sender
        .send_request(Request::new(Empty::<Bytes>::new()))
        .await
        .unwrap_err()
}

#[tokio::test]
async fn a_client_of_http_1_0_can_tell_a_response_that_breaks_off_from_a_whole_one() {
    let site = Instance::http1(async |request| {
        let mut frames = vec![Ok(Frame::data(Bytes::from(page())))];
        if request.uri() != "/whole" {
            frames.push(Err(closed_connection().await));
        }
        // The pause lets the earlier bytes leave.
        let frames =
            futures_util::StreamExt::then(futures_util::stream::iter(frames), |frame| async {
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
                frame
            });
        let mut response = Response::builder().header("content-type", "text/html");
        if request.uri() == "/stated" {
            response = response.header("content-length", 2 * page().len());
        }
        response.body(StreamBody::new(frames).boxed()).ok()
    })
    .await;
    let edge = edge("compress = true", &site).await;

    for (path, has_length, ends_in_order) in [
        ("/stated", true, true),
        ("/whole", false, true),
        ("/broken", false, false),
    ] {
        let mut stream = TcpStream::connect(port(&edge, "http")).await.unwrap();
        let request = format!("GET {path} HTTP/1.0\r\nhost: a\r\naccept-encoding: gzip\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        let end = stream.read_to_end(&mut response).await;

        let response = String::from_utf8(response).unwrap().to_lowercase();
        assert_eq!(end.is_ok(), ends_in_order, "{path}");
        assert_eq!(response.contains("content-length"), has_length, "{path}");
        assert!(!response.contains("content-encoding"), "{path}");
        assert!(path != "/whole" || response.ends_with(&page().to_lowercase()));
    }
}
