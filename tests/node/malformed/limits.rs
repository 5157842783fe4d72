//! The limits of `control/docs/limits.md`: what exceeds one is refused at once, with a message that
//! names it.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use callboard_tests::binaries::control;
use callboard_tests::http::Connection;
use callboard_tests::node::Node;

/// A refusal takes milliseconds; the limit leaves room for a busy machine.
const REFUSAL: Duration = Duration::from_secs(10);

/// Returns the text of a refusal, which must come within [`REFUSAL`].
fn promptly(refuse: impl FnOnce() -> String) -> String {
    let begun = Instant::now();
    let text = refuse();
    assert!(
        begun.elapsed() < REFUSAL,
        "refused after {:?}: {text}",
        begun.elapsed()
    );
    text
}

fn nested(open: &str, close: &str, depth: usize) -> String {
    format!("{}1{}", open.repeat(depth), close.repeat(depth))
}

/// A file with this length, without using the disk.
fn sparse(path: &Path, length: u64) {
    std::fs::File::create(path)
        .and_then(|file| file.set_len(length))
        .expect("a file can be created");
}

#[test]
fn a_file_beyond_a_limit_is_refused_at_once() {
    let folder = tempfile::tempdir().expect("a directory");
    let file = |name: &str| folder.path().join(name);
    sparse(&file("long.hcl"), (16 << 20) + 1);
    sparse(&file("long.json"), (64 << 20) + 1);
    std::fs::write(file("deep.hcl"), format!("x = {}", nested("[", "]", 65)))
        .expect("a file can be written");
    std::fs::write(file("deep.json"), nested("{\"a\":", "}", 128)).expect("a file can be written");
    std::fs::write(file("deep.toml"), format!("x = {}", nested("[", "]", 200)))
        .expect("a file can be written");
    for (arguments, name, limit) in [
        (&["validate"][..], "long.hcl", "larger than 16777216 bytes"),
        (&["validate"], "deep.hcl", "64 levels"),
        (&["validate"], "deep.json", "127 levels"),
        (&["validate"], "deep.toml", "80 levels"),
        (
            &["services", "register"],
            "long.json",
            "longer than 67108864 bytes",
        ),
        (&["services", "register"], "deep.hcl", "64 levels"),
        (
            &["config", "write"],
            "long.json",
            "longer than 67108864 bytes",
        ),
        (&["config", "write"], "deep.json", "127 levels"),
        (&["kv", "import"], "long.json", "longer than 67108864 bytes"),
    ] {
        let text = promptly(|| run(arguments, &file(name)));
        assert!(text.contains(limit), "{arguments:?} {name}: {text}");
    }
}

fn run(arguments: &[&str], file: &Path) -> String {
    let output = Command::new(control())
        .args(arguments)
        .arg(file)
        .output()
        .expect("the program starts");
    assert!(!output.status.success(), "{arguments:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn a_request_beyond_a_limit_is_refused_at_once() {
    let node = Node::dev();
    let deep = nested("{\"Name\":", "}", 128);
    for path in [
        "/v1/agent/service/register",
        "/v1/config",
        "/v1/txn",
        "/v1/session/create",
    ] {
        let text = promptly(|| node.http.put(path, &deep).text());
        assert!(text.contains("127 levels"), "{path}: {text}");
    }
    for (path, limit) in [
        ("/v1/config", 512 << 10),
        ("/v1/kv/a", 512 << 10),
        ("/v1/snapshot", 4_u64 << 30),
    ] {
        let text = promptly(|| {
            let mut connection = Connection::open(node.http.address).expect("the node listens");
            let head = format!(
                "PUT {path} HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n",
                limit + 1
            );
            connection
                .send(head.as_bytes())
                .expect("the head can be sent");
            connection
                .reply("PUT")
                .expect("the node answers before it has the body")
                .text()
        });
        assert!(text.contains(&limit.to_string()), "{path}: {text}");
    }
}
