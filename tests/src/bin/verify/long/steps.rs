//! The long steps, in groups by what they need, and the changes that concern each.

use callboard_tests::seed;

use super::runs::{self, simulate, soak};
use crate::step::Step;
use crate::{build_cost, docker, documented, features, fuzz, systems};

/// Steps that need the same, so that the first one builds it for the others.
pub(super) struct Group {
    /// The name on the command line.
    pub(super) name: &'static str,
    pub(super) needs: &'static str,
    /// A rough time for the common build on two cores, without an earlier one.
    pub(super) build_minutes: u64,
    pub(super) steps: &'static [LongStep],
}

/// A step that runs in rotation.
pub(super) struct LongStep {
    pub(super) step: Step,
    /// A rough time on two cores, without the build of its group.
    pub(super) minutes: u64,
    /// The files whose change calls for this step, as git's pathspecs. A `*` matches slashes too.
    pub(super) concerns: &'static [&'static str],
    /// The variable that gives it another length. Such a run is not recorded.
    pub(super) length_variable: Option<&'static str>,
}

impl LongStep {
    /// The pathspecs of its concerns. Pages count only for a step that follows some.
    pub(super) fn pathspecs(&self) -> Vec<&'static str> {
        let mut pathspecs = self.concerns.to_vec();
        if !pathspecs.iter().any(|path| path.ends_with(".md")) {
            pathspecs.push(":!*.md");
        }
        pathspecs
    }
}

/// All groups, in the order in which they run.
pub(super) const GROUPS: &[Group] = &[COMPILER, DEBUG, HISTORY, OPTIMIZED, DISTRIBUTION, SIMULATOR];

const COMPILER: Group = Group {
    name: "compiler",
    needs: "other compilers and tools, for builds of their own",
    build_minutes: 0,
    steps: &[
        LongStep {
            step: Step::new(
                "features",
                "the SDK compiles with each of its features alone",
                features::check,
            ),
            minutes: 6,
            concerns: &[
                "sdk/Cargo.toml",
                "sdk/src",
                "proto/Cargo.toml",
                "Cargo.lock",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "documented",
                "the Rust blocks and examples of the last release compile unchanged",
                documented::check,
            ),
            minutes: 6,
            concerns: &[
                "proto/src",
                "sdk/src",
                "sdk/Cargo.toml",
                "tests/src/binaries.rs",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new("fuzz-targets", "the fuzz targets compile", fuzz::check),
            minutes: 5,
            concerns: &[
                "tests/fuzz",
                "proto/src",
                "control/registry/src",
                "control/*/fuzz.rs",
                "control/node/src/dns",
                "Cargo.lock",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "doc",
                "the documentation of all packages builds without warnings",
                runs::doc,
            ),
            minutes: 10,
            concerns: &[
                "control/*.rs",
                "sidecar/src",
                "sdk/src",
                "sdk/docs/*.md",
                "proto/src",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "package",
                "every package contains its sources, readme and licences",
                runs::package,
            ),
            minutes: 1,
            concerns: &["*Cargo.toml"],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "systems",
                "the SDK compiles for Windows, and the workspace for macOS",
                systems::check,
            ),
            minutes: 6,
            concerns: &["*.rs", "Cargo.lock"],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "wine",
                "the SDK's first example, built for Windows, runs under Wine",
                systems::wine::check,
            ),
            minutes: 5,
            concerns: &[
                "sdk/src/signal.rs",
                "sdk/src/system",
                "sdk/src/net",
                "sdk/src/check",
                "sdk/Cargo.toml",
                "sdk/README.md",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "arm64",
                "the README's sidecar example runs under qemu-user, and the rest compiles",
                systems::arm64::check,
            ),
            minutes: 20,
            concerns: &[
                "sdk/src/signal.rs",
                "sdk/src/system",
                "sdk/src/net",
                "sdk/src/check",
                "sidecar/src/system.rs",
                "sidecar/src/ports",
                "sidecar/src/bin",
                "control/node/src/host",
                "control/common/src/child_process.rs",
                "control/process",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "fuzz",
                "each fuzz target for ten minutes, or as long as CALLBOARD_FUZZ says",
                fuzz::all,
            ),
            minutes: 80,
            concerns: &[
                "tests/fuzz",
                "proto/src",
                "control/registry/src",
                "control/node/src/dns",
                "control/cluster/src/gossip",
                "control/cluster/src/rpc",
                "control/consensus/src/codec.rs",
                "control/consensus/src/messages.rs",
            ],
            length_variable: Some(fuzz::LENGTH_VARIABLE),
        },
        LongStep {
            step: Step::new(
                "install-cost",
                "the work of installing both programs has not grown by a tenth",
                build_cost::install,
            ),
            minutes: 15,
            concerns: &["*Cargo.toml", "Cargo.lock"],
            length_variable: Some(build_cost::COMMIT_VARIABLE),
        },
        LongStep {
            step: Step::new(
                "test-cost",
                "the work of building the demo and the tests has not grown by a tenth",
                build_cost::test,
            ),
            minutes: 20,
            concerns: &["*Cargo.toml", "Cargo.lock"],
            length_variable: Some(build_cost::COMMIT_VARIABLE),
        },
    ],
};

const DEBUG: Group = Group {
    name: "debug",
    needs: "the build of the suites, and other software",
    build_minutes: 15,
    steps: &[
        LongStep {
            step: Step::new(
                "quickstart",
                "the SDK compiles as a git dependency and from its packages",
                runs::quickstart,
            ),
            minutes: 10,
            concerns: &[
                "sdk/Cargo.toml",
                "proto/Cargo.toml",
                "sdk/README.md",
                "Cargo.lock",
                "tests/install/quickstart.rs",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "slow",
                "the tests of the suites that tests/slow-tests.txt lists",
                runs::slow,
            ),
            minutes: 60,
            concerns: &["*.rs", "control/api/console", "control/docs/*.md"],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "edge",
                "a crowd of visitors beside nginx, and h2spec",
                runs::edge,
            ),
            minutes: 10,
            concerns: &[
                "sidecar/src/edge",
                "sidecar/src/clients",
                "sidecar/src/listeners",
                "Cargo.lock",
                "tests/data_plane/visitors",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "diagnosis",
                "the first problem names the cause of each incident, and harmless events raise none",
                runs::diagnosis,
            ),
            minutes: 15,
            concerns: &[
                "control/diagnosis/src",
                "control/node/src/traffic",
                "control/node/src/problems",
                "proto/src/good_calls",
                "sdk/src/call",
                "sdk/src/metrics",
                "tests/data_plane/diagnosis",
            ],
            length_variable: Some("CALLBOARD_EVENTS"),
        },
        LongStep {
            step: Step::new(
                "growth",
                "no route, command or interface grows faster than its input and output",
                runs::growth,
            ),
            minutes: 15,
            concerns: &[
                "control/api/src",
                "control/cli/src",
                "control/node/src/dns",
                "control/registry/src",
                "control/xds/src",
                "sdk/src",
                "sidecar/src",
                "tests/node/acl/rows",
                "tests/node/growth",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "releases",
                "further good and bad versions in a shop of real processes",
                runs::releases,
            ),
            minutes: 10,
            concerns: &[
                "control/release/src",
                "control/registry/src/release",
                "control/diagnosis/src/traffic",
                "proto/src/good_calls",
                "tests/data_plane/release_course",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "random",
                "the unit tests and the modules that use a seed, with a random one",
                runs::random,
            ),
            minutes: 15,
            concerns: &["*.rs"],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "incidents",
                "all cases of the balancer's simulated incidents, and its policies compared",
                runs::incidents,
            ),
            minutes: 15,
            concerns: &[
                "sdk/src/balance",
                "sdk/src/endpoint*",
                "sdk/src/retry",
                "sdk/src/call",
                "sdk/src/watch",
                "sdk/tests/sdk/gray_failures",
                "sdk/tests/sdk/simulation",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "round-robin",
                "no route or client does worse than with round robin, in 2,000 simulated worlds",
                runs::round_robin,
            ),
            minutes: 30,
            concerns: &[
                "sdk/src/balance",
                "sdk/src/endpoint*",
                "sdk/src/call",
                "sdk/src/watch",
                "sdk/tests/sdk/plain_proxy",
            ],
            length_variable: Some(seed::COUNT_VARIABLE),
        },
        LongStep {
            step: Step::new(
                "clients",
                "Java, Patroni, Ansible, Schemathesis and other peripheral clients; random xDS rules",
                runs::clients,
            ),
            minutes: 25,
            concerns: &[
                "control/api/src",
                "control/xds/src",
                "control/cluster/src/tls",
                "control/common/src/tls",
                "control/registry/src/session.rs",
                "proto/src/api",
                "tests/interop",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "database",
                "PostgreSQL with Patroni fails over in the mesh, beside HAProxy",
                runs::database,
            ),
            minutes: 5,
            concerns: &[
                "sdk/src/call",
                "sdk/src/registration",
                "sidecar/docs/database.md",
                "sidecar/src/registration",
                "sidecar/src/upstreams",
                "tests/interop/database",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "unheard",
                "calls go on while the registry hears nothing from an instance for minutes",
                runs::unheard,
            ),
            minutes: 5,
            concerns: &[
                "control/node/src/health",
                "sdk/src/net",
                "sdk/src/watch",
                "tests/data_plane/silence",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "harmless",
                "checks do not harm MariaDB, and one client of grpc-go does not harm another",
                runs::harmless,
            ),
            minutes: 3,
            concerns: &[
                "sdk/src/check",
                "sdk/src/net",
                "sidecar/src/registration",
                "tests/data_plane/grpc_go.rs",
                "tests/data_plane/harmless_checks.rs",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "plain-proxy",
                "no client does worse than with HAProxy, in 60 generated worlds",
                runs::plain_proxy,
            ),
            minutes: 20,
            concerns: &[
                "sdk/src",
                "sidecar/src",
                "control/node/src/health",
                "Cargo.lock",
                "tests/data_plane/plain_proxy",
            ],
            length_variable: Some(seed::COUNT_VARIABLE),
        },
        LongStep {
            step: Step::new(
                "libraries",
                "the examples with sqlx, redis-rs and actix-web follow a moving primary",
                runs::libraries,
            ),
            minutes: 10,
            concerns: &[
                "examples/libraries",
                "sdk/src/net",
                "sdk/src/call",
                "tests/interop/libraries.rs",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "silence",
                "a gRPC stream stays open through 22 minutes of silence",
                runs::silence,
            ),
            minutes: 25,
            concerns: &[
                "sidecar/src/clients",
                "sidecar/src/forward",
                "sidecar/src/config/settings.rs",
                "sdk/src/net",
                "tests/interop/quiet_stream.*",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "bridge",
                "100,000 keys, an import of 500 MB, and locks and failures in a move",
                runs::bridge,
            ),
            minutes: 15,
            concerns: &[
                "control/migrate/src",
                "control/registry/src/bridge.rs",
                "control/registry/src/stored",
                "control/src/cli/bridge.rs",
                "control/src/cli/migrate.rs",
                "tests/cli/bridge",
                "tests/install/migration",
            ],
            length_variable: None,
        },
    ],
};

const HISTORY: Group = Group {
    name: "history",
    needs: "the programs of the last release, from the git history",
    build_minutes: 20,
    steps: &[
        LongStep {
            step: Step::new(
                "upgrade",
                "a rolling upgrade from the last release, built from the history",
                runs::upgrade,
            ),
            minutes: 10,
            concerns: &[
                "control/registry/src",
                "control/consensus/src",
                "control/cluster/src",
                "control/node/src/local_state",
                "control/cli/src/init",
                "sdk/src/watch",
                "Cargo.lock",
                "tests/src/stored.rs",
                "tests/cluster/upgrade",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "week",
                "planned changes under calls, with long reboots and an upgrade from the last release",
                runs::week,
            ),
            minutes: 15,
            concerns: &[
                "control/src/server",
                "control/cli/src/init",
                "control/cluster/src/tls",
                "control/common/src/tls",
                "control/cluster/src/tokens",
                "control/node/src/connect",
                "sidecar/src/server",
                "tests/src/stored.rs",
                "tests/install/week",
            ],
            length_variable: None,
        },
    ],
};

const OPTIMIZED: Group = Group {
    name: "optimized",
    needs: "optimized programs, and a quiet machine",
    build_minutes: 40,
    steps: &[
        LongStep {
            step: Step::new(
                "presence",
                "200 processes through faults, then 100 are killed",
                || {
                    soak(
                        "data_plane",
                        "presence::fleet",
                        &[("CALLBOARD_PRESENCE", "200")],
                    )
                },
            ),
            minutes: 5,
            concerns: &[
                "sdk/src/registration",
                "control/node/src/health",
                "control/cluster/src/ttl_timers.rs",
                "tests/data_plane/presence",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new("damage", "60 rounds of kill -9 with a damaged log", || {
                soak(
                    "cluster",
                    "durability::damage",
                    &[("CALLBOARD_DAMAGE", "60")],
                )
            }),
            minutes: 10,
            concerns: &[
                "control/consensus/src",
                "control/registry/src/checkpoint.rs",
                "Cargo.lock",
                "tests/cluster/durability",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new("failover", "200 leaders die, hang or are cut off", || {
                soak(
                    "cluster",
                    "linear::cluster",
                    &[("CALLBOARD_FAILOVER", "200")],
                )
            }),
            minutes: 15,
            concerns: &[
                "control/consensus/src",
                "control/cluster/src",
                "Cargo.lock",
                "tests/cluster/linear",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new("outage", "a host without servers for a minute", || {
                soak("cluster", "local_state::", &[("CALLBOARD_OUTAGE", "60s")])
            }),
            minutes: 5,
            concerns: &[
                "control/node/src/local_state",
                "control/cluster/src/agent",
                "tests/cluster/local_state.rs",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "snapshot",
                "the memory for saving and restoring 1 GiB",
                || soak("cluster", "size::snapshots::long_", &[]),
            ),
            minutes: 5,
            concerns: &[
                "control/*/snapshot.rs",
                "control/*/restore.rs",
                "control/registry/src/checkpoint.rs",
                "control/consensus/src/checkpoint*",
                "tests/cluster/size",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new("files", "files near the limits, within 700 MiB", || {
                soak("cluster", "size::files::long_", &[])
            }),
            minutes: 5,
            concerns: &[
                "control/migrate/src",
                "control/cli/src/kv",
                "control/cli/src/input.rs",
                "control/src/cli/migrate.rs",
                "tests/cluster/size",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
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
            minutes: 10,
            concerns: &[
                "sidecar/src/server",
                "sidecar/src/ports",
                "sidecar/src/listeners",
                "sidecar/src/bin",
                "tests/data_plane/replacement.rs",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "instructions",
                "the instructions of a proxied request have not grown by 5 %, beside a bare proxy",
                runs::instructions,
            ),
            minutes: 15,
            concerns: &[
                "sdk/src/call",
                "sdk/src/net",
                "sdk/src/balance",
                "sdk/src/endpoint*",
                "sdk/src/load",
                "sidecar/src/clients",
                "sidecar/src/forward",
                "sidecar/src/listeners",
                "sidecar/src/routing",
                "sidecar/benches",
                "sidecar/floor",
                "Cargo.lock",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new("chaos", "ten minutes of faults under load", || {
                soak("data_plane", "chaos::", &[("CALLBOARD_CHAOS", "10m")])
            }),
            minutes: 10,
            concerns: &[
                "sdk/src/watch",
                "sdk/src/balance",
                "sdk/src/retry",
                "sdk/src/call",
                "sdk/src/registry",
                "tests/data_plane/chaos",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "console",
                "every action in a large fleet, and the figures",
                runs::console,
            ),
            minutes: 10,
            concerns: &[
                "control/api/console",
                "control/api/src/console",
                "control/api/src/handlers/ui.rs",
                "tests/console",
            ],
            length_variable: None,
        },
    ],
};

const DISTRIBUTION: Group = Group {
    name: "distribution",
    needs: "root, and the programs as the packages and images have them",
    build_minutes: 50,
    steps: &[
        LongStep {
            step: Step::new(
                "packages",
                "the packages in lintian and in a fresh Debian",
                runs::packages,
            ),
            minutes: 15,
            concerns: &[
                "control/packaging",
                "Cargo.toml",
                "Cargo.lock",
                "tests/install/packages.rs",
                "tests/install/fresh_system.rs",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "kubernetes",
                "the images, the chart and the sidecar's fragments, with real pods",
                runs::kubernetes,
            ),
            minutes: 25,
            concerns: &[
                "control/packaging",
                "control/common/src/kubernetes.rs",
                "control/docs/kubernetes.md",
                "sidecar/src/config/pod.rs",
                "sidecar/src/admin",
                "sidecar/src/server",
                "tests/install/kubernetes",
            ],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "docker",
                "the images and their pages, with a real engine in a guest",
                docker::check,
            ),
            minutes: 40,
            concerns: &[
                "control/packaging",
                "control/docs/compose.md",
                "control/docs/packages.md",
                "sidecar/docs/docker.md",
                "sidecar/src/docker",
                "tests/install/docker",
            ],
            length_variable: None,
        },
    ],
};

const SIMULATOR: Group = Group {
    name: "simulator",
    needs: "an optimized simulator",
    build_minutes: 10,
    steps: &[
        LongStep {
            step: Step::new(
                "seeds",
                "10,000 simulated clusters, or as many as CALLBOARD_SEEDS says",
                runs::seeds,
            ),
            minutes: 30,
            concerns: &[
                "control/simulator",
                "control/consensus/src",
                "control/cluster/src",
                "control/registry/src",
                "Cargo.lock",
            ],
            length_variable: Some(seed::COUNT_VARIABLE),
        },
        LongStep {
            step: Step::new("bugs", "the simulator finds known bugs", || {
                simulate(&["--bug", "all"])
            }),
            minutes: 5,
            concerns: &["control/simulator", "control/*/bugs.rs", "Cargo.lock"],
            length_variable: None,
        },
        LongStep {
            step: Step::new(
                "judgments",
                "alarms and releases in generated sites, with one fault, event or version each",
                runs::judgments,
            ),
            minutes: 10,
            concerns: &[
                "control/diagnosis/src/traffic",
                "control/release/src",
                "proto/src/good_calls",
                "sdk/src/endpoint*",
            ],
            length_variable: Some("CALLBOARD_EVENTS"),
        },
    ],
};

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use callboard_tests::sources::files;

    use super::*;

    /// Whether a pathspec with at most one `*` matches a file.
    fn matches(pathspec: &str, file: &str) -> bool {
        match pathspec.split_once('*') {
            Some((start, end)) => file.starts_with(start) && file.ends_with(end),
            None => file == pathspec || file.starts_with(&format!("{pathspec}/")),
        }
    }

    #[test]
    fn no_concern_has_lost_its_files() {
        let files = files("");
        for long in GROUPS.iter().flat_map(|group| group.steps) {
            for pathspec in long.concerns {
                assert!(
                    files.iter().any(|file| matches(pathspec, file)),
                    "{}: no file matches {pathspec}",
                    long.step.name
                );
            }
        }
    }

    #[test]
    fn a_name_means_one_step_or_one_group() {
        let mut names = BTreeSet::new();
        for group in GROUPS {
            let steps = group.steps.iter().map(|long| long.step.name);
            for name in steps.chain([group.name]) {
                assert!(names.insert(name), "{name} is used twice");
            }
        }
    }
}
