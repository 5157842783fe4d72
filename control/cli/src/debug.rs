//! `debug`: collects diagnostic data of an agent in an archive, without secrets.
//!
//! Requests that fail are noted in the archive. Secrets are masked before anything is written.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use callboard_common::private_files;
use callboard_common::text::mask::{mask, mask_json};
use callboard_proto::duration::GoDuration;
use clap::{Args, ValueEnum};
use http::Method;
use serde_json::{Map, Value, json};
use tokio::time::Instant;

use crate::client::{Api, ClientFlags, TIMEOUT, Target};
use crate::error::{CommandResult, Failure, Kind};
use crate::output::{print_error, print_line, print_note};
use crate::progress::{Progress, Unit};

/// The maximum size of the captured log, in bytes.
const LOG_MAX: usize = 32 << 20;
/// The maximum number of captures of the metrics.
const ROUNDS_MAX: u32 = 1000;

/// A kind of data to capture.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Capture {
    /// Settings and statistics of the agent
    Agent,
    /// Host information
    Host,
    /// Cluster members
    Members,
    /// Metrics, repeatedly
    Metrics,
    /// Log
    Logs,
}

/// Collect diagnostic data of an agent in an archive
#[derive(Debug, Args)]
pub(crate) struct Debug {
    /// How long to capture, for example 1m
    #[arg(long, value_name = "TIME", default_value = "2m")]
    duration: String,
    /// Interval between two captures of the metrics, for example 10s
    #[arg(long, value_name = "TIME", default_value = "30s")]
    interval: String,
    /// Path of the archive without extension [default: consul-debug-TIMESTAMP]
    #[arg(long, value_name = "PATH")]
    output: Option<PathBuf>,
    /// Capture only this kind of data; may be repeated
    #[arg(long, value_enum)]
    capture: Vec<Capture>,
    #[command(flatten)]
    client: ClientFlags,
}

/// The name and contents of a file in the archive.
type Piece = (String, Vec<u8>);

fn time(flag: &str, text: &str) -> Result<Duration, Failure> {
    let parsed = GoDuration::parse(text).ok().and_then(GoDuration::positive);
    parsed.ok_or_else(|| {
        Failure::usage(format!(
            "{flag} {text:?} is not a duration; expected for example 30s"
        ))
    })
}

impl Debug {
    fn wants(&self, capture: Capture) -> bool {
        self.capture.is_empty() || self.capture.contains(&capture)
    }
}

/// The files of the archive so far.
#[derive(Default)]
struct Archive {
    pieces: Vec<Piece>,
    /// Why a file is missing, by its name.
    missing: Map<String, Value>,
}

/// Runs `debug`: collects what a node reports into an archive. A part that cannot be read is named
/// in the archive's index; only an unreachable node ends the capture.
pub(crate) async fn run(debug: Debug) -> CommandResult {
    let duration = time("-duration", &debug.duration)?;
    let interval = time("-interval", &debug.interval)?;
    let rounds = rounds(duration, interval)?;
    let api = debug.client.api()?;

    let began = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map(|time| time.as_secs())
        .unwrap_or_default();
    let folder = format!("consul-debug-{began}");
    let path = debug.output.as_deref().unwrap_or(Path::new(&folder));
    let path = PathBuf::from(format!("{}.tar.gz", path.display()));

    let mut archive = Archive::default();
    let captured_once = [
        (Capture::Agent, "agent.json", "/v1/agent/self"),
        (Capture::Host, "host.json", "/v1/agent/host"),
        (Capture::Members, "members.json", "/v1/agent/members"),
    ];
    for (capture, name, target) in captured_once {
        if debug.wants(capture) {
            archive.capture(&api, name, target).await?;
        }
    }

    // The log and the metrics cover the same time.
    print_note(format!("capturing for {duration:?}"));
    let logs = async {
        if debug.wants(Capture::Logs) {
            log(&api, duration).await
        } else {
            Ok(Vec::new())
        }
    };
    let metrics = archive.capture_rounds(&api, rounds, interval, debug.wants(Capture::Metrics));
    let (log, metrics) = tokio::join!(logs, metrics);
    metrics?;
    archive.add_log(log);

    let index = json!({
        "Began": began,
        "Duration": debug.duration,
        "Interval": debug.interval,
        "Lacks": archive.missing,
    });
    archive.add("index.json", index.to_string());
    pack(&path, &folder, &archive.pieces)?;
    print_line(format!("Saved debug archive: {}", path.display()))?;
    Ok(0)
}

/// How often the metrics are captured: at least once.
fn rounds(duration: Duration, interval: Duration) -> Result<u32, Failure> {
    let rounds = (duration.as_nanos() / interval.as_nanos()).max(1);
    u32::try_from(rounds)
        .ok()
        .filter(|rounds| *rounds <= ROUNDS_MAX)
        .ok_or_else(|| {
            Failure::usage(format!(
                "-duration is more than {ROUNDS_MAX} times -interval"
            ))
        })
}

impl Archive {
    fn add(&mut self, name: &str, text: String) {
        self.pieces.push((name.to_owned(), text.into_bytes()));
    }

    fn note_missing(&mut self, name: &str, failure: &Failure) {
        self.missing.insert(name.to_owned(), json!(failure.text));
        print_error(failure);
    }

    /// Captures one response, or notes the error.
    async fn capture(&mut self, api: &Api, name: &str, target: &str) -> Result<(), Failure> {
        let doing = format!("Error capturing {name}");
        match api.json::<Value>(&doing, Target::new(target)).await {
            Ok(mut value) => {
                mask_json(&mut value);
                self.add(name, value.to_string());
            }
            // Without an agent there is nothing to collect.
            Err(failure) if failure.kind == Kind::Unreachable => return Err(failure),
            Err(failure) => self.note_missing(name, &failure),
        }
        Ok(())
    }

    /// Lets the rounds pass with a display of the progress, and captures the metrics in each if
    /// they are wanted.
    async fn capture_rounds(
        &mut self,
        api: &Api,
        rounds: u32,
        interval: Duration,
        wants_metrics: bool,
    ) -> Result<(), Failure> {
        let mut progress = Progress::new("capturing", Some(u64::from(rounds)), Unit::Items);
        let start = Instant::now();
        for round in 0..rounds {
            if wants_metrics {
                let name = format!("metrics/{round:04}.json");
                self.capture(api, &name, "/v1/agent/metrics").await?;
            }
            tokio::time::sleep_until(start + interval * (round + 1)).await;
            progress.add(1);
        }
        progress.end();
        Ok(())
    }

    fn add_log(&mut self, log: Result<Vec<u8>, Failure>) {
        const NAME: &str = "consul.log";
        match log {
            Ok(bytes) if bytes.is_empty() => {}
            Ok(bytes) => self.add(NAME, mask(&String::from_utf8_lossy(&bytes)).to_string()),
            Err(failure) => self.note_missing(NAME, &failure),
        }
    }
}

/// Captures the log.
async fn log(api: &Api, duration: Duration) -> Result<Vec<u8>, Failure> {
    let target = api.full(
        Target::new("/v1/agent/monitor").parameter("loglevel", "debug"),
        true,
    );
    let mut answer = api
        .client
        .raw()
        .request_streamed(Method::GET, &target, Bytes::new(), TIMEOUT)
        .await?;
    if !answer.status.is_success() {
        return Err(Failure::from_response(
            "Error capturing the log",
            &answer.whole().await?,
        ));
    }

    let end = Instant::now() + duration;
    let mut bytes = Vec::new();
    while let Ok(piece) = tokio::time::timeout_at(end, answer.piece()).await {
        let Some(piece) = piece? else { break };
        bytes.extend_from_slice(&piece);
        if bytes.len() >= LOG_MAX {
            bytes.extend_from_slice(format!("\n(truncated at {LOG_MAX} bytes)\n").as_bytes());
            break;
        }
    }
    Ok(bytes)
}

fn pack(path: &Path, folder: &str, pieces: &[Piece]) -> Result<(), Failure> {
    let failed =
        |error| Failure::caused_by(Kind::Failed, format!("writing {}", path.display()), &error);
    write_archive(path, folder, pieces).map_err(failed)
}

/// Writes a compressed tar file that only its owner can read, with the pieces below `folder`.
fn write_archive(path: &Path, folder: &str, pieces: &[Piece]) -> std::io::Result<()> {
    let file = private_files::create(path)?;
    let mut tar = tar::Builder::new(flate2::write::GzEncoder::new(
        file,
        flate2::Compression::default(),
    ));

    for (name, bytes) in pieces {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        header.set_cksum();
        tar.append_data(&mut header, format!("{folder}/{name}"), bytes.as_slice())?;
    }
    tar.into_inner()?.finish()?.sync_all()
}
