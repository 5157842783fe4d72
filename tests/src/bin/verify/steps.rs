//! The steps of `cargo verify`, the cheap ones first. No step builds beside a test that depends on
//! time.

use std::process::Command;

use callboard_tests::binaries::workspace;
use callboard_tests::cargo::cargo;
use callboard_tests::sources;
use callboard_tests::tools::{self, Source, Tool};

use crate::install::{self, Package};
use crate::step::{EVERY_TARGET, Outcome, Step, Stop, all, missing, run};
use crate::{book, suites};

/// All steps, in order.
pub(crate) const STEPS: &[Step] = &[
    Step::new("fmt", "the sources are formatted", fmt),
    Step::new("workflows", "actionlint accepts the workflows", workflows),
    Step::new(
        "deny",
        "licences, sources and advisories of the dependencies",
        deny,
    ),
    Step::new(
        "book",
        "builds the manual as a book, in target/book",
        book::build,
    ),
    Step::new("clippy", "clippy reports no warning", clippy),
    INSTALL,
    Step::new(
        "at-agent",
        "clients at a client agent instead of a server",
        suites::at_agent,
    ),
    Step::new(
        "suites",
        "the suites, and the other tests that need software, root or more time",
        suites::all,
    ),
];

/// The step that installs what the suites use.
pub(crate) const INSTALL: Step = Step::new(
    "install",
    "installs the software that the suites use",
    || install::all(PACKAGES, TOOLS),
);

const PACKAGES: &[Package] = &[
    ("ip", "iproute2"),
    ("redis-server", "redis-server"),
    ("prometheus", "prometheus"),
    ("dig", "bind9-dnsutils"),
    ("foreman", "ruby-foreman"),
    ("nginx", "nginx-light"),
    ("node", "nodejs"),
    ("npm", "npm"),
    ("curl", "curl"),
    ("wget", "wget"),
    ("jq", "jq"),
    ("openssl", "openssl"),
    ("haproxy", "haproxy"),
    ("pebble", "pebble"),
    ("dnsmasq", "dnsmasq-base"),
    ("chromium", "chromium"),
    ("systemd-analyze", "systemd"),
    ("systemd-nspawn", "systemd-container"),
    ("nft", "nftables"),
    ("gunicorn3", "gunicorn"),
    ("pg_lsclusters", "postgresql"),
];

const TOOLS: &[Tool] = &[
    tools::CONSUL,
    tools::NOMAD,
    tools::FAKETIME,
    tools::TRAEFIK,
    tools::ENVOY,
    tools::PYTHON_CLIENTS,
    tools::PYTHON_CONSUL,
    tools::PY_CONSUL,
    tools::SHOP_PYTHON,
    tools::NPM,
    tools::GO_CLIENTS,
    tools::PEBBLE,
];

fn fmt() -> Outcome {
    Ok(run(&mut cargo(&["fmt", "--all", "--check"]))?)
}

fn workflows() -> Outcome {
    let binary = install::cargo_tool("actionlint", &[Source::Conda("1.7.12")]).map_err(missing)?;
    // By itself, actionlint finds the files only in a git repository.
    let workflows = sources::files(".github/workflows/");
    Ok(run(Command::new(binary)
        .current_dir(workspace())
        .args(workflows))?)
}

fn clippy() -> Outcome {
    all(EVERY_TARGET.map(|targets| {
        run(cargo(&["clippy", "--quiet", "--keep-going"])
            .args(targets)
            .args(["--", "-D", "warnings"]))
    }))
}

/// Advisories are skipped when their database cannot be downloaded; everything else is required.
fn deny() -> Outcome {
    let binary = install::cargo_tool(
        "cargo-deny",
        &[Source::Conda("0.19.0"), Source::Crate("0.20.2")],
    )
    .map_err(missing)?;
    let check = |what: &[&str]| {
        run(Command::new(&binary)
            .current_dir(workspace())
            .args(["--all-features", "check"])
            .args(what))
    };
    check(&["licenses", "bans", "sources"])?;
    match check(&["advisories"]) {
        Err(output) if output.contains("failed to fetch advisory database") => Err(Stop::Skipped(
            "licences, bans and sources passed; the advisory database cannot be downloaded"
                .to_owned(),
        )),
        result => Ok(result?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_of_the_workflow_runs_every_step() {
        let workflow = include_str!("../../../../.github/workflows/checks.yml");
        let named: Vec<&str> = workflow
            .lines()
            .filter_map(|line| line.split_once("cargo verify "))
            .flat_map(|(_, names)| names.split(' '))
            .collect();

        for Step { name, .. } in STEPS {
            assert!(named.contains(name), "add {name} to a job of checks.yml");
        }
    }
}
