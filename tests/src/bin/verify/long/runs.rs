//! What the long steps do.

use std::process::{Command, Stdio};

use callboard_tests::binaries::{self, workspace};
use callboard_tests::cargo::cargo;
use callboard_tests::seed;
use callboard_tests::sources::sources;
use callboard_tests::stored::LAST;
use callboard_tests::tools::{self, Tool};

use crate::install::{self, Package};
use crate::nextest::{self, Build};
use crate::step::{Outcome, Stop, all, run};
use crate::steps::INSTALL;
use crate::suites;

const CLIENT_PACKAGES: &[Package] = &[
    ("victoria-metrics", "victoria-metrics"),
    ("gpg", "gnupg"),
    (
        "crypt-xordataexchange",
        "golang-github-xordataexchange-crypt",
    ),
    ("pg_lsclusters", "postgresql"),
    ("testssl", "testssl.sh"),
    ("hexdump", "bsdextrautils"),
];

const CLIENT_TOOLS: &[Tool] = &[
    tools::ANSIBLE,
    tools::PATRONI,
    tools::PYTEST,
    tools::SCHEMATHESIS,
    tools::CONSUL_TEMPLATE,
    tools::JAVA_CONSUL,
    tools::JAVA_GRPC,
    tools::SPRING,
    tools::RS_CONSUL,
];

/// Lets a step go on after an incomplete installation: the tests that lack something are reported
/// as ignored.
fn prepare(installation: Outcome) -> Outcome {
    let Err(Stop::Skipped(problem)) = &installation else {
        return installation;
    };
    println!("   {problem}");
    Ok(())
}

/// Builds the documentation of the SDK with all its features, and that of the workspace.
pub(super) fn doc() -> Outcome {
    let sdk = ["-p", "callboard", "-p", "callboard-proto", "--all-features"];
    all([&sdk[..], &["--workspace"]].map(|packages| {
        run(cargo(&["doc", "--quiet", "--no-deps", "--lib"])
            .args(packages)
            .env("RUSTDOCFLAGS", "-D warnings"))
    }))
}

/// Only assembles the packages. [`quickstart`] compiles those of the SDK.
pub(super) fn package() -> Outcome {
    let mut command = cargo(&["package", "--quiet", "--workspace"]);
    Ok(run(command.args(["--no-verify", "--allow-dirty"]))?)
}

pub(super) fn slow() -> Outcome {
    prepare((INSTALL.run)())?;
    suites::slow()
}

pub(super) fn quickstart() -> Outcome {
    tests("binary(=install) and test(quickstart::long_)")
}

pub(super) fn week() -> Outcome {
    prepare((INSTALL.run)())?;
    install::tool(&LAST.tool())?;
    tests("binary(=install) and test(week::long_)")
}

pub(super) fn edge() -> Outcome {
    prepare((INSTALL.run)())?;
    install::all(&[], &[tools::H2SPEC])?;
    tests("binary(=data_plane) and test(/^visitors::.*long_/)")
}

/// One test at a time, because each keeps the cores busy.
pub(super) fn growth() -> Outcome {
    install::all(&[], &[tools::ENVOY])?;
    let mut command = nextest::command_for("node", Build::Debug, "test(/^growth::/)")?;
    nextest::run_whole(command.arg("--test-threads=1"))
}

pub(super) fn diagnosis() -> Outcome {
    prepare((INSTALL.run)())?;
    tests("binary(=data_plane) and test(/^diagnosis::.*long_/)")
}

pub(super) fn releases() -> Outcome {
    prepare((INSTALL.run)())?;
    tests("binary(=data_plane) and test(/^release_course::.*long_/)")
}

/// Without optimization, the calls of its sites would take an hour.
pub(super) fn judgments() -> Outcome {
    let mut command = cargo(&["test", "--quiet", "--profile", "simulation", "--lib"]);
    command.args(["--package", "callboard-release", "simulation_tests::long_"]);
    Ok(run(command
        .args(["--", "--ignored", "--nocapture"])
        .stdout(Stdio::inherit()))?)
}

pub(super) fn bridge() -> Outcome {
    install::all(&[], &[tools::CONSUL])?;
    tests("(binary(=cli) or binary(=install)) and test(/^(bridge|migration)::.*long_/)")
}

pub(super) fn console() -> Outcome {
    prepare((INSTALL.run)())?;
    soak("console", "fleet::long_", &[])
}

pub(super) fn clients() -> Outcome {
    prepare((INSTALL.run)())?;
    prepare(install::all(CLIENT_PACKAGES, CLIENT_TOOLS))?;
    tests("binary(=interop) and test(::long_) and not test(/^(quiet_stream|libraries|database)::/)")
}

pub(super) fn database() -> Outcome {
    let packages = [
        ("pg_lsclusters", "postgresql"),
        ("haproxy", "haproxy"),
        ("ip", "iproute2"),
        ("nft", "nftables"),
    ];
    prepare(install::all(&packages, &[tools::PATRONI]))?;
    tests("binary(=interop) and test(/^database::/)")
}

pub(super) fn unheard() -> Outcome {
    let packages = [("ip", "iproute2"), ("nft", "nftables")];
    prepare(install::all(&packages, &[tools::CONSUL]))?;
    tests("binary(=data_plane) and test(/^silence::.*long_/)")
}

/// The profile `long` gives the test the time for all its worlds.
pub(super) fn plain_proxy() -> Outcome {
    let packages = [
        ("haproxy", "haproxy"),
        ("ip", "iproute2"),
        ("nft", "nftables"),
    ];
    install::all(&packages, &[tools::CONSUL])?;
    let mut command = nextest::command_for("data_plane", Build::Debug, "test(plain_proxy::long_)")?;
    nextest::run_whole(command.args(["--profile", "long"]))
}

pub(super) fn harmless() -> Outcome {
    let packages = [("mariadbd", "mariadb-server"), ("ip", "iproute2")];
    prepare(install::all(&packages, &[tools::GO_CLIENTS]))?;
    tests("binary(=data_plane) and test(/^(harmless_checks|grpc_go)::long_/)")
}

pub(super) fn libraries() -> Outcome {
    let servers = [
        ("pg_lsclusters", "postgresql"),
        ("redis-server", "redis-server"),
    ];
    install::all(&servers, &[])?;
    run(
        cargo(&["build", "--manifest-path", "examples/libraries/Cargo.toml"])
            .args(["--target-dir", "target/libraries"]),
    )?;
    tests("binary(=interop) and test(/^libraries::/)")
}

pub(super) fn silence() -> Outcome {
    install::all(&[], &[tools::PYTHON_CLIENTS])?;
    tests("binary(=interop) and test(quiet_stream::)")
}

pub(super) fn instructions() -> Outcome {
    if !cfg!(all(target_os = "linux", target_arch = "x86_64")) {
        let reason = "the recorded counts are those of Linux on x86-64";
        return Err(Stop::Skipped(reason.to_owned()));
    }
    let packages = [
        ("python3", "python3"),
        ("valgrind", "valgrind"),
        ("nginx", "nginx-light"),
        ("wrk", "wrk"),
        ("h2load", "nghttp2-client"),
    ];
    install::all(&packages, &[])?;

    // With the names of the functions, the benchmark shows which layer has grown.
    let keeps_names = "profile.release.package.callboard-sidecar.strip=false";
    run(cargo(&["build", "--release", "--target-dir", "target"])
        .args(["--package", "callboard-sidecar"])
        .args(["--package", "callboard-floor"])
        .args(["--config", keeps_names]))?;

    let mut benchmark = Command::new("python3");
    benchmark
        .current_dir(workspace())
        .args(["-B", "sidecar/benches/proxy.py"])
        .arg("target/release/callboard-sidecar")
        .arg("--control")
        .arg(binaries::control())
        .args(["--floor", "target/release/callboard-floor"])
        .args(["--instructions", "target/instructions", "--check"])
        .args(["--rounds", "2", "--seconds", "2"]);
    Ok(run(benchmark.stdout(Stdio::inherit()))?)
}

pub(super) fn seeds() -> Outcome {
    simulate(&["--seeds", &seed::count(10_000).to_string()])
}

pub(super) fn upgrade() -> Outcome {
    prepare((INSTALL.run)())?;
    install::tool(&LAST.tool())?;
    tests("binary(=cluster) and test(/^upgrade::/)")
}

/// Runs the tests of a filter expression with the programs of `cargo test`.
fn tests(filter: &str) -> Outcome {
    nextest::run_whole(&mut nextest::command(Build::Debug, filter)?)
}

pub(super) fn incidents() -> Outcome {
    let filter = "test(/^(gray_failures|simulation)::/)";
    let mut command = nextest::command_for("sdk", Build::Debug, filter)?;
    nextest::run_whole(command.env("CALLBOARD_ALL_CASES", "1"))
}

pub(super) fn round_robin() -> Outcome {
    let mut command = nextest::command_for("sdk", Build::Debug, "test(/^plain_proxy::/)")?;
    command.env(seed::COUNT_VARIABLE, seed::count(2_000).to_string());
    nextest::run_whole(command.args(["--profile", "long"]))
}

pub(super) fn random() -> Outcome {
    prepare((INSTALL.run)())?;
    let drawn = std::env::var(seed::VARIABLE).unwrap_or_else(|_| fastrand::u32(..).to_string());
    println!(
        "   `{}={drawn} cargo verify long random` repeats this run",
        seed::VARIABLE
    );
    let filter = format!(
        "(kind(lib) or test(/^({})::/)) and not {}",
        seeded_modules().join("|"),
        nextest::LONG
    );
    let mut command = nextest::command(Build::Debug, &filter)?;
    nextest::run_whole(
        command
            .env(seed::VARIABLE, &drawn)
            .env("PROPTEST_RNG_SEED", &drawn),
    )
}

/// The modules of test binaries that read the seed, such as `linear::live` for
/// `tests/cluster/linear/live.rs`.
fn seeded_modules() -> Vec<String> {
    let module = |path: &str| {
        let (binary, file) = path.split_once("tests/")?.1.split_once('/')?;
        (binary != "src").then(|| {
            file.trim_end_matches(".rs")
                .trim_end_matches("/mod")
                .replace('/', "::")
        })
    };
    let is_seeded = |text: &str| text.contains("seed()") || text.contains("proptest");
    sources("rs")
        .iter()
        .filter(|(_, text)| is_seeded(text))
        .filter_map(|(path, _)| module(path))
        .collect()
}

/// Runs the tests of a binary whose names contain `name`, with optimized programs and one at a
/// time. The variables select their long form.
pub(super) fn soak(binary: &str, name: &str, variables: &[(&str, &str)]) -> Outcome {
    let mut command = nextest::command_for(binary, Build::Release, &format!("test({name})"))?;
    nextest::run_whole(
        command
            .args(["--profile", "long"])
            .envs(variables.iter().copied()),
    )
}

pub(super) fn kubernetes() -> Outcome {
    install::all(
        &[
            ("busybox", "busybox-static"),
            ("catatonit", "catatonit"),
            ("containerd", "containerd"),
            ("curl", "curl"),
            ("dig", "bind9-dnsutils"),
            ("ip", "iproute2"),
            ("jq", "jq"),
            ("nft", "nftables"),
            ("openssl", "openssl"),
            ("runc", "runc"),
            ("skopeo", "skopeo"),
        ],
        &[
            tools::KUBERNETES,
            tools::KUBELET,
            tools::CNI_PLUGINS,
            tools::KUBECTL,
            tools::HELM,
            tools::ETCD,
            tools::COREDNS,
            tools::CONSUL,
        ],
    )?;
    run(&mut cargo(&["images"]))?;
    tests("binary(=install) and test(/^kubernetes::.*long_/)")
}

pub(super) fn packages() -> Outcome {
    install::all(
        &[
            ("ip", "iproute2"),
            ("lintian", "lintian"),
            ("debootstrap", "debootstrap"),
        ],
        &[],
    )?;
    run(&mut cargo(&["debian"]))?;

    let of_other_steps = "test(/^(quickstart|docker|kubernetes|migration|week)::/)";
    tests(&format!(
        "binary(=install) and test(::long_) and not {of_other_steps}"
    ))
}

/// Both steps share one build: a known bug has no effect unless `--bug` names it.
pub(super) fn simulate(arguments: &[&str]) -> Outcome {
    let mut command = cargo(&[
        "run",
        "--quiet",
        "--profile",
        "simulation",
        "--package",
        "callboard-simulator",
    ]);
    Ok(run(command
        .args(["--features", "bugs", "--"])
        .args(arguments)
        .stdout(Stdio::inherit()))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modules_that_read_the_seed_are_found() {
        let modules = seeded_modules();
        for module in ["linear::live", "api::blocking", "gray_failures"] {
            assert!(
                modules.iter().any(|found| found == module),
                "{module}: {modules:?}"
            );
        }
    }
}
