//! The files for Prometheus and Grafana: they name metrics that exist, and the alerts fire when
//! they should.

use std::path::Path;
use std::process::Command;

use callboard_tests::binaries::workspace;
use callboard_tests::needs;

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
    let known = [
        "control/docs/metrics.md",
        "sidecar/docs/metrics.md",
        "sdk/src/metrics/names.rs",
    ]
    .map(read)
    .join("\n");
    let known: Vec<&str> = metrics(&known).collect();
    for file in [
        "control/monitoring/alerts.yml",
        "control/monitoring/dashboard.json",
    ] {
        let text = read(file);
        assert!(metrics(&text).count() > 8, "{file} uses metrics");
        for name in metrics(&text) {
            let base = SAMPLES
                .iter()
                .find_map(|sample| name.strip_suffix(sample))
                .unwrap_or(name);
            assert!(
                known.contains(&name) || known.contains(&base),
                "{file}: {name} does not exist"
            );
        }
    }
}

fn promtool(program: &Path, arguments: &[&str]) {
    let output = Command::new(program)
        .args(arguments)
        .output()
        .expect("starting promtool succeeds");
    let said = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{arguments:?}: {}",
        String::from_utf8_lossy(&said)
    );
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
    promtool(
        &program,
        &["test", "rules", &tests.path().to_string_lossy()],
    );
}
