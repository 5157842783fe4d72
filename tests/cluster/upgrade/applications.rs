//! `init` goes on with the applications that a released `init` has described.

use std::fs;
use std::path::Path;

use callboard_tests::member::LONG;
use callboard_tests::namespace::Namespace;
use callboard_tests::process::{Process, succeed};
use callboard_tests::{binaries, wait};

/// The token of `web`, in the directory of the cluster.
const TOKEN: &str = "s1/services/web.token";

pub(super) fn what_a_unit_uses_is_still_known(release: &str) {
    let released = binaries::released(release);
    let present = binaries::control();
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let cluster = dir.path().join("cluster");

    // The cluster of `init` has the default ports.
    let host = Namespace::make("applications");
    let command = |program: &Path, line: &str| {
        let mut command = host.inside(program);
        command.args(line.split(' ')).current_dir(&cluster);
        command
    };
    succeed(host.inside(&released).arg("init").arg(&cluster));
    move_files_of_server(&cluster.join("s1"));
    let _server = Process::start(&mut command(
        &present,
        "agent -config-file s1/callboard.hcl",
    ));

    let describe = "init -host s1 -service web -public 8080 -env MODE=fast -- /bin/app";
    wait::until_true("the server to take the application", LONG, || {
        let described = command(&released, describe).output();
        described.expect("the program starts").status.success()
    });
    let token = || fs::read_to_string(cluster.join(TOKEN)).expect("web has a token");
    let first_token = token();

    let other = "init -host s1 -service api -public 8080 -- /bin/app";
    let said = succeed(&mut command(&present, other));
    assert!(said.contains("web has the port 8080"), "{said}");

    let again = "init -host s1 -service web -- /bin/app";
    let said = succeed(&mut command(&present, again));
    assert!(said.contains("no longer gets MODE"), "{said}");
    assert_eq!(token(), first_token);
}

/// Lets a server use its directory where it is, instead of the places of an installation.
fn move_files_of_server(directory: &Path) {
    let file = directory.join("callboard.hcl");
    let here = directory.display();
    let settings = fs::read_to_string(&file)
        .expect("init has written it")
        .replace("/etc/callboard/control", &here.to_string())
        .replace("/var/lib", &format!("{here}/data"));
    fs::write(file, settings).expect("writing succeeds");
}
