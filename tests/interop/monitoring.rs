//! The files for Prometheus and Grafana: they name metrics that exist, and the alerts fire when they should.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::binaries::workspace;
use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::{binaries, needs, wait};

/// Suffixes of the samples that one metric has.
const SAMPLES: [&str; 4] = ["_total", "_bucket", "_sum", "_count"];

fn read(path: &str) -> String {
    std::fs::read_to_string(workspace().join(path)).expect("the file exists")
}

/// The words of a text that begin like a metric of ours.
fn metrics(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.filter(|word| word.starts_with("callboard_"))
}

#[test]
fn alerts_and_dashboard_use_metrics_that_exist() {
    // Other tests compare these with running programs.
    let known = ["control/docs/metrics.md", "sidecar/docs/metrics.md", "sdk/src/metrics/names.rs"].map(read).join("\n");
    let known: Vec<&str> = metrics(&known).collect();
    for file in ["control/monitoring/alerts.yml", "control/monitoring/dashboard.json"] {
        let text = read(file);
        assert!(metrics(&text).count() > 8, "{file} uses metrics");
        for name in metrics(&text) {
            let base = SAMPLES.iter().find_map(|sample| name.strip_suffix(sample)).unwrap_or(name);
            assert!(known.contains(&name) || known.contains(&base), "{file}: {name} does not exist");
        }
    }
}

fn promtool(program: &Path, arguments: &[&str]) {
    let output = Command::new(program).args(arguments).output().expect("starting promtool succeeds");
    let said = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&said));
}

#[test]
#[ignore = "needs promtool: cargo verify"]
fn alerts_fire_when_they_should() {
    let program = needs::program("promtool");
    let alerts = workspace().join("control/monitoring/alerts.yml");
    promtool(&program, &["check", "rules", &alerts.to_string_lossy()]);
    let tests = tempfile::NamedTempFile::new().expect("creating a temporary file succeeds");
    let text = std::fs::read_to_string(crate::file("alerts_test.yml")).expect("the file exists");
    let text = text.replace("{alerts}", &alerts.to_string_lossy());
    std::fs::write(tests.path(), text).expect("writing succeeds");
    promtool(&program, &["test", "rules", &tests.path().to_string_lossy()]);
}

/// VictoriaMetrics reads the file, because Debian builds Prometheus without Consul discovery.
#[test]
#[ignore = "needs victoria-metrics: cargo verify"]
fn the_shipped_configuration_scrapes_a_sidecar() {
    let mut scraper = Command::new(needs::program("victoria-metrics"));
    let (node, directory, limit) = (Node::dev(), tempfile::tempdir().unwrap(), Duration::from_secs(40));
    let control = node.http.address.to_string();
    let mut sidecar = Command::new(binaries::sidecar());
    sidecar.args(["--control", &format!("http://{control}")]);
    let _sidecar = Process::start(sidecar.args(["--service", "web", "--port", "1", "--address", "127.0.0.1"]));
    wait::until_true("the registration", limit, || node.http.get("/v1/catalog/service/web").json().get(0).is_some());

    let shipped = read("control/monitoring/prometheus.yml");
    let text = (1..=3).fold(shipped, |text, host| text.replace(&format!("10.0.0.{host}:8500"), &control));
    assert!(!text.contains("10.0."), "every example address is replaced");
    std::fs::write(directory.path().join("prometheus.yml"), format!("global:\n  scrape_interval: 1s\n{text}")).unwrap();
    let http = Http::new(([127, 0, 0, 1], free_port()).into());
    scraper.current_dir(&directory).arg(format!("-httpListenAddr={}", http.address));
    scraper.args(["-promscrape.config=prometheus.yml", "-promscrape.config.strictParse=false"]);
    let _scraper = Process::start(scraper.args(["-promscrape.consulSDCheckInterval=1s", "-storageDataPath=data"]));
    wait::until("a scrape of the sidecar, and of no other instance", limit, || {
        let targets = http.request("GET", "/api/v1/targets", b"").ok()?.json();
        let all = targets["data"]["activeTargets"].as_array()?;
        let sidecars: Vec<_> = all.iter().filter(|target| target["labels"]["job"] == "sidecars").collect();
        matches!(sidecars[..], [only] if only["health"] == "up").then_some(())
    });
}
