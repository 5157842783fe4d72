//! Command-line tools: `curl` for the API, and `crypt`, which stores encrypted settings in keys.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::needs;
use callboard_tests::node::{Node, server_name};
use callboard_tests::process::Process;
use serde_json::{Value, json};

use crate::guarded::{TOKEN, node_for};
use crate::page::Client;

const PATIENCE: Duration = Duration::from_secs(30);

#[test]
#[ignore = "needs curl: cargo verify"]
fn curl_uses_the_api() {
    let curl = needs::program("curl");
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = node_for("curl", folder.path());
    let base = format!("http://{}/v1", node.http.address);
    let token = format!("X-Consul-Token: {TOKEN}");
    let curl_with_token = |arguments: &[&str]| {
        let mut command = Command::new(&curl);
        command
            .args(["--silent", "--show-error", "--header", &token])
            .args(arguments);
        command
    };
    let said = |arguments: &[&str]| said(&mut curl_with_token(arguments));
    let url = |path: &str| format!("{base}{path}");
    assert_eq!(
        said(&["--request", "PUT", "--data", "bar", &url("/kv/foo")]).trim(),
        "true"
    );
    assert_eq!(said(&[&url("/kv/foo?raw")]), "bar");
    let body = r#"{"Name": "web", "Port": 80, "Check": {"TTL": "10m"}}"#;
    assert_eq!(
        said(&["-X", "PUT", "-d", body, &url("/agent/service/register")]),
        ""
    );
    let entries: Value = serde_json::from_str(&said(&[&url("/health/service/web?pretty")]))
        .expect("the response is JSON");
    assert_eq!(entries[0]["Service"]["Port"], 80);
    // Large responses are compressed on request.
    let packed = said(&["--compressed", "--dump-header", "-", &url("/agent/self")]);
    assert!(
        packed.to_lowercase().contains("content-encoding: gzip"),
        "{packed}"
    );
    assert!(packed.ends_with('}') || packed.ends_with("}\n"), "{packed}");
    // Errors are text with an error status, which --fail detects.
    assert_eq!(said(&[&url("/kv/foo?index=abc")]), "Invalid index");
    let failed = curl_with_token(&["--fail", &url("/kv/nothing")])
        .output()
        .expect("starting curl succeeds");
    assert!(
        String::from_utf8_lossy(&failed.stderr).contains("404"),
        "{failed:?}"
    );
    // Other methods receive the allowed ones.
    let head = said(&["--head", &url("/kv/foo")]);
    assert!(
        head.starts_with("HTTP/1.1 405") && head.contains("GET,PUT,DELETE"),
        "{head}"
    );

    // A blocking query.
    let index = node.http.get("/v1/kv/foo").index();
    let blocked = url(&format!("/kv/foo?index={index}&wait=60s"));
    let mut waiting = Process::start(&mut curl_with_token(&["--include", &blocked]));
    node.until_waiters(1);
    let _ = node.http.put("/v1/kv/foo", "news").ok();
    assert!(waiting.wait(PATIENCE).success(), "{}", waiting.stderr());
    let answer = waiting.stdout();
    assert!(
        answer.to_lowercase().contains("x-consul-index: ") && answer.contains("bmV3cw=="),
        "{answer}"
    );
    // Two requests on one connection.
    let counted = ["--write-out", "%{num_connects} ", "--output", "-"];
    let twice = said(
        &[
            &counted[..],
            &[
                &url("/kv/foo?raw"),
                "--next",
                "--silent",
                "--header",
                &token,
            ],
            &counted[..],
            &[&url("/kv/foo?raw")],
        ]
        .concat(),
    );
    assert_eq!(twice, "news1 news0 ");
    let mut client = Client::new("curl").installed(&curl, "--version");
    client.did("writes and reads keys, registers a service and finds it");
    client.did(
        "receives compressed responses on request, and text with an error status for invalid \
         requests",
    );
    client.did("waits for a change of a key in a blocking query");
    client.did("sends two requests on one connection");
    client.hold();
}

#[test]
#[ignore = "needs curl: cargo verify"]
fn curl_uses_a_unix_socket() {
    let curl = needs::program("curl");
    if server_name() != "n1" {
        // The server beside a client agent has the same settings, and would take the socket.
        needs::unavailable("a node that is not a client agent");
    }
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let socket = folder.path().join("http.sock");
    let settings = json!({"addresses": {"http": format!("127.0.0.1 unix://{}", socket.display())}});
    let path = folder.path().join("settings.json");
    std::fs::write(&path, settings.to_string()).expect("writing the file succeeds");
    let node = Node::dev_with(&["-config-file", &path.to_string_lossy()]);
    let _ = node.http.put("/v1/kv/foo", "bar").ok();
    let url = "http://localhost/v1/kv/foo?raw";
    assert_eq!(
        said(
            Command::new(&curl)
                .args(["--silent", "--unix-socket"])
                .arg(&socket)
                .arg(url)
        ),
        "bar"
    );
    let mut client = Client::new("curl, Unix socket").installed(&curl, "--version");
    client.did("reads a key");
    client.hold();
}

#[test]
#[ignore = "needs crypt-xordataexchange and gpg: cargo verify long clients"]
fn long_crypt_stores_encrypted_settings() {
    let crypt = needs::program("crypt-xordataexchange");
    let gpg = needs::program("gpg");
    let node = Node::dev();
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let path = |name: &str| folder.path().join(name).display().to_string();
    keys(&gpg, folder.path());
    std::fs::write(path("settings.json"), b"{\"colour\": \"red\"}")
        .expect("writing the file succeeds");
    let endpoint = format!("-endpoint={}", node.http.address);
    let run = |arguments: &[&str]| said(Command::new(&crypt).args(arguments));
    let public = format!("-keyring={}", path("public.gpg"));
    let secret = format!("-secret-keyring={}", path("secret.gpg"));
    run(&[
        "set",
        "-backend=consul",
        &endpoint,
        &public,
        "crypt/settings",
        &path("settings.json"),
    ]);
    let kept = node.http.get("/v1/kv/crypt/settings?raw").ok().text();
    assert!(
        !kept.is_empty() && !kept.contains("colour"),
        "the stored value is encrypted: {kept}"
    );
    let read = run(&[
        "get",
        "-backend=consul",
        &endpoint,
        &secret,
        "crypt/settings",
    ]);
    assert_eq!(read.trim(), "{\"colour\": \"red\"}");
    // The same without encryption.
    run(&[
        "set",
        "-plaintext",
        "-backend=consul",
        &endpoint,
        "crypt/plain",
        &path("settings.json"),
    ]);
    assert_eq!(
        run(&[
            "get",
            "-plaintext",
            "-backend=consul",
            &endpoint,
            "crypt/plain"
        ])
        .trim(),
        "{\"colour\": \"red\"}"
    );
    let mut client = Client::new("crypt").packaged("golang-github-xordataexchange-crypt");
    client.did("stores encrypted settings in a key and reads them");
    client.did("stores and reads unencrypted settings");
    client.hold();
}

/// Creates a key pair, and both keyrings as files.
fn keys(gpg: &Path, folder: &Path) {
    let home = folder.join("gnupg");
    std::fs::create_dir(&home).expect("creating the directory succeeds");
    std::fs::set_permissions(&home, std::os::unix::fs::PermissionsExt::from_mode(0o700))
        .expect("setting the mode succeeds");
    let gpg = |arguments: &[&str]| {
        let output = Command::new(gpg)
            .arg("--homedir")
            .arg(&home)
            .args(["--batch", "--yes"])
            .args(arguments)
            .output();
        let output = output.expect("starting gpg succeeds");
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        output.stdout
    };
    gpg(&[
        "--passphrase",
        "",
        "--quick-generate-key",
        "app@example.test",
        "rsa2048",
        "encr",
        "never",
    ]);
    std::fs::write(folder.join("public.gpg"), gpg(&["--armor", "--export"]))
        .expect("writing the file succeeds");
    let secret = gpg(&[
        "--pinentry-mode",
        "loopback",
        "--passphrase",
        "",
        "--armor",
        "--export-secret-keys",
    ]);
    std::fs::write(folder.join("secret.gpg"), secret).expect("writing the file succeeds");
    // Stops the GnuPG agent, which would otherwise outlive the test.
    let mut end = Command::new("gpgconf");
    let ended = end
        .arg("--homedir")
        .arg(&home)
        .args(["--kill", "all"])
        .status()
        .expect("starting gpgconf succeeds");
    assert!(ended.success(), "the GnuPG agent stops");
}

/// Returns the output of a command, which must succeed.
fn said(command: &mut Command) -> String {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(
        output.status.success(),
        "{command:?}: {}{}",
        text(&output.stdout),
        text(&output.stderr)
    );
    text(&output.stdout)
}
