//! Runs the commands of the page about first steps in a network of its own, because they use fixed ports.

use std::fs;
use std::path::Path;
use std::time::Duration;

use callboard_tests::namespace::Namespace;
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
