//! Runs the commands of the pages about first steps and `init`, each in a network of its own, because they use fixed ports.

use std::fs;
use std::path::Path;
use std::time::Duration;

use callboard_tests::namespace::{Namespace, ip};
use callboard_tests::{binaries, needs};
use tempfile::TempDir;

use crate::shell::{Session, commands};

const LIMIT: Duration = Duration::from_secs(120);

/// A page, and a place to try it.
struct Reader {
    page: String,
    folder: TempDir,
    network: Namespace,
}

impl Reader {
    fn of(name: &str) -> Reader {
        for program in ["bash", "curl", "dig", "python3"] {
            needs::program(program);
        }
        Reader {
            page: fs::read_to_string(binaries::workspace().join(format!("control/docs/{name}.md")))
                .expect("the page exists"),
            folder: tempfile::tempdir().expect("creating a temporary directory succeeds"),
            network: Namespace::make(&format!("page-{name}")),
        }
    }

    fn start(&self, script: &str) -> Session {
        let programs = binaries::control().parent().expect("a program is in a directory").display().to_string();
        let mut bash = self.network.inside(Path::new("bash"));
        bash.current_dir(self.folder.path());
        Session::start(bash, &format!("export PATH='{programs}':\"$PATH\"\n{script}"))
    }

    /// Runs a script, which must print these texts.
    #[track_caller]
    fn run(&self, script: &str, expected: &[&str]) {
        let mut session = self.start(script);
        let (status, printed) = (session.0.wait(LIMIT), session.0.stdout());
        assert!(status.success(), "{printed}");
        for text in expected {
            assert!(printed.contains(text), "{text:?} is not in:\n{printed}");
        }
    }
}

#[test]
#[ignore = "needs root for network namespaces: cargo verify"]
fn the_first_steps_work_when_pasted() {
    let reader = Reader::of("first-steps");
    let blocks = commands(&reader.page);
    let node = reader.start(blocks[0]);
    node.0.line(LIMIT);
    let expected = ["1 1 8080 ", "\"Port\": 8080", "The weight of files-1 is 3", "+200", "drained and deregistered"];
    reader.run(&blocks[1..].concat(), &expected);
}

/// The servers share one host, so the test takes the place of `install.sh` and systemd, and gives them
/// longer election timeouts.
#[test]
#[ignore = "needs root for network namespaces: cargo verify"]
fn the_files_of_init_start_a_secure_cluster() {
    let reader = Reader::of("init");
    let [init, _install, finish, add] = commands(&reader.page)[..] else { panic!("the page has four blocks") };
    reader.run(init, &["for the server at 10.0.0.3"]);
    reader.run("test -z \"$(find cluster -type f -perm /077)\"; stat -c %a cluster", &["700"]);
    let start = |folder: &str, address: &str, server: u8| {
        ip(&["-n", reader.network.name(), "addr", "add", &format!("{address}/32"), "dev", "lo"])
            .expect("adding an address succeeds");
        reader.start(&format!(
            "cd {folder}
             sed -i 's|/etc/callboard/control/||; s|/var/lib/callboard|data|' callboard.hcl
             exec callboard agent -config-dir . -client 127.0.0.{server} -hcl 'performance {{ raft_multiplier = 5 }}'"
        ))
    };
    let _servers = [1, 2, 3].map(|server| start(&format!("cluster/s{server}"), &format!("10.0.0.{server}"), server));
    reader.run(finish, &["The cluster is ready", "10.0.0.1:8300", "10.0.0.2:8300", "10.0.0.3:8300"]);
    reader.run(
        "sh cluster/finish.sh
         until dig @127.0.0.2 -p 8600 +short s3.node.consul | grep -x 10.0.0.3; do sleep 0.1; done
         curl -s --noproxy '*' --cacert cluster/consul-agent-ca.pem -X PUT https://10.0.0.2:8501/v1/kv/a",
        &["The cluster is ready", "Permission denied"],
    );

    reader.run(add, &["for the server at 10.1.0.1"]);
    let _added = start("cluster-dc2/t1", "10.1.0.1", 4);
    reader.run(
        "cd cluster-dc2; . ./env.sh; sh finish.sh; sh finish.sh
         until callboard operator datacenter list | grep current; do sleep 0.1; done
         until dig @127.0.0.4 -p 8600 +short s3.node.dc1.consul | grep -x 10.0.0.3; do sleep 0.1; done",
        &["The cluster is ready"],
    );
}
