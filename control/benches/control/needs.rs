//! The programs used for comparison and as load generators, and the speed of the disk.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

/// Installs the Debian package of a program if the program is missing.
pub(crate) fn program(name: &str, package: &str) -> Result<()> {
    let found = |name: &str| callboard_tests::needs::find(name).is_some();
    if found(name) {
        return Ok(());
    }
    // With a time limit, so that a machine without a package mirror fails instead of hanging.
    let apt = |arguments: &[&str]| {
        Command::new("timeout")
            .args(["300", "apt-get", "-q"])
            .args(arguments)
            .stdout(Stdio::null())
            .status()
    };
    apt(&["update"]).context("running apt-get update")?;
    apt(&["install", "-y", "--no-install-recommends", package])
        .context("running apt-get install")?;
    ensure!(
        found(name),
        "{name} is missing, and installing the package {package} failed"
    );
    Ok(())
}

/// Runs a load generator to its end and returns its output.
pub(crate) async fn output(name: &str, arguments: &[&str]) -> Result<String> {
    let program: String = name.to_owned();
    let owned: Vec<String> = arguments
        .iter()
        .map(|&argument| argument.to_owned())
        .collect();
    let output = tokio::task::spawn_blocking(move || Command::new(program).args(owned).output())
        .await?
        .with_context(|| format!("running {name}"))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(
        output.status.success(),
        "{name} failed: {text}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(text)
}

/// Measures how many 4 KiB appends per second the disk makes durable, one after the other: the
/// limit for single writes.
pub(crate) fn disk_floor(dir: &Path, time: Duration) -> Result<f64> {
    use std::io::Write as _;
    let mut file = std::fs::File::create(dir.join("floor"))?;
    let block = [7; 4096];
    let begun = std::time::Instant::now();
    let mut writes = 0;
    while begun.elapsed() < time {
        file.write_all(&block)?;
        file.sync_data()?;
        writes += 1;
    }
    Ok(f64::from(writes) / begun.elapsed().as_secs_f64())
}
