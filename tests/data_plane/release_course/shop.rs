//! The programs of `shop.mjs` under `run`, behind an edge.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::{binaries, needs, wait};
use serde_json::Value;
use tempfile::TempDir;

use super::site::{LIMIT, Site};

/// One short step before 100 %.
pub(super) const HALF: &str = "-steps 50 -step-time 15s -step-calls 50";
/// A busy machine makes latencies random.
pub(super) const ANY_TIME: &str = "-max-slowdown 1000";

pub(super) struct Shop {
    pub(super) processes: Vec<Process>,
    pub(super) site: Site,
    pub(super) port: u16,
    pub(super) directory: TempDir,
}

pub(super) fn script(name: &str) -> PathBuf {
    binaries::workspace()
        .join("tests/data_plane/release_course")
        .join(name)
}

impl Shop {
    /// Starts only an edge, which sends all requests to a service.
    pub(super) fn with_edge(service: &str) -> Self {
        let site = Site::start();
        let port = free_port();
        let edge = format!("edge --listen {port} --route *={service} --threads 1");
        Self {
            processes: vec![Process::start(&mut site.sidecar(&edge))],
            site,
            port,
            directory: tempfile::tempdir().unwrap(),
        }
    }

    /// Serves five visitors a second with one version of `api`, and starts another one beside it.
    pub(super) fn open(old: &str, new: &str) -> Self {
        Self::with_stock("", old, new)
    }

    /// The same, with something special about `stock`.
    pub(super) fn with_stock(stock: &str, old: &str, new: &str) -> Self {
        let mut shop = Self::with_edge("web");
        shop.deploy("stock", "1", stock);
        shop.deploy("api", "1", old);
        shop.deploy("web", "1", "");

        let mut visitors = Command::new(needs::program("node"));
        visitors
            .arg(script("shop.mjs"))
            .args(["visitors", &shop.port.to_string()]);
        shop.processes.push(Process::start(&mut visitors));
        wait::until_true("a step of calls", LIMIT, || {
            std::thread::sleep(Duration::from_millis(500));
            let timeline = shop
                .site
                .node
                .http
                .get("/v1/traffic/timeline?service=api")
                .json();
            let rates = timeline["Total"]["Rate"].as_array().into_iter().flatten();
            rates.filter_map(Value::as_f64).any(|rate| rate > 3.0)
        });

        shop.site.run("release prepare api -version 2");
        shop.deploy("api", "2", new);
        shop
    }

    /// Starts an instance, and waits until its check passes.
    pub(super) fn deploy(&mut self, service: &str, version: &str, special: &str) {
        let flags = match service {
            "web" => " --upstream api",
            "api" => " --upstream stock",
            "stock" if special == "in-mesh" => " --mesh",
            _ => "",
        };
        let id = format!("{service}-{version}");
        let mut run = self.site.sidecar(&format!(
            "run --service {service} --id {id} --meta version={version} --port auto{flags} --"
        ));
        run.arg(needs::program("node"))
            .arg(script("shop.mjs"))
            .args([service, special]);
        self.processes
            .push(Process::start(run.current_dir(&self.directory)));

        let health = format!("/v1/agent/health/service/id/{id}");
        wait::until_true(&id, LIMIT, || {
            self.site.node.http.get(&health).status == 200
        });
    }

    pub(super) fn release(&self, flags: &[&str]) -> Process {
        let line = format!("release start api -version 2 {}", flags.join(" "));
        Process::start(&mut self.site.command(&line))
    }
}
