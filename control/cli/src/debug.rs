//! `debug`: collects diagnostic data of an agent in an archive, without secrets.
//!
//! Requests that fail are noted in the archive. Secrets are masked before anything is written.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use callboard_cluster::private_files;
use callboard_node::text::mask::{mask, mask_json};
use callboard_proto::duration::GoDuration;
use clap::{Args, ValueEnum};
use http::Method;
use serde_json::{Map, Value, json};
use tokio::time::Instant;

use crate::client::{Api, ClientFlags, PATIENCE, Target};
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

/// Runs `debug`.
pub(crate) async fn run(debug: Debug) -> CommandResult {
    let duration = time("-duration", &debug.duration)?;
    let interval = time("-interval", &debug.interval)?;
    let rounds = (duration.as_nanos() / interval.as_nanos()).max(1);
    let rounds = u32::try_from(rounds)
        .ok()
        .filter(|rounds| *rounds <= ROUNDS_MAX);
    let Some(rounds) = rounds else {
        return Err(Failure::usage(format!(
            "-duration is more than {ROUNDS_MAX} times -interval"
        )));
    };
    let api = debug.client.api()?;
    let wants = |capture: Capture| debug.capture.is_empty() || debug.capture.contains(&capture);
    let began = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map(|time| time.as_secs())
        .unwrap_or_default();
    let folder = format!("consul-debug-{began}");
    let path = debug
        .output
        .clone()
        .unwrap_or_else(|| PathBuf::from(&folder));
    let path = PathBuf::from(format!("{}.tar.gz", path.display()));
    let mut pieces: Vec<Piece> = Vec::new();
    let mut missing = Map::new();
    let single = [
        (Capture::Agent, "agent.json", "/v1/agent/self"),
        (Capture::Host, "host.json", "/v1/agent/host"),
        (Capture::Members, "members.json", "/v1/agent/members"),
    ];
    for (capture, name, target) in single {
        if wants(capture) {
            capture_response(&api, name, target, &mut pieces, &mut missing).await?;
        }
    }
    print_note(format!("capturing for {duration:?}"));
    let logs = async {
        if wants(Capture::Logs) {
            log(&api, duration).await
        } else {
            Ok(Vec::new())
        }
    };
    let numbers = async {
        let mut progress = Progress::new("capturing", Some(u64::from(rounds)), Unit::Items);
        let mut pieces = Vec::new();
        let mut missing = Map::new();
        let start = Instant::now();
        for round in 0..rounds {
            if wants(Capture::Metrics) {
                let name = format!("metrics/{round:04}.json");
                capture_response(&api, &name, "/v1/agent/metrics", &mut pieces, &mut missing)
                    .await?;
            }
            tokio::time::sleep_until(start + interval * (round + 1)).await;
            progress.add(1);
        }
        progress.end();
        Ok::<_, Failure>((pieces, missing))
    };
    let (log, numbers) = tokio::join!(logs, numbers);
    let (more, also_missing) = numbers?;
    pieces.extend(more);
    missing.extend(also_missing);
    match log {
        Ok(bytes) if bytes.is_empty() => {}
        Ok(bytes) => pieces.push((
            "consul.log".to_owned(),
            mask(&String::from_utf8_lossy(&bytes)).as_bytes().to_vec(),
        )),
        Err(failure) => {
            missing.insert("consul.log".to_owned(), json!(failure.text));
            print_error(&failure);
        }
    }
    let index = json!({
        "Began": began,
        "Duration": debug.duration,
        "Interval": debug.interval,
        "Lacks": missing,
    });
    pieces.push(("index.json".to_owned(), index.to_string().into_bytes()));
    pack(&path, &folder, &pieces)?;
    print_line(format!("Saved debug archive: {}", path.display()))?;
    Ok(0)
}

/// Captures one response, or notes the error.
async fn capture_response(
    api: &Api,
    name: &str,
    target: &str,
    pieces: &mut Vec<Piece>,
    missing: &mut Map<String, Value>,
) -> Result<(), Failure> {
    match api
        .json::<Value>(&format!("Error capturing {name}"), Target::new(target))
        .await
    {
        Ok(mut value) => {
            mask_json(&mut value);
            pieces.push((name.to_owned(), value.to_string().into_bytes()));
            Ok(())
        }
        // Without an agent there is nothing to collect.
        Err(failure) if failure.kind == Kind::Unreachable => Err(failure),
        Err(failure) => {
            missing.insert(name.to_owned(), json!(failure.text));
            print_error(&failure);
            Ok(())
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
        .request_streamed(Method::GET, &target, Bytes::new(), PATIENCE)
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
    let write = || -> std::io::Result<()> {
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
    };
    write().map_err(failed)
}
