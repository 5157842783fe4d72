//! New projects outside the repository, made from the page of the SDK's crate alone: its dependency lines and its program,
//! with the packaged crates, and with the repository as a git dependency.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use callboard_tests::binaries::workspace;
use callboard_tests::node::Node;
use callboard_tests::process::{Process, succeed};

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
    package.args(["package", "--quiet", "--no-verify", "--allow-dirty", "--target-dir"]).arg(&built);
    succeed(package.args(PACKAGES.iter().flat_map(|name| ["--package", name])));
    let unpack = |name: &'static str| {
        let file = format!("{name}-{}", env!("CARGO_PKG_VERSION"));
        let archive = built.join("package").join(format!("{file}.crate"));
        succeed(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(into));
        for needed in ["README.md", "LICENSE-MIT", "LICENSE-APACHE"] {
            assert!(into.join(&file).join(needed).is_file(), "{name} has no {needed}");
        }
        (name, into.join(file))
    };
    PACKAGES.map(unpack).into()
}

/// Returns the first code block of a language.
fn block<'a>(page: &'a str, language: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("```{language}")).expect("the page has such a block");
    let (_, code) = rest.split_once('\n').expect("a block has lines");
    code.split_once("```").expect("a block ends").0
}

/// Writes a project with the dependencies and the program of a page. `more` is added to the manifest.
fn project(folder: &Path, name: &str, page: &str, dependencies: &str, more: &str) -> PathBuf {
    let project = folder.join("project");
    std::fs::create_dir_all(project.join("src")).expect("creating a directory succeeds");
    let package = format!("[package]\nname = \"{name}\"\nversion = \"0.1.0\"\nedition = \"2024\"\n");
    let manifest = format!("{package}\n{dependencies}\n{more}");
    std::fs::write(project.join("Cargo.toml"), manifest).expect("writing succeeds");
    std::fs::write(project.join("src/main.rs"), block(page, "rust")).expect("writing succeeds");
    project
}

#[test]
#[ignore = "downloads and compiles crates: cargo verify"]
fn the_repository_is_a_git_dependency() {
    let is_repository = Command::new("git").current_dir(workspace()).args(["rev-parse", "--verify", "HEAD"]).output();
    if !is_repository.is_ok_and(|output| output.status.success()) {
        callboard_tests::needs::unavailable("a git repository");
    }
    let folder = tempfile::tempdir().expect("creating a directory succeeds");
    let page = std::fs::read_to_string(workspace().join("sdk/README.md")).expect("the SDK has a page");
    let git = format!("git = \"file://{}\"", workspace().display());
    let dependencies =
        block(&page, "toml").replace("callboard = { version = \"0.3\"", &format!("callboard = {{ {git}"));
    assert!(dependencies.contains(&git), "{dependencies}");
    let project = project(folder.path(), "from-git", &page, &dependencies, "");
    // The same program runs with the packages, and shares their dependencies.
    let built = workspace().join("target/quickstart/build");
    succeed(cargo(&project).args(["build", "--quiet", "--target-dir"]).arg(built));
}

#[test]
#[ignore = "downloads and compiles crates: cargo verify"]
fn the_program_of_the_crate_page_runs_when_pasted() {
    let folder = tempfile::tempdir().expect("creating a directory succeeds");
    let packages = packages(folder.path());
    // The page that the package contains, not that of the repository.
    let page = std::fs::read_to_string(packages[1].1.join("README.md")).expect("the package has a page");
    // Instead of the versions on crates.io.
    let mut patch = "[patch.crates-io]\n".to_owned();
    for (name, path) in &packages {
        patch.push_str(&format!("{name} = {{ path = {path:?} }}\n"));
    }
    let project = project(folder.path(), "hello", &page, block(&page, "toml"), &patch);
    let built = workspace().join("target/quickstart/build");
    succeed(cargo(&project).args(["build", "--quiet", "--target-dir"]).arg(&built));

    let node = Node::dev();
    let start = || {
        let mut program = Command::new(built.join("debug/hello"));
        Process::start(program.env("CONSUL_HTTP_ADDR", node.http.address.to_string()))
    };
    let greetings = |process: &Process| (0..4).map(|_| process.line(LIMIT)).collect::<Vec<_>>();
    let mut first = start();
    assert!(greetings(&first).iter().all(|line| line.ends_with(&first.pid().to_string())));
    let mut second = start();
    let both = greetings(&second);
    let called: BTreeSet<String> = both.iter().cloned().collect();
    let expected = [&first, &second].map(|process| format!("hello from process {}", process.pid()));
    assert_eq!(called, expected.into(), "calls reach both instances");
    assert_eq!(both.iter().filter(|line| **line == both[0]).count(), 2, "each gets half of the calls: {both:?}");
    for process in [&mut first, &mut second] {
        process.terminate();
        assert!(process.wait(LIMIT).success(), "{}", process.stderr());
        assert_eq!(process.line(LIMIT), "all requests finished: true");
    }
}
