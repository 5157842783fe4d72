//! Releases of Nomad's canaries, which lose their tag when Nomad promotes them.
#![allow(clippy::unwrap_used, reason = "a test may end here")]

use std::path::Path;
use std::process::Command;

use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::{tools, wait};
use serde_json::{Value, json};

use crate::release::{LIMIT, sidecar, until_all_reach};
use crate::release_steering::versions;

struct Nomad {
    process: Process,
    http: Http,
}

impl Nomad {
    fn start(registry: Http, folder: &Path) -> Nomad {
        let port = free_port();
        // By default, Nomad would look for the metadata services of clouds, for Docker and for
        // updates.
        let options = json!({
            "fingerprint.allowlist": "arch,consul,cpu,host,memory,network,nomad,signal,storage",
            "driver.allowlist": "raw_exec",
        });
        let settings = json!({
            "disable_update_check": true,
            "data_dir": folder.join("data"),
            "ports": {"http": port, "rpc": free_port(), "serf": free_port()},
            "consul": {
                "address": registry.address.to_string(),
                "server_auto_join": false,
                "client_auto_join": false,
                "auto_advertise": false,
            },
            "client": {"options": options, "cpu_total_compute": 1000},
            "plugin": {"raw_exec": {"config": {"enabled": true, "no_cgroups": true}}},
        });
        let path = folder.join("nomad.json");
        std::fs::write(&path, settings.to_string()).unwrap();

        let mut command = Command::new(tools::NOMAD.program());
        let process = Process::start(command.args(["agent", "-dev", "-config"]).arg(path));
        let http = Http::new(([127, 0, 0, 1], port).into());
        wait::until_true("a client of Nomad", LIMIT, || {
            let nodes = http.request("GET", "/v1/nodes", b"");
            nodes.is_ok_and(|nodes| nodes.text().contains(r#""Status":"ready""#))
        });
        Nomad { process, http }
    }

    /// Submits a version of a job with two instances. The returned server responds for both.
    fn run(&self, version: &str) -> Backend {
        let backend = Backend::start(version);
        let service = json!({
            "Name": "web",
            "Address": "127.0.0.1",
            "PortLabel": backend.address.port().to_string(),
            "Tags": ["live"],
            "CanaryTags": ["canary"],
            "Meta": {"version": version},
        });
        let task = json!({
            "Name": "web",
            "Driver": "raw_exec",
            "Config": {"command": "sleep", "args": ["600"]},
            "Env": {"VERSION": version},
            "Resources": {"CPU": 10, "MemoryMB": 16},
        });
        let group = json!({
            "Name": "web",
            "Count": 2,
            "Update": {"Canary": 1, "MaxParallel": 2, "MinHealthyTime": 1_000_000},
            "Services": [service],
            "Tasks": [task],
        });
        let job = json!({"ID": "web", "Datacenters": ["dc1"], "TaskGroups": [group]});
        self.http.put_json("/v1/jobs", &json!({"Job": job}));
        backend
    }

    fn deployment(&self) -> Value {
        self.http.get("/v1/job/web/deployment").ok().json()
    }

    fn promote(&self) {
        let id = self.deployment()["ID"].as_str().unwrap().to_owned();
        let body = json!({"DeploymentID": id, "All": true}).to_string();
        // Nomad refuses until it regards the canary as healthy.
        wait::until_true("Nomad to promote the canary", LIMIT, || {
            let path = format!("/v1/deployment/promote/{id}");
            self.http.put(&path, &body).status == 200
        });
    }
}

impl Drop for Nomad {
    /// Its tasks would outlive a kill.
    fn drop(&mut self) {
        self.process.terminate();
        _ = wait::within(LIMIT, || (!self.process.is_alive()).then_some(()));
    }
}

#[test]
#[ignore = "needs Nomad: cargo verify"]
fn each_canary_of_nomad_is_a_release_of_its_own() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::dev();
    let http = node.http;
    let nomad = Nomad::start(http, folder.path());
    let listed =
        |query: &str| versions(&http.get(&format!("/v1/health/service/web{query}")).json());
    let until_deployed = |version: &str| {
        wait::until_true(&format!("only version {version}"), LIMIT, || {
            listed("") == [version; 2] && nomad.deployment()["Status"] == "successful"
        });
    };
    let mut backends = vec![nomad.run("1")];
    until_deployed("1");
    let (_sidecar, upstream) = sidecar(http, "");

    let plan = json!({"Tag": "canary", "Steps": [50], "StepTime": "1h", "MaxSlowdown": 1000});
    for (old, new) in [("1", "2"), ("2", "3")] {
        let prepared = http.put_json("/v1/release/web?prepare", &plan).json();
        assert_eq!(prepared["Current"]["State"], "prepared");
        backends.push(nomad.run(new));
        wait::until_true("the canary", LIMIT, || listed("") == [old, old, new]);
        assert_eq!(listed("?passing"), [old; 2]);
        until_all_reach(upstream, old);
        assert_eq!(backends.last().unwrap().requests(), 0);

        let started = http.put_json("/v1/release/web", &plan).json();
        assert_eq!(started["Current"]["State"], "running");
        wait::until_true("calls to the canary", LIMIT, || {
            upstream.get("/").text() == new
        });
        let _ = http.put("/v1/release/web?promote", "").ok();
        until_all_reach(upstream, new);

        nomad.promote();
        until_deployed(new);
        wait::until_true("the release to end", LIMIT, || {
            http.get("/v1/release/").json() == json!([])
        });
        assert_eq!(listed("?passing"), [new; 2]);
    }
}
