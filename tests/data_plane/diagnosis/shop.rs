//! A chain of real processes behind an edge, with ten visitors a second.

use std::process::Command;
use std::time::Duration;

use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::{binaries, needs, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(super) const LIMIT: Duration = Duration::from_secs(120);

pub(super) struct Shop {
    pub(super) edge: Vec<Process>,
    pub(super) payments: Vec<Process>,
    pub(super) others: Vec<Process>,
    pub(super) redis: Process,
    pub(super) node: Node,
    port: u16,
    pub(super) directory: TempDir,
}

impl Shop {
    /// Starts all parts, and lets the leader learn what is usual.
    pub(super) fn open() -> Shop {
        let directory = tempfile::tempdir().unwrap();
        let node = Node::durable(&directory.path().join("data"));
        let redis_port = free_port();
        let mut redis = Command::new(needs::program("redis-server"));
        redis.args([
            "--bind",
            "127.0.0.1",
            "--save",
            "",
            "--port",
            &redis_port.to_string(),
        ]);
        let row = json!({"Name": "redis", "Address": "127.0.0.1", "Port": redis_port});
        node.http.put_json("/v1/agent/service/register", &row);

        let mut shop = Shop {
            edge: Vec::new(),
            payments: Vec::new(),
            others: Vec::new(),
            redis: Process::start(&mut redis),
            node,
            port: free_port(),
            directory,
        };
        std::fs::write(
            shop.directory.path().join("shop.mjs"),
            include_str!("shop.mjs"),
        )
        .unwrap();
        shop.happen("");
        shop.payments = vec![shop.payment("first", "1"), shop.payment("second", "1")];
        shop.until_passing("payment", 2);
        for (name, called) in [("checkout", "payment"), ("frontend", "checkout")] {
            shop.add(&format!(
                "run --service {name} --port auto --upstream {called} -- node shop.mjs {name}"
            ));
            shop.until_passing(name, 1);
        }
        shop.start_edge("shop.test");

        let mut visitors = Command::new(needs::program("node"));
        visitors.args(["shop.mjs", "visitors", &shop.port.to_string()]);
        shop.others
            .push(Process::start(visitors.current_dir(&shop.directory)));
        wait::until_true("a step of calls without a problem", LIMIT, || {
            std::thread::sleep(Duration::from_millis(500));
            let timeline = shop
                .node
                .http
                .get("/v1/traffic/timeline?service=payment")
                .json();
            timeline["Total"]["Rate"][0].is_number() && shop.causes().is_empty()
        });
        shop
    }

    /// Tells the parts what happens.
    pub(super) fn happen(&self, event: &str) {
        std::fs::write(self.directory.path().join("event"), event).unwrap();
    }

    pub(super) fn sidecar(&self, arguments: &str) -> Process {
        let mut command = Command::new(binaries::sidecar());
        command
            .args(arguments.split(' '))
            .current_dir(&self.directory);
        Process::start(command.env("CALLBOARD_HTTP_ADDR", self.node.http.address.to_string()))
    }

    pub(super) fn add(&mut self, arguments: &str) {
        self.others.push(self.sidecar(arguments));
    }

    pub(super) fn payment(&self, name: &str, version: &str) -> Process {
        self.sidecar(&format!(
            "run --service payment --id {name} --meta version={version} --mesh --port auto \
             --upstream redis,protocol=tcp --upstream checkout -- node shop.mjs payment {name}"
        ))
    }

    /// Restarts the node, which then knows as little as a new leader.
    pub(super) fn elected(self) -> Shop {
        Shop {
            node: self.node.killed_and_started_in_place(),
            ..self
        }
    }

    /// Starts an edge, after it has stopped the last one.
    pub(super) fn start_edge(&mut self, host: &str) {
        stop(std::mem::take(&mut self.edge));
        self.edge = vec![self.sidecar(&format!(
            "edge --listen {} --route {host}=frontend",
            self.port
        ))];
    }

    /// Replaces all instances of `payment`.
    pub(super) fn deploy(&mut self, name: &str) {
        let new = vec![self.payment(name, name)];
        self.until_passing("payment", self.payments.len() + 1);
        stop(std::mem::replace(&mut self.payments, new));
    }

    pub(super) fn until_passing(&self, service: &str, count: usize) {
        wait::until_true(service, LIMIT, || {
            let passing = self
                .node
                .http
                .get(&format!("/v1/health/service/{service}?passing"));
            passing.json().as_array().unwrap().len() == count
        });
    }

    /// Waits until the leader has enough calls to a route to know what is usual for it.
    pub(super) fn until_usual(&self, service: &str, route: &str) {
        // The route gets ten calls a second. Its reported rate is a mean of up to 30 s, and reaches
        // half of that only after some summaries.
        const RATE_MIN: f64 = 5.0;

        wait::until_true(route, LIMIT, || {
            std::thread::sleep(Duration::from_millis(500));
            let path = format!("/v1/traffic?service={service}");
            let report = self.node.http.get(&path).ok().json();
            let mut routes = report["Routes"].as_array().unwrap().iter();
            routes.any(|it| it["Route"] == route && it["Rate"].as_f64() >= Some(RATE_MIN))
        });
    }

    /// The problems that follow from no other, each as a line with its next step.
    pub(super) fn causes(&self) -> Vec<String> {
        let report = self.node.http.get("/v1/status/problems").ok().json();
        let problems = report["Problems"].as_array().unwrap().iter();
        let line = |it: &Value| {
            ["Severity", "Subject", "Text", "Remedy"]
                .map(|field| it[field].as_str().unwrap())
                .join(" | ")
        };
        problems
            .filter(|it| it["CausedBy"] == "")
            .map(line)
            .collect()
    }

    /// What a command of `callboard` prints.
    pub(super) fn output(&self, arguments: &str) -> String {
        let mut command = Command::new(binaries::control());
        command.env("CALLBOARD_HTTP_ADDR", self.node.http.address.to_string());
        String::from_utf8(command.args(arguments.split(' ')).output().unwrap().stdout).unwrap()
    }

    pub(super) fn until_shown(&self, arguments: &str, part: &str) {
        wait::until_true(part, LIMIT, || {
            std::thread::sleep(Duration::from_millis(500));
            self.output(arguments).contains(part)
        });
    }
}

pub(super) fn stop(processes: Vec<Process>) {
    for process in &processes {
        process.terminate();
    }
    for mut process in processes {
        process.wait(LIMIT);
    }
}
