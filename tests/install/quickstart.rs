//! New projects outside the repository, made from the page of the SDK's crate alone: its dependency
//! lines and its program, beside a clone, with the repository as a git dependency, and with the
//! packaged crates.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use callboard_tests::binaries::workspace;
use callboard_tests::node::Node;
use callboard_tests::process::{Process, succeed};
use callboard_tests::sdk_project::{self, PATH};
use callboard_tests::tools;

/// The packages that the project needs, with the directory of each.
const PACKAGES: [&str; 2] = ["callboard-proto", "callboard"];
const LIMIT: Duration = Duration::from_secs(60);

fn cargo(folder: &Path) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(folder).env_remove("CARGO_TARGET_DIR");
    command
}

/// Packages the crates and unpacks them. Returns the directory of each.
fn packages(into: &Path) -> Vec<(&'static str, PathBuf)> {
    let built = workspace().join("target/quickstart");
    let mut package = cargo(workspace());
    package
        .args([
            "package",
            "--quiet",
            "--no-verify",
            "--allow-dirty",
            "--target-dir",
        ])
        .arg(&built);
    succeed(package.args(PACKAGES.iter().flat_map(|name| ["--package", name])));
    let unpack = |name: &'static str| {
        let file = format!("{name}-{}", env!("CARGO_PKG_VERSION"));
        let archive = built.join("package").join(format!("{file}.crate"));
        succeed(
            Command::new("tar")
                .arg("-xzf")
                .arg(archive)
                .arg("-C")
                .arg(into),
        );
        for needed in ["README.md", "LICENSE-MIT", "LICENSE-APACHE"] {
            assert!(
                into.join(&file).join(needed).is_file(),
                "{name} has no {needed}"
            );
        }
        (name, into.join(file))
    };
    PACKAGES.map(unpack).into()
}

/// Returns a directory in which `callboard` is this checkout. It is the same for all tests, because
/// Cargo would compile the SDK again for each other path.
fn beside_a_clone() -> PathBuf {
    let checkout = crc32fast::hash(workspace().as_os_str().as_encoded_bytes());
    let folder = tools::cache().join(format!("quickstart-{checkout:08x}"));
    std::fs::create_dir_all(&folder).expect("creating a directory succeeds");

    match std::os::unix::fs::symlink(workspace(), folder.join("callboard")) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => panic!("linking: {error}"),
        _ => folder,
    }
}

/// Builds a project from the page, and returns its program. `source` replaces [`PATH`], and `more`
/// is added to the manifest.
fn build(folder: &Path, name: &str, source: &str, more: &str) -> PathBuf {
    build_program(folder, name, source, more, &sdk_project::program())
}

/// As [`build`], with the dependencies of the page and another program.
fn build_program(folder: &Path, name: &str, source: &str, more: &str, program: &str) -> PathBuf {
    let project = sdk_project::write(folder, name, source, more, program);
    // The projects share their dependencies.
    let built = workspace().join("target/quickstart/build");
    succeed(
        cargo(&project)
            .args([
                "build",
                "--quiet",
                "--config",
                "profile.dev.debug=false",
                "--target-dir",
            ])
            .arg(&built),
    );
    built.join("debug").join(name)
}

#[test]
#[ignore = "downloads and compiles crates: cargo verify"]
fn the_program_of_the_crate_page_runs_when_pasted() {
    greets(&build(&beside_a_clone(), "from-path", PATH, ""));
}

/// Only a project of its own lacks the feature `tls`, which the tests of the workspace enable.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads and compiles crates: cargo verify"]
async fn a_program_without_tls_learns_what_the_mesh_needs() {
    const PROGRAM: &str = r#"
        #[tokio::main]
        async fn main() -> Result<(), callboard::Error> {
            let client = callboard::Client::from_env()?;
            println!("{}", client.service("web")?.get("/").send().await.unwrap_err());
            Ok(())
        }"#;
    let program = build_program(&beside_a_clone(), "without-tls", PATH, "", PROGRAM);

    let registry = callboard::testing::Registry::start();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let _web = callboard::axum::serve(listener, axum::Router::new())
        .mesh()
        .register(&registry.client().unwrap(), callboard::Service::new("web"))
        .start()
        .await
        .unwrap();

    let address = registry.listen().await.unwrap().to_string();
    let error = succeed(Command::new(program).env("CONSUL_HTTP_ADDR", address));
    assert!(error.contains("enable the feature `tls`"), "{error}");
}

#[test]
#[ignore = "downloads and compiles crates: cargo verify long quickstart"]
fn long_the_repository_is_a_git_dependency() {
    let is_repository = Command::new("git")
        .current_dir(workspace())
        .args(["rev-parse", "--verify", "HEAD"])
        .output();
    if !is_repository.is_ok_and(|output| output.status.success()) {
        callboard_tests::needs::unavailable("a git repository");
    }
    let folder = tempfile::tempdir().expect("creating a directory succeeds");
    greets(&build(
        folder.path(),
        "from-git",
        &format!("git = \"file://{}\"", workspace().display()),
        "",
    ));
}

#[test]
#[ignore = "downloads and compiles crates: cargo verify long quickstart"]
fn long_the_packaged_crates_are_complete() {
    let folder = tempfile::tempdir().expect("creating a directory succeeds");
    let mut patch = "[patch.crates-io]\n".to_owned();
    for (name, path) in packages(folder.path()) {
        patch.push_str(&format!("{name} = {{ path = {path:?} }}\n"));
    }
    greets(&build(
        folder.path(),
        "from-packages",
        &format!("version = {:?}", env!("CARGO_PKG_VERSION")),
        &patch,
    ));
}

/// Runs two instances of the page's program.
fn greets(program: &Path) {
    let node = Node::dev();
    let start = || {
        let mut program = Command::new(program);
        Process::start(program.env("CONSUL_HTTP_ADDR", node.http.address.to_string()))
    };
    let greetings = |process: &Process| (0..4).map(|_| process.line(LIMIT)).collect::<Vec<_>>();
    let mut first = start();
    assert!(
        greetings(&first)
            .iter()
            .all(|line| line.ends_with(&first.pid().to_string()))
    );
    let mut second = start();
    // The default policy gives each instance its first turn. Later turns depend on its speed.
    let called: BTreeSet<String> = greetings(&second).into_iter().collect();
    let expected = [&first, &second].map(|process| format!("hello from process {}", process.pid()));
    assert_eq!(called, expected.into(), "calls reach both instances");
    for process in [&mut first, &mut second] {
        process.terminate();
        assert!(process.wait(LIMIT).success(), "{}", process.stderr());
        assert_eq!(process.line(LIMIT), "all requests finished: true");
    }
}
