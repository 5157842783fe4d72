//! The access log: a line for each request and raw connection, written by a thread of its own.
//!
//! Requests never wait for it. When the writer cannot keep up, lines are dropped and counted.
//! Workers fill in a [`Record`] per call, and send it at the end.

use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, SystemTime};

use http::uri::PathAndQuery;
use serde_json::json;

use super::collector::Collector;
use super::record::{Ending, Record};
use super::spans::Spans;
use crate::config::{LogConfig, LogFormat, LoggedRequests};
use crate::error::Error;
use crate::outcome::CallOutcome;

/// The maximum number of queued lines.
const WAITING_MAX: usize = 4_096;

/// Accepts the records of all workers.
pub(crate) struct AccessLog {
    requests: LoggedRequests,
    sample: Option<u8>,
    sender: Option<SyncSender<Line>>,
    shared: Arc<Shared>,
    /// Where sampled requests are sent as spans.
    pub(crate) spans: Option<Spans>,
}

#[derive(Default)]
struct Shared {
    dropped: AtomicU64,
    reopen: AtomicBool,
}

/// A record with the time at which it was made.
struct Line {
    time: SystemTime,
    took: Duration,
    record: Record,
    service: String,
    instance: Option<(String, String)>,
    outcome: CallOutcome,
    /// 0 for a raw connection.
    status: u16,
    grpc_status: Option<u16>,
    failure: Option<(&'static str, String)>,
    bytes: u64,
    bytes_out: Option<u64>,
    complete: bool,
}

impl AccessLog {
    /// Opens the file and starts the writer, which ends with the last reference to the log.
    /// `service` is the sender of spans.
    pub(crate) fn start(config: &LogConfig, service: &str) -> Result<AccessLog, Error> {
        let shared = Arc::<Shared>::default();
        let collector = config.otlp.clone().map(Collector::new).transpose();
        let collector =
            collector.map_err(|error| Error::usage(format!("access_log.otlp: {error}")))?;
        let spans = collector.map(|collector| Spans::start(collector, service));
        let mut log = AccessLog {
            requests: config.requests,
            sample: config.sample,
            sender: None,
            shared,
            spans,
        };
        if config.requests == LoggedRequests::None {
            return Ok(log);
        }
        let output = Output::open(config.file.as_deref()).map_err(|source| Error::OpenLog {
            path: config.file.clone().unwrap_or_default(),
            source,
        })?;
        let (sender, lines) = sync_channel(WAITING_MAX);
        let shared = Arc::clone(&log.shared);
        let format = config.format;
        let file = config.file.clone();
        thread::Builder::new()
            .name("access-log".to_owned())
            .spawn(move || write_lines(&lines, output, format, file, &shared))
            .map_err(|source| Error::OpenLog {
                path: config.file.clone().unwrap_or_default(),
                source,
            })?;
        log.sender = Some(sender);
        Ok(log)
    }

    /// Returns whether requests have to be recorded.
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.sender.is_some() || self.spans.is_some()
    }

    /// Lines and spans that were dropped because their receiver could not keep up.
    pub(crate) fn dropped(&self) -> u64 {
        self.shared.dropped.load(Relaxed) + self.spans.as_ref().map_or(0, Spans::dropped)
    }

    /// Opens the file again, for example after it was renamed.
    pub(crate) fn reopen(&self) {
        self.shared.reopen.store(true, Relaxed);
    }

    /// Logs a request, if the settings select it. Never waits.
    #[inline]
    pub(crate) fn end(&self, record: Record, ending: &Ending<'_>) {
        if let (Some(spans), Some(span)) = (&self.spans, &record.span) {
            spans.end(span, &record, ending);
        }
        let wanted = ending.is_error()
            || self.requests == LoggedRequests::All
                && self.sample.is_none_or(|share| fastrand::u8(..100) < share);
        if wanted {
            self.send(record, ending);
        }
    }

    #[cold]
    fn send(&self, record: Record, ending: &Ending<'_>) {
        let Some(sender) = &self.sender else { return };
        let line = Line {
            time: SystemTime::now(),
            took: record.begun.elapsed(),
            record,
            service: ending.service.to_owned(),
            instance: ending
                .instance
                .map(|(id, address)| (id.to_owned(), address.to_owned())),
            outcome: ending.outcome,
            status: ending.status.map_or(0, |status| status.as_u16()),
            grpc_status: ending.grpc_status,
            failure: ending
                .failure
                .map(|(kind, text)| (kind, text.trim_end().to_owned())),
            bytes: ending.bytes,
            bytes_out: ending.bytes_out,
            complete: ending.complete,
        };
        if sender.try_send(line).is_err() {
            self.shared.dropped.fetch_add(1, Relaxed);
        }
    }
}

/// Where lines go.
enum Output {
    File(BufWriter<File>),
    Stderr(BufWriter<io::Stderr>),
}

impl Output {
    fn open(path: Option<&Path>) -> io::Result<Output> {
        Ok(match path {
            None => Output::Stderr(BufWriter::new(io::stderr())),
            Some(path) => Output::File(BufWriter::new(
                OpenOptions::new().append(true).create(true).open(path)?,
            )),
        })
    }

    fn writer(&mut self) -> &mut dyn Write {
        match self {
            Output::File(file) => file,
            Output::Stderr(stderr) => stderr,
        }
    }
}

fn write_lines(
    lines: &Receiver<Line>,
    mut output: Output,
    format: LogFormat,
    file: Option<PathBuf>,
    shared: &Shared,
) {
    let mut failing = false;
    while let Ok(first) = lines.recv() {
        if shared.reopen.swap(false, Relaxed) {
            match Output::open(file.as_deref()) {
                Ok(opened) => output = opened,
                Err(error) => {
                    tracing::error!(
                        %error,
                        "could not open the access log again; using the earlier file"
                    )
                }
            }
        }
        // All waiting lines share one flush.
        let written = std::iter::once(first)
            .chain(lines.try_iter())
            .try_for_each(|line| {
                let text = match format {
                    LogFormat::Text => line.text(),
                    LogFormat::Json => line.json(),
                };
                output.writer().write_all(text.as_bytes())
            });
        let written = written.and_then(|()| output.writer().flush());
        if let Err(error) = &written {
            shared.dropped.fetch_add(1, Relaxed);
            if !failing {
                tracing::error!(%error, "could not write to the access log");
            }
        }
        failing = written.is_err();
    }
}

impl Line {
    fn target(&self) -> &str {
        self.record.target().map_or("-", PathAndQuery::as_str)
    }

    fn trace_id(&self) -> Option<&str> {
        str::from_utf8(self.record.trace.as_ref()?.as_bytes())
            .ok()
            .filter(|text| text.is_ascii())?
            .split('-')
            .nth(1)
    }

    fn text(&self) -> String {
        let time = humantime::format_rfc3339_millis(self.time);
        let method = self.record.method();
        let target = self.target();
        let status = self.status;
        let mut text = format!(
            "{time} {method} {target:?} {status} took={:.1?} bytes={}",
            self.took, self.bytes
        );
        text.push_str(&format!(
            " client={} service={}",
            self.record.client, self.service
        ));
        if let Some(caller) = &self.record.caller {
            text.push_str(&format!(" caller={caller}"));
        }
        if let Some((id, address)) = &self.instance {
            text.push_str(&format!(" instance={id} address={address}"));
        }
        if let Some(trace) = self.trace_id() {
            text.push_str(&format!(" trace={trace}"));
        }
        if !self.complete {
            text.push_str(" cut_off=true");
        }
        if let Some((kind, why)) = &self.failure {
            text.push_str(&format!(" error={kind} reason={why:?}"));
        }
        if let Some(bytes) = self.bytes_out {
            text.push_str(&format!(" bytes_out={bytes}"));
        }
        if let Some(status) = self.grpc_status {
            text.push_str(&format!(" grpc_status={status}"));
        }
        text.push_str(&format!(" outcome={}\n", self.outcome.name()));
        text
    }

    fn json(&self) -> String {
        let mut line = json!({
            "time": humantime::format_rfc3339_millis(self.time).to_string(),
            "client": self.record.client,
            "service": self.service,
            "method": self.record.method(),
            "target": self.target(),
            "status": self.status,
            "outcome": self.outcome.name(),
            "took_ms": self.took.as_secs_f64() * 1e3,
            "bytes": self.bytes,
            "cut_off": !self.complete,
        });
        if let Some(caller) = &self.record.caller {
            line["caller"] = json!(caller);
        }
        if let Some((id, address)) = &self.instance {
            line["instance"] = json!(id);
            line["address"] = json!(address);
        }
        if let Some(trace) = self.trace_id() {
            line["trace"] = json!(trace);
        }
        if let Some((kind, why)) = &self.failure {
            line["error"] = json!(kind);
            line["reason"] = json!(why);
        }
        if let Some(bytes) = self.bytes_out {
            line["bytes_out"] = json!(bytes);
        }
        if let Some(status) = self.grpc_status {
            line["grpc_status"] = json!(status);
        }
        format!("{line}\n")
    }
}
