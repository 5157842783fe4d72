//! A site in Express behind an edge, and its visitors: Chromium, curl, a crowd and h2spec.
#![allow(clippy::unwrap_used, reason = "a test may end here")]

mod browser;
mod crowd;
mod two_hops;

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::{binaries, needs, tools, wait};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(120);

struct Site {
    edge: Process,
    port: u16,
    instances: Vec<Process>,
    node: Node,
    /// Has the certificate `shop.pem`, and the settings of the edge.
    directory: TempDir,
}

fn script(name: &str) -> PathBuf {
    binaries::workspace()
        .join("tests/data_plane/visitors")
        .join(name)
}

impl Site {
    /// Starts an edge with these lines of settings, and an instance for each line of flags.
    fn start(settings: &str, instances: &[&str]) -> Site {
        let node = Node::dev();
        let directory = tempfile::tempdir().unwrap();
        let made = rcgen::generate_simple_self_signed(["shop.localhost".to_owned()]).unwrap();
        let pem = made.cert.pem() + &made.signing_key.serialize_pem();
        std::fs::write(directory.path().join("shop.pem"), pem).unwrap();
        std::fs::write(directory.path().join("edge.toml"), settings).unwrap();

        let port = free_port();
        let flags = format!("edge --config edge.toml --cert-dir . --listen {port} --route *=web");
        let edge = Process::start(sidecar(&node, &flags).current_dir(&directory));
        let mut site = Site {
            edge,
            port,
            instances: Vec::new(),
            node,
            directory,
        };
        for flags in instances {
            site.add_instance(flags);
        }
        site
    }

    fn add_instance(&mut self, flags: &str) {
        let name = format!("web-{}", self.instances.len());
        let mut run = sidecar(&self.node, &format!("run --service web {flags} --"));
        run.arg(needs::program("node")).arg(script("shop.cjs"));
        self.instances
            .push(Process::start(run.arg(tools::NPM.file("")).arg(&name)));
        wait::until_true(&name, LIMIT, || self.curl("/", &[]).starts_with(&name));
    }

    /// Returns what curl prints as the visitor 127.0.0.9.
    fn curl(&self, path: &str, options: &[&str]) -> String {
        let output = Command::new(needs::program("curl"))
            .args(["-4", "--silent", "--insecure", "--path-as-is", "--globoff"])
            .args(["--interface", "127.0.0.9", "--noproxy", "*"])
            .arg(format!("https://shop.localhost:{}{path}", self.port))
            .args(options)
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    }

    fn until_logged(&self, text: &str) {
        wait::until_true(text, LIMIT, || self.edge.stderr().contains(text));
    }
}

fn sidecar(node: &Node, arguments: &str) -> Command {
    let mut command = Command::new(binaries::sidecar());
    command.args(arguments.split_whitespace());
    command.env("CALLBOARD_HTTP_ADDR", node.http.address.to_string());
    command
}
