//! Runs a script against a node.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::binaries::workspace;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{needs, tools};

/// How long a script may take between two requests to this harness; generous, because other builds
/// may use the machine.
const SCRIPT_MAX: Duration = Duration::from_secs(180);

/// Runs a script of this directory with the address of a node; `arguments` follow it. The script
/// can print `kill` and `start` to kill the node and to start it again in place.
///
/// # Panics
/// When the script fails, with its output.
pub(crate) fn run(script: &str, node: Node, arguments: &[&str]) {
    let mut command = command(script, node.http.address);
    let mut node = Some(node);
    converse(command.args(arguments), |words| {
        match words {
            ["kill"] => node.as_mut()?.process.kill(),
            ["start"] => node = node.take().map(Node::killed_and_started_in_place),
            _ => {}
        }
        None
    });
}

/// The command for a script of this directory.
pub(crate) fn command(script: &str, node: SocketAddr) -> Command {
    needs::program("chromium");
    let mut command = Command::new(needs::program("node"));
    command
        .arg(workspace().join("tests/console").join(script))
        .arg(format!("http://{node}"));
    command.env("CALLBOARD_NPM_MODULES", tools::NPM.file("node_modules"));
    command
}

/// Runs a script. `answer` gets the words of each line that it prints, and may return a line for
/// it. Lines that begin with `#` are figures, which are printed.
///
/// # Panics
/// When the script fails, with its output.
#[allow(clippy::print_stdout, reason = "the figures are the result")]
pub(crate) fn converse(command: &mut Command, mut answer: impl FnMut(&[&str]) -> Option<String>) {
    let (mut process, mut input) = Process::with_input(command);
    while let Some(line) = process.line_if_any(SCRIPT_MAX) {
        if let Some(figure) = line.strip_prefix("# ") {
            println!("figure: {figure}");
        } else if let Some(reply) = answer(&line.split(' ').collect::<Vec<_>>()) {
            // In one piece, because the script takes what has arrived for a line.
            input
                .write_all(format!("{reply}\n").as_bytes())
                .unwrap_or_else(|error| panic!("{error}: {}", process.stderr()));
        }
    }
    let status = process.wait(SCRIPT_MAX);
    assert!(
        status.success(),
        "{command:?}:\n{}{}",
        process.stdout(),
        process.stderr()
    );
}

/// Checks the types that the console's sources declare in their comments.
#[test]
#[ignore = "needs Node.js: cargo verify"]
fn the_declared_types_hold() {
    let program = needs::program("node");
    let modules = tools::NPM.file("node_modules");
    let compiler = modules.join("typescript/bin/tsc");
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let project = folder.path().join("tsconfig.json");
    std::fs::write(&project, settings(&modules).to_string())
        .expect("writing the settings succeeds");
    let output = Command::new(program)
        .arg(compiler)
        .arg("-p")
        .arg(project)
        .output()
        .expect("node starts");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stdout)
    );
}

#[test]
#[ignore = "needs Node.js: cargo verify"]
fn the_sources_are_formatted() {
    let mut command = Command::new(needs::program("node"));
    command
        .arg(
            tools::NPM
                .file("node_modules")
                .join("prettier/bin/prettier.cjs"),
        )
        .current_dir(workspace());
    callboard_tests::process::succeed(command.args([
        "--check",
        "control/api/console/**/*.js",
        "!**/vendor/**",
    ]));
}

/// The libraries have their types in their npm packages; the console has only their code.
fn settings(modules: &Path) -> serde_json::Value {
    let module = |name: &str| [modules.join(name)];
    serde_json::json!({
        "compilerOptions": {
            "allowJs": true,
            "checkJs": true,
            "noEmit": true,
            "strict": true,
            "skipLibCheck": true,
            "types": [],
            "target": "es2023",
            "module": "esnext",
            "moduleResolution": "bundler",
            "lib": ["es2023", "dom", "dom.iterable"],
            "paths": {
                "preact": module("preact"),
                "preact/hooks": module("preact/hooks"),
                "htm": module("htm"),
                "@preact/signals": module("@preact/signals"),
            },
        },
        "include": [workspace().join("control/api/console/**/*.js")],
    })
}
