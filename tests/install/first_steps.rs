//! Runs the commands of the sidecar's first page as they stand, in a network of their own, because
//! they use fixed ports.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::time::Duration;

use callboard_tests::namespace::Namespace;
use callboard_tests::{binaries, consul, needs, tools, wait};

use crate::pages::page::Page;
use crate::pages::run::shows;
use crate::shell::{Session, commands};

const LIMIT: Duration = Duration::from_secs(60);

/// Stands in for cargo, because the programs are built already.
const CARGO: &str =
    "#!/bin/sh\n[ \"$*\" = 'build --package callboard-control --package callboard-sidecar' ]\n";

fn prepare(folder: &Path) {
    let programs = folder.join("target/debug");
    fs::create_dir_all(&programs).expect("creating directories succeeds");
    for program in [binaries::control(), binaries::sidecar()] {
        symlink(
            &program,
            programs.join(program.file_name().expect("a program has a name")),
        )
        .expect("linking succeeds");
    }
    let cargo = programs.join("cargo");
    fs::write(&cargo, CARGO).expect("writing succeeds");
    fs::set_permissions(cargo, fs::Permissions::from_mode(0o755))
        .expect("setting the mode succeeds");
}

/// Pastes the commands of a page, and waits for the log lines that it shows.
fn paste(name: &str, page: &str) {
    let bash = needs::program("bash");
    needs::program("curl");
    let (stop, steps) = commands(page)
        .split_last()
        .map(|(stop, steps)| (*stop, steps.concat()))
        .expect("commands");
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    prepare(folder.path());
    // The last block ends what the others have started; before that, the test looks at it.
    let script = format!(
        "cd '{0}'\nexport TMPDIR='{0}' PATH='{0}/target/debug':\"$PATH\"\n{steps}echo all steps \
         done\nuntil [ -e '{0}/seen' ]; do sleep 0.1; done\n{stop}echo all stopped\n",
        folder.path().display()
    );
    let network = Namespace::make(name);
    let session = Session::start(network.inside(&bash), &script);
    let shell = &session.0;
    let printed = |text: &str| {
        wait::until_true(text, LIMIT, || shell.stdout().contains(text));
    };
    printed("all steps done");
    assert!(
        shell.stdout().matches("Directory listing for /").count() >= 2,
        "{}",
        shell.stdout()
    );
    let mut shown = Page::parse("", page).blocks;
    shown.retain(|block| block.language == "text");
    assert!(!shown.is_empty(), "the page shows no log line");
    for block in shown {
        wait::until_true(&block.text, LIMIT, || shows(&shell.stderr(), &block.text));
    }
    fs::write(folder.path().join("seen"), "").expect("writing succeeds");
    printed("all stopped");
}

fn page() -> String {
    fs::read_to_string(binaries::workspace().join("sidecar/docs/first-steps.md"))
        .expect("the page exists")
}

#[test]
#[ignore = "needs root for network namespaces: cargo verify"]
fn the_first_page_of_the_sidecar_works_when_pasted() {
    paste("steps", &page());
}

#[test]
#[ignore = "needs Consul, and root for network namespaces: cargo verify"]
fn the_first_page_of_the_sidecar_works_with_consul() {
    let page = page();
    let (before, rest) = page
        .split_once("callboard agent -dev")
        .expect("the page starts a control node");
    let agent = format!(
        "'{}' {} -log-level=warn",
        tools::CONSUL.program().display(),
        consul::ARGUMENTS.join(" ")
    );
    // Consul sometimes hangs after SIGTERM: https://github.com/hashicorp/consul/issues/12247
    let rest = rest.replace("kill %1", "kill -KILL %1");
    paste("steps-consul", &format!("{before}{agent}{rest}"));
}
