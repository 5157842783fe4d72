//! `consul_sd_configs` on the control node, read by two programs that share no discovery code:
//! Prometheus and VictoriaMetrics. Each discovers, relabels by tag and meta, scrapes three
//! instances, and drops one within its refresh when that one is deregistered. Where the Prometheus
//! at hand is built without Consul discovery, the test makes that part's requests and everything
//! else is Prometheus all the same; VictoriaMetrics makes its own.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::needs;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::wait;
use serde_json::{Value, json};

use crate::guarded::{TOKEN, node_for};
use crate::page::Client;
use crate::{file, free_port};

/// Both programs refresh every second; the limit allows for slow machines.
const STATE_MAX: Duration = Duration::from_secs(40);

#[test]
#[ignore = "needs prometheus: cargo verify"]
fn prometheus_discovers_scrapes_and_drops_instances() {
    let named = std::env::var_os("CALLBOARD_PROMETHEUS").map(PathBuf::from);
    let program = named.unwrap_or_else(|| needs::program("prometheus"));
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let services = Services::start("Prometheus", folder.path());
    let port = free_port();
    let http = services.node.http;
    let mut process = prometheus(&program, folder.path(), port, "prometheus.yml", &http);
    let is_ready = || {
        Http::new(([127, 0, 0, 1], port).into())
            .request("GET", "/-/ready", b"")
            .is_ok_and(|reply| reply.status == 200)
    };
    wait::until_true("Prometheus to be ready or to exit", STATE_MAX, || {
        !process.is_alive() || is_ready()
    });
    let refused = !process.is_alive();
    let mut stand_in = None;
    if refused {
        let _ = process.wait(STATE_MAX);
        assert!(
            process
                .stderr()
                .contains("field consul_sd_configs not found"),
            "{}",
            process.stderr()
        );
        // Debian's build lacks Consul discovery. `CALLBOARD_PROMETHEUS` names another binary.
        stand_in = Some(StandIn::start(
            http.with_token(TOKEN),
            folder.path().join("targets.json"),
        ));
        process = prometheus(&program, folder.path(), port, "prometheus_file.yml", &http);
    }
    services.check_scraper("Prometheus", &Http::new(([127, 0, 0, 1], port).into()));

    drop(stand_in);
    process.terminate();
    assert!(process.wait(STATE_MAX).success(), "{}", process.stderr());
    let mut client = Client::new("Prometheus").installed(&program, "--version");
    client.did(
        "discovers tagged instances, relabels by tag and metadata, and scrapes; for a build \
         without `consul_sd_configs`, the test sends the requests",
    );
    client.did("drops a deregistered instance within its refresh interval");
    client.hold();
}

#[test]
#[ignore = "needs victoria-metrics: cargo verify long clients"]
fn long_victoria_metrics_discovers_scrapes_and_drops_instances() {
    let program = needs::program("victoria-metrics");
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let services = Services::start("VictoriaMetrics", folder.path());
    let port = free_port();
    let mut process = victoria_metrics(&program, folder.path(), port, &services.node.http);
    services.check_scraper("VictoriaMetrics", &Http::new(([127, 0, 0, 1], port).into()));

    process.terminate();
    assert!(process.wait(STATE_MAX).success(), "{}", process.stderr());
    let mut client = Client::new("VictoriaMetrics").packaged("victoria-metrics");
    client.did(
        "discovers tagged instances with `consul_sd_configs`, relabels by tag and metadata, and \
         scrapes",
    );
    client.did("drops a deregistered instance within its refresh interval");
    client.hold();
}

/// A control node with three tagged instances and one without the tag.
struct Services {
    node: Node,
    targets: Vec<Backend>,
}

impl Services {
    fn start(scraper: &str, folder: &Path) -> Self {
        let node = node_for(scraper, &folder.join("node"));
        let targets: Vec<Backend> = (1..=3)
            .map(|number| Backend::start(&format!("demo_value {number}\n")))
            .collect();
        for (number, target) in (1..).zip(&targets) {
            node.http.put_json(
                "/v1/agent/service/register",
                &json!({
                    "ID": format!("app-{number}"),
                    "Name": "app",
                    "Address": "127.0.0.1",
                    "Port": target.address.port(),
                    "Tags": ["scrape", "v1"],
                    "Meta": {"zone": format!("z{number}")},
                }),
            );
        }
        let silent = json!({
            "ID": "silent",
            "Name": "silent",
            "Address": "127.0.0.1",
            "Port": 1,
            "Tags": ["v1"],
        });
        node.http.put_json("/v1/agent/service/register", &silent);
        Self { node, targets }
    }

    /// Checks a scraper through Prometheus's API: it scrapes the three tagged instances and no
    /// other, and drops a deregistered one.
    fn check_scraper(&self, name: &str, scraper: &Http) {
        let wanted: BTreeSet<(String, String)> = (1..=3)
            .map(|number| (format!("app-{number}"), format!("z{number}")))
            .collect();
        wait::until_true("three targets to be up", STATE_MAX, || {
            up(scraper) == wanted
        });
        assert_eq!(
            active(scraper).len(),
            3,
            "an instance without the tag is not a target"
        );
        assert!(
            self.targets.iter().all(|target| target.requests() > 0),
            "every target was scraped"
        );
        wait::until_true("the scraped values", STATE_MAX, || {
            values(scraper) == wanted
        });

        let begun = Instant::now();
        let _ = self
            .node
            .http
            .put("/v1/agent/service/deregister/app-2", "")
            .ok();
        wait::until_true("the deregistered target to be dropped", STATE_MAX, || {
            // The result of the last scrape does not matter here.
            let left = active(scraper);
            left.len() == 2
                && left
                    .iter()
                    .all(|target| target["labels"]["instance"] != "app-2")
        });
        println!(
            "figure: {name} dropped a deregistered target after {:?}, refresh interval 1 s",
            begun.elapsed()
        );
    }
}

fn prometheus(program: &Path, folder: &Path, port: u16, settings: &str, node: &Http) -> Process {
    let mut command = Command::new(program);
    command
        .arg(format!(
            "--config.file={}",
            filled(settings, folder, node).display()
        ))
        .arg(format!(
            "--storage.tsdb.path={}",
            folder.join("data").display()
        ))
        .arg(format!("--web.listen-address=127.0.0.1:{port}"));
    Process::start(&mut command)
}

fn victoria_metrics(program: &Path, folder: &Path, port: u16, node: &Http) -> Process {
    let mut command = Command::new(program);
    command
        .arg(format!(
            "-promscrape.config={}",
            filled("prometheus.yml", folder, node).display()
        ))
        // VictoriaMetrics reads Prometheus's file, but takes the refresh interval from a flag.
        .args([
            "-promscrape.config.strictParse=false",
            "-promscrape.consulSDCheckInterval=1s",
        ])
        // By default, queries omit the last 30 seconds.
        .arg("-search.latencyOffset=0s")
        .arg(format!(
            "-storageDataPath={}",
            folder.join("data").display()
        ))
        .arg(format!("-httpListenAddr=127.0.0.1:{port}"));
    Process::start(&mut command)
}

/// Writes a configuration file of this suite into `folder`, with its placeholders replaced.
fn filled(settings: &str, folder: &Path, node: &Http) -> PathBuf {
    let text = std::fs::read_to_string(file(settings)).expect("reading the configuration succeeds");
    let text = text
        .replace("{http}", &node.address.to_string())
        .replace("{folder}", &folder.to_string_lossy());
    let text = text.replace("{token}", TOKEN);
    let path = folder.join(settings);
    std::fs::write(&path, text).expect("writing the file succeeds");
    path
}

/// Sends the requests of Prometheus's Consul discovery and writes the result to a file of targets
/// with the same labels, for builds without it. Like Prometheus, it ignores a response with a known
/// index.
struct StandIn {
    ended: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl StandIn {
    fn start(node: Http, targets: PathBuf) -> Self {
        let ended = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&ended);
        let thread = std::thread::spawn(move || {
            let myself = node.get("/v1/agent/self").ok().json();
            assert!(
                myself
                    .as_object()
                    .is_some_and(|parts| parts.values().all(Value::is_object)),
                "{myself}"
            );
            let datacenter = text(&myself["Config"]["Datacenter"]);
            let mut index = 0;
            while !seen.load(Ordering::Acquire) {
                let asked = if index == 0 {
                    String::new()
                } else {
                    format!("&index={index}")
                };
                let reply = node
                    .get(&format!("/v1/catalog/services?stale=&wait=1000ms{asked}"))
                    .ok();
                if reply.index() == index {
                    continue;
                }
                index = reply.index();
                let services = reply.json();
                let found: Vec<Value> = services
                    .as_object()
                    .expect("an object")
                    .keys()
                    .flat_map(|name| rows(&node, name))
                    .map(|row| target(&row, &datacenter))
                    .collect();
                let draft = targets.with_extension("tmp");
                std::fs::write(&draft, Value::Array(found).to_string())
                    .expect("writing the file succeeds");
                std::fs::rename(&draft, &targets).expect("renaming the file succeeds");
            }
        });
        Self {
            ended,
            thread: Some(thread),
        }
    }
}

impl Drop for StandIn {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, the test has already failed for lack of targets.
            let _ = thread.join();
        }
    }
}

fn rows(node: &Http, service: &str) -> Vec<Value> {
    let rows = node
        .get(&format!(
            "/v1/health/service/{service}?stale=&wait=120000ms"
        ))
        .ok()
        .json();
    rows.as_array().cloned().unwrap_or_default()
}

/// A target with the labels that Prometheus derives from an instance.
fn target(row: &Value, datacenter: &str) -> Value {
    let service = &row["Service"];
    let own = text(&service["Address"]);
    let host = if own.is_empty() {
        text(&row["Node"]["Address"])
    } else {
        own
    };
    let tags: Vec<String> = service["Tags"]
        .as_array()
        .expect("an array")
        .iter()
        .map(text)
        .collect();
    let mut labels = json!({
        "__meta_consul_dc": datacenter,
        "__meta_consul_node": row["Node"]["Node"],
        "__meta_consul_service": service["Service"],
        "__meta_consul_service_id": service["ID"],
        "__meta_consul_tags": format!(",{},", tags.join(",")),
    });
    for (key, value) in service["Meta"].as_object().expect("an object") {
        labels[format!("__meta_consul_service_metadata_{}", key.replace('-', "_"))] = value.clone();
    }
    json!({"targets": [format!("{host}:{}", service["Port"])], "labels": labels})
}

/// Instance and zone of each active target that responds.
fn up(scraper: &Http) -> BTreeSet<(String, String)> {
    active(scraper)
        .iter()
        .filter(|target| target["health"] == "up")
        .map(|target| place(&target["labels"]))
        .collect()
}

fn active(scraper: &Http) -> Vec<Value> {
    asked(scraper, "/api/v1/targets?state=active", "activeTargets")
}

/// Instance and zone of each series that was scraped.
fn values(scraper: &Http) -> BTreeSet<(String, String)> {
    let series = asked(scraper, "/api/v1/query?query=demo_value", "result");
    series
        .iter()
        .map(|series| place(&series["metric"]))
        .collect()
}

/// A list in a response of Prometheus's API; empty while the program is starting.
fn asked(scraper: &Http, path: &str, list: &str) -> Vec<Value> {
    let Ok(reply) = scraper.request("GET", path, b"") else {
        return Vec::new();
    };
    let Ok(said) = serde_json::from_slice::<Value>(&reply.body) else {
        return Vec::new();
    };
    said["data"][list].as_array().cloned().unwrap_or_default()
}

fn place(labels: &Value) -> (String, String) {
    (text(&labels["instance"]), text(&labels["zone"]))
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
