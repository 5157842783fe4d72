//! Clients that ask for a large response, and do not read it.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use callboard_tests::member::LONG;
use callboard_tests::node::Node;
use callboard_tests::usage;

const KEYS: usize = 48;
const VALUE_BYTES: usize = 500 << 10;
/// The size of a response with all keys, whose values are base64.
const RESPONSE_BYTES: usize = KEYS * VALUE_BYTES * 4 / 3;
const READERS: usize = 18;

/// Sends a request, and reads the first bytes of the response.
fn stall(node: &Node, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(node.http.address).expect("the node listens");
    stream
        .set_read_timeout(Some(4 * LONG))
        .expect("a timeout can be set");
    stream
        .write_all(request.as_bytes())
        .expect("the node takes the request");
    let mut begin = [0; 1024];
    stream.read_exact(&mut begin).expect("the node responds");
    assert!(begin.starts_with(b"HTTP/1.1 200"), "{request}");
    stream
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
fn readers_that_stall_hold_a_bounded_amount_of_memory() {
    let node = Node::dev();
    for key in 0..KEYS {
        let path = format!("/v1/kv/large/{key}");
        let _ = node.http.put(&path, vec![b'x'; VALUE_BYTES]).ok();
    }
    let memory = || usage::resident(node.process.pid()).unwrap().own;
    let before = memory();

    // The parameter `reader` keeps them from sharing one encoding.
    let mut stalled: Vec<TcpStream> = (0..READERS)
        .map(|reader| {
            let get = format!("GET /v1/kv/large/?recurse&reader={reader} HTTP/1.1");
            let body = r#"[{"KV": {"Verb": "get-tree", "Key": "large/"}}]"#;
            let common = "Host: localhost\r\nConnection: close";
            let request = match reader % 3 {
                0 => format!("{get}\r\n{common}\r\n\r\n"),
                1 => format!("{get}\r\n{common}\r\nAccept: application/x-ndjson\r\n\r\n"),
                _ => format!(
                    "PUT /v1/txn HTTP/1.1\r\n{common}\r\nContent-Length: {}\r\n\r\n{body}",
                    body.len()
                ),
            };
            stall(&node, &request)
        })
        .collect();
    let grown = memory().saturating_sub(before);
    assert!(
        grown < (READERS * RESPONSE_BYTES * 2 / 3) as u64,
        "{grown} bytes"
    );

    // A response that was broken off ends early, and a client that reads gets all.
    let mut rest = Vec::new();
    stalled[0].read_to_end(&mut rest).unwrap();
    assert!(rest.len() < RESPONSE_BYTES / 2, "{} bytes", rest.len());
    let all = node.http.get("/v1/kv/large/?recurse").ok().json();
    assert_eq!(all.as_array().map(Vec::len), Some(KEYS));
}
