//! The steps of `cargo verify long`: further builds, upgrades, peripheral clients, random seeds and
//! soaks. Together they take hours.

use std::process::Stdio;

use callboard_tests::binaries::{LAST_RELEASE, RELEASES, release};
use callboard_tests::cargo::cargo;
use callboard_tests::seed;
use callboard_tests::sources::sources;
use callboard_tests::tools::{self, Tool};

use crate::install::Package;
use crate::nextest::{self, Build};
use crate::step::{Outcome, Step, Stop, run};
use crate::steps::{self, INSTALL};
use crate::{docker, features, fuzz, install, semver, systems};

/// All long steps, in order.
pub(crate) const STEPS: &[Step] = &[
    Step::new(
        "features",
        "the SDK compiles with each of its features alone",
        features::check,
    ),
    Step::new("fuzz-targets", "the fuzz targets compile", fuzz::check),
    Step::new(
        "doc",
        "the documentation of all packages builds without warnings",
        || steps::doc(&["--workspace"]),
    ),
    Step::new(
        "quickstart",
        "the SDK compiles as a git dependency and from its packages",
        || tests("binary(=install) and test(quickstart::long_)"),
    ),
    Step::new(
        "semver",
        "programs written for the released interfaces still compile",
        semver::check,
    ),
    Step::new(
        "wine",
        "the SDK's first example, built for Windows, runs under Wine",
        systems::wine::check,
    ),
    Step::new(
        "arm64",
        "the README's sidecar example runs under qemu-user, and the rest compiles",
        systems::arm64::check,
    ),
    INSTALL,
    Step::new(
        "upgrade",
        "data, caches and clusters of the released commits, built from the history",
        upgrade,
    ),
    Step::new(
        "week",
        "planned changes under calls, with long reboots and an upgrade from the last release",
        || {
            prepare((INSTALL.run)())?;
            install::tool(&release(LAST_RELEASE))?;
            tests("binary(=install) and test(week::long_)")
        },
    ),
    Step::new(
        "edge",
        "a crowd of visitors beside nginx, and h2spec",
        || {
            prepare((INSTALL.run)())?;
            install::all(&[], &[tools::H2SPEC])?;
            tests("binary(=data_plane) and test(/^visitors::.*long_/)")
        },
    ),
    Step::new(
        "diagnosis",
        "the first problem names the cause of each incident, and harmless events raise none",
        || {
            prepare((INSTALL.run)())?;
            tests("binary(=data_plane) and test(/^diagnosis::.*long_/)")
        },
    ),
    Step::new(
        "releases",
        "further good and bad versions in a shop of real processes",
        || {
            prepare((INSTALL.run)())?;
            tests("binary(=data_plane) and test(/^release_course::.*long_/)")
        },
    ),
    Step::new(
        "bridge",
        "100,000 keys, an import of 500 MB, and locks, failures and upgrades in a move",
        || {
            install::all(
                &[],
                &[tools::CONSUL, release("ed799add"), release("a75944dd")],
            )?;
            tests("(binary(=cli) or binary(=install)) and test(/^(bridge|migration)::.*long_/)")
        },
    ),
    Step::new(
        "kubernetes",
        "the images, the chart and the sidecar's fragments, with real pods; needs root",
        kubernetes,
    ),
    Step::new(
        "docker",
        "the images and their pages, with a real engine in a guest; needs root",
        docker::check,
    ),
    Step::new(
        "random",
        "the unit tests and the modules that use a seed, with a random one",
        random,
    ),
    Step::new(
        "incidents",
        "all cases of the balancer's simulated incidents",
        incidents,
    ),
    Step::new(
        "presence",
        "200 processes through faults, then 100 are killed; needs a quiet machine",
        || {
            soak(
                "data_plane",
                "presence::fleet",
                &[("CALLBOARD_PRESENCE", "200")],
            )
        },
    ),
    Step::new("damage", "60 rounds of kill -9 with a damaged log", || {
        soak(
            "cluster",
            "durability::damage",
            &[("CALLBOARD_DAMAGE", "60")],
        )
    }),
    Step::new("failover", "200 leaders die, hang or are cut off", || {
        soak(
            "cluster",
            "linear::cluster",
            &[("CALLBOARD_FAILOVER", "200")],
        )
    }),
    Step::new("outage", "a host without servers for a minute", || {
        soak("cluster", "local_state::", &[("CALLBOARD_OUTAGE", "60s")])
    }),
    Step::new(
        "snapshot",
        "the memory for saving and restoring 1 GiB",
        || soak("cluster", "size::snapshots::long_", &[]),
    ),
    Step::new("files", "files near the limits, within 700 MiB", || {
        soak("cluster", "size::files::long_", &[])
    }),
    Step::new(
        "sidecar",
        "a million requests while sidecars are replaced",
        || {
            soak(
                "data_plane",
                "replacement::",
                &[("CALLBOARD_SIDECAR_LONG", "1")],
            )
        },
    ),
    Step::new("chaos", "ten minutes of faults under load", || {
        soak("data_plane", "chaos::", &[("CALLBOARD_CHAOS", "10m")])
    }),
    Step::new(
        "console",
        "every action in a large fleet, and the figures",
        || {
            prepare((INSTALL.run)())?;
            soak("console", "::long_", &[])
        },
    ),
    Step::new(
        "clients",
        "Java, Patroni, Ansible, Schemathesis and other peripheral clients; random xDS rules",
        || {
            prepare((INSTALL.run)())?;
            prepare(install::all(CLIENT_PACKAGES, CLIENT_TOOLS))?;
            tests("binary(=interop) and test(::long_) and not test(/^(quiet_stream|libraries)::/)")
        },
    ),
    Step::new(
        "libraries",
        "the examples with sqlx, redis-rs and actix-web follow a moving primary",
        || {
            install::all(
                &[
                    ("pg_lsclusters", "postgresql"),
                    ("redis-server", "redis-server"),
                ],
                &[],
            )?;
            run(&mut cargo(&[
                "build",
                "--manifest-path",
                "examples/libraries/Cargo.toml",
                "--target-dir",
                "target/libraries",
            ]))?;
            tests("binary(=interop) and test(/^libraries::/)")
        },
    ),
    Step::new(
        "silence",
        "a gRPC stream stays open through 22 minutes of silence",
        || {
            install::all(&[], &[tools::PYTHON_CLIENTS])?;
            tests("binary(=interop) and test(quiet_stream::)")
        },
    ),
    Step::new(
        "packages",
        "the packages in lintian and in a fresh Debian; needs root",
        packages,
    ),
    Step::new(
        "seeds",
        "10,000 simulated clusters, or as many as CALLBOARD_SEEDS says",
        || {
            simulate(&[
                "--seeds",
                &std::env::var("CALLBOARD_SEEDS").unwrap_or_else(|_| "10000".to_owned()),
            ])
        },
    ),
    Step::new("bugs", "the simulator finds known bugs", || {
        simulate(&["--bug", "all"])
    }),
    Step::new(
        "fuzz",
        "each fuzz target for ten minutes, or as long as CALLBOARD_FUZZ says",
        fuzz::all,
    ),
];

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

fn upgrade() -> Outcome {
    prepare((INSTALL.run)())?;
    RELEASES.map(release).iter().try_for_each(install::tool)?;
    tests("binary(=cluster) and test(/^upgrade::/)")
}

/// Runs the tests of a filter expression with the programs of `cargo test`.
fn tests(filter: &str) -> Outcome {
    nextest::run(nextest::command(Build::Debug, filter)?.arg("--run-ignored=all"))
}

fn incidents() -> Outcome {
    let mut command = nextest::command(Build::Debug, "binary(=sdk) and test(/^gray_failures::/)")?;
    nextest::run(
        command
            .arg("--run-ignored=all")
            .env("CALLBOARD_ALL_CASES", "1"),
    )
}

fn random() -> Outcome {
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
    nextest::run(
        command
            .arg("--run-ignored=all")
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
fn soak(binary: &str, name: &str, variables: &[(&str, &str)]) -> Outcome {
    let mut command = nextest::command(Build::Release, &format!("test({name})"))?;
    nextest::run(
        command
            .args(["--test", binary, "--run-ignored=all", "--profile", "long"])
            .envs(variables.iter().copied()),
    )
}

fn kubernetes() -> Outcome {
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

fn packages() -> Outcome {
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
fn simulate(arguments: &[&str]) -> Outcome {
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
