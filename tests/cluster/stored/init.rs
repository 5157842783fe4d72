//! `init` goes on with the directory of a released `init`, and `site` with its applications.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use callboard_tests::member::LONG;
use callboard_tests::namespace::Namespace;
use callboard_tests::process::{Process, succeed};
use callboard_tests::stored::{Fixture, since};
use callboard_tests::{binaries, wait};

use crate::default_address::configure;

const AS_DEPLOYER: &str =
    "-http-addr https://10.0.0.1:8501 -ca-file consul-agent-ca.pem -token-file deploy/deploy.token";
const HOSTS: &str = "[hosts]\ns1 = \"10.0.0.1\"\n";
const WEB: &str = r#"[services.web]
hosts = ["s1"]
command = ["/bin/app"]
inbound.listen = "0.0.0.0:8080"
inbound.mesh = false
port = "auto"
secrets = ["MODE"]
"#;

#[test]
#[ignore = "needs libfaketime, and root for network namespaces: cargo verify"]
fn the_directory_still_runs_its_cluster_and_knows_its_applications() {
    for release in since("1ffcaaff") {
        let fixture = Fixture::open(*release, "init", record);
        let site = Site::new(&fixture, binaries::control());
        let _server = site.start_server();
        site.until_done("init -renew");
        site.until_done("init -client h1=10.0.0.2");

        let has_site = release.is_since("bb75ac1a");
        let file = if has_site {
            succeed(&mut site.command(&format!("site show {AS_DEPLOYER}")))
        } else {
            succeed(&mut site.command("site import ."))
        };
        assert!(file.starts_with(HOSTS), "{file}");
        assert_eq!(file.contains("\nh1 ="), !has_site, "{file}");
        assert_eq!(file.contains(WEB), release.is_since("87f10091"), "{file}");
        site.apply(&format!("{file}\n# changed\n"));
    }
}

fn record(fixture: &Fixture) {
    let site = Site::new(fixture, fixture.release.control());
    let mut init = site.host.inside(&site.program);
    succeed(
        init.args(["init", "-server", "s1=10.0.0.1", "cluster"])
            .current_dir(fixture.path()),
    );

    let _server = site.start_server();
    site.until_done("init -renew");
    if fixture.release.is_since("bb75ac1a") {
        site.apply(&format!("{HOSTS}\n{WEB}"));
    } else if fixture.release.is_since("87f10091") {
        site.until_done("init -host s1 -service web -public 8080 -env MODE=fast -- /bin/app");
    }
}

/// The directory of a cluster, on a host of its own, because that cluster has the default ports.
struct Site {
    host: Namespace,
    program: PathBuf,
    cluster: PathBuf,
    /// Its certificates expire after a year.
    clock: [(&'static str, OsString); 3],
    settings: tempfile::TempDir,
}

impl Site {
    fn new(fixture: &Fixture, program: PathBuf) -> Site {
        let host = Namespace::make("init");
        configure(&host, "address add 10.0.0.1/32 dev lo");
        Site {
            host,
            program,
            clock: fixture.clock(),
            cluster: fixture.path().join("cluster"),
            settings: tempfile::tempdir().expect("creating a temporary directory succeeds"),
        }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = self.host.inside(&self.program);
        command.args(line.split(' ')).current_dir(&self.cluster);
        command.envs(self.clock.clone());
        command
    }

    /// Repeats a command until the server has a leader and takes it.
    fn until_done(&self, line: &str) {
        let mut said = Vec::new();
        let done = wait::within(LONG, || {
            let output = self.command(line).output().expect("the program starts");
            said = output.stderr;
            output.status.success().then_some(())
        });
        assert!(done.is_some(), "{line}: {}", String::from_utf8_lossy(&said));
    }

    fn apply(&self, file: &str) {
        fs::write(self.cluster.join("site.toml"), file).expect("writing succeeds");
        if !self.cluster.join("deploy").exists() {
            self.until_done("init -deploy");
        }
        self.until_done(&format!("site apply {AS_DEPLOYER}"));
    }

    /// The server uses its files where they are, instead of the places of an installation.
    fn start_server(&self) -> Process {
        let part = self.cluster.join("s1");
        let text = |path: &Path| path.to_str().expect("the path is UTF-8").to_owned();
        let settings = fs::read_to_string(part.join("callboard.hcl"))
            .expect("init has written it")
            .replace("/etc/callboard/control", &text(&part))
            .replace("/var/lib", &text(&self.cluster.with_file_name("data")));

        let file = self.settings.path().join("callboard.hcl");
        fs::write(&file, settings).expect("writing succeeds");
        Process::start(self.command("agent -config-file").arg(file))
    }
}
