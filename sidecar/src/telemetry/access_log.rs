//! The access log: a line for each request and raw connection, written by a thread of its own.
//!
//! Requests never wait for it. When the writer cannot keep up, lines are dropped and counted.
//! Workers fill in a [`Record`] per call, and send it at the end. Clients of the admin port can
//! follow the lines of all calls, whatever the settings select for the log.

use std::fmt::Write as _;
use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, SystemTime};

use callboard_proto::rfc3339;
use http::HeaderValue;
use serde_json::json;
use tokio::sync::broadcast::{self, error::RecvError};

use super::collector::Collector;
use super::record::{Ending, Record};
use super::spans::Spans;
use crate::config::{LogConfig, LogFormat, LoggedRequests};
use crate::error::Error;
use crate::outcome::CallOutcome;

/// The maximum number of queued lines.
const WAITING_MAX: usize = 4_096;
/// The maximum number of followers.
pub(crate) const FOLLOWERS_MAX: usize = 8;
/// How many lines a follower may be behind before it misses some.
const FOLLOWER_LAG_MAX: usize = 1_024;

/// Accepts the records of all workers.
pub(crate) struct AccessLog {
    requests: LoggedRequests,
    sample: Option<u8>,
    sender: Option<SyncSender<Line>>,
    shared: Arc<Shared>,
    followed: broadcast::Sender<Arc<Line>>,
    /// Where sampled requests are sent as spans.
    pub(crate) spans: Option<Spans>,
}

#[derive(Default)]
struct Shared {
    dropped: AtomicU64,
    reopen: AtomicBool,
    /// The channel knows it too, but only behind its lock.
    followers: AtomicUsize,
}

/// Receives the line of every call, without its query.
pub(crate) struct Follower {
    lines: broadcast::Receiver<Arc<Line>>,
    shared: Arc<Shared>,
}

impl Follower {
    /// Waits for the next line. The error says how many were missed, or that the log has ended.
    pub(crate) async fn next(&mut self) -> Result<Arc<Line>, RecvError> {
        self.lines.recv().await
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.shared.followers.fetch_sub(1, Relaxed);
    }
}

/// A record with the time at which it was made.
pub(crate) struct Line {
    pub(crate) is_error: bool,
    shows_query: bool,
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
    bytes_to_client: u64,
    bytes_from_client: Option<u64>,
    complete: bool,
}

impl AccessLog {
    /// Opens the file and starts the writer, which ends with the last reference to the log.
    /// `service` is the sender of spans.
    pub(crate) fn start(config: &LogConfig, service: &str) -> Result<AccessLog, Error> {
        let shared = Arc::<Shared>::default();
        let mut spans = None;
        if let Some(uri) = &config.otlp {
            let collector = Collector::new(uri.clone())
                .map_err(|error| Error::usage(format!("access_log.otlp: {error}")))?;
            spans = Some(Spans::start(collector, service));
        }

        // Spans are sent even if no lines are written.
        let mut log = AccessLog {
            requests: config.requests,
            sample: config.sample,
            sender: None,
            shared,
            followed: broadcast::Sender::new(FOLLOWER_LAG_MAX),
            spans,
        };
        if config.requests == LoggedRequests::None {
            return Ok(log);
        }

        let writer = start_writer(config, Arc::clone(&log.shared));
        log.sender = Some(writer.map_err(|source| Error::OpenLog {
            path: config.file.clone().unwrap_or_default(),
            source,
        })?);
        Ok(log)
    }

    /// Returns whether requests have to be recorded.
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.sender.is_some() || self.spans.is_some() || self.is_followed()
    }

    #[inline]
    fn is_followed(&self) -> bool {
        self.shared.followers.load(Relaxed) > 0
    }

    /// Begins to follow the calls; none if there are [`FOLLOWERS_MAX`] followers.
    pub(crate) fn follow(&self) -> Option<Follower> {
        let one_more = |count| (count < FOLLOWERS_MAX).then_some(count + 1);
        self.shared
            .followers
            .try_update(Relaxed, Relaxed, one_more)
            .ok()?;
        Some(Follower {
            lines: self.followed.subscribe(),
            shared: Arc::clone(&self.shared),
        })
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

        if self.is_followed() {
            self.send_to_followers(record.clone(), ending);
        }

        // Errors are never sampled out.
        if ending.is_error() || self.samples_success() {
            self.send(record, ending);
        }
    }

    /// Decides whether one successful call is logged.
    #[inline]
    fn samples_success(&self) -> bool {
        self.requests == LoggedRequests::All
            && self
                .sample
                .is_none_or(|percent| fastrand::u8(..100) < percent)
    }

    /// Overwrites the oldest line of a follower that is too far behind.
    #[cold]
    fn send_to_followers(&self, record: Record, ending: &Ending<'_>) {
        let line = Line::new(record, ending);
        // Fails only if the last follower has just left.
        let _ = self.followed.send(Arc::new(line));
    }

    /// Queues a line for the writer, or counts it as dropped.
    #[cold]
    fn send(&self, record: Record, ending: &Ending<'_>) {
        let Some(sender) = &self.sender else { return };
        // A query may have secrets, and the default log often goes to the journal.
        let line = Line {
            shows_query: self.requests == LoggedRequests::All,
            ..Line::new(record, ending)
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

/// Opens the output, and starts the thread that writes to it. Returns the queue of that thread.
fn start_writer(config: &LogConfig, shared: Arc<Shared>) -> io::Result<SyncSender<Line>> {
    let output = Output::open(config.file.as_deref())?;
    let (sender, lines) = sync_channel(WAITING_MAX);
    let format = config.format;
    let file = config.file.clone();
    thread::Builder::new()
        .name("access-log".to_owned())
        .spawn(move || write_lines(&lines, output, format, file, &shared))?;
    Ok(sender)
}

/// Writes the queued lines until the log is dropped.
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
                    );
                }
            }
        }

        // All waiting lines share one flush.
        let batch = std::iter::once(first).chain(lines.try_iter());
        let written = write_batch(output.writer(), batch, format);

        // Only the first of several failures in a row is logged.
        if let Err(error) = &written {
            shared.dropped.fetch_add(1, Relaxed);
            if !failing {
                tracing::error!(%error, "could not write to the access log");
            }
        }
        failing = written.is_err();
    }
}

fn write_batch(
    writer: &mut dyn Write,
    lines: impl Iterator<Item = Line>,
    format: LogFormat,
) -> io::Result<()> {
    for line in lines {
        writer.write_all(line.formatted(format).as_bytes())?;
    }
    writer.flush()
}

impl Line {
    fn new(record: Record, ending: &Ending<'_>) -> Line {
        Line {
            is_error: ending.is_error(),
            shows_query: false,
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
            bytes_to_client: ending.bytes_to_client,
            bytes_from_client: ending.bytes_from_client,
            complete: ending.complete,
        }
    }

    /// Returns the line with its line break.
    pub(crate) fn formatted(&self, format: LogFormat) -> String {
        match format {
            LogFormat::Text => self.text(),
            LogFormat::Json => self.json(),
        }
    }

    fn target(&self) -> &str {
        match self.record.target() {
            Some(target) if self.shows_query => target.as_str(),
            Some(target) => target.path(),
            None => "-",
        }
    }

    /// Returns the fields that only a request from outside has.
    fn visit(&self) -> Vec<(&'static str, String)> {
        let Some(visit) = &self.record.visit else {
            return Vec::new();
        };
        let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();

        let mut fields = Vec::new();
        fields.extend(visit.host.as_ref().map(|it| ("host", text(it))));
        fields.extend(visit.user_agent.as_ref().map(|it| ("user_agent", text(it))));
        if let Some(mut referrer) = visit.referrer.as_ref().map(text) {
            if !self.shows_query
                && let Some(query) = referrer.find('?')
            {
                referrer.truncate(query);
            }
            fields.push(("referrer", referrer));
        }
        fields
    }

    /// Returns the second field of the request's `traceparent`.
    fn trace_id(&self) -> Option<&str> {
        let parent = str::from_utf8(self.record.trace.as_ref()?.as_bytes()).ok()?;
        if !parent.is_ascii() {
            return None;
        }
        parent.split('-').nth(1)
    }

    /// Formats one line of the access log as text: time, method, target and status, and then
    /// `key=value` for each field that applies.
    ///
    /// `bytes` counts what the client has received, without a response head. `bytes_out` counts
    /// what the client has sent, and exists only for a raw TCP connection. `cut_off` marks a
    /// response or a connection that was interrupted before its end.
    fn text(&self) -> String {
        let time = rfc3339::format_millis(self.time);
        let method = self.record.method();
        let target = self.target();
        // Writing to a `String` cannot fail, so the results of `write!` are ignored.
        let mut text = format!("{time} {method} {target:?} {}", self.status);
        _ = write!(
            text,
            " took={:.1?} bytes={}",
            self.took, self.bytes_to_client
        );
        _ = write!(
            text,
            " client={} service={}",
            self.record.client, self.service
        );

        if let Some(caller) = &self.record.caller {
            _ = write!(text, " caller={caller}");
        }
        if let Some((id, address)) = &self.instance {
            _ = write!(text, " instance={id} address={address}");
        }
        if let Some(trace) = self.trace_id() {
            _ = write!(text, " trace={trace}");
        }

        if !self.complete {
            text.push_str(" cut_off=true");
        }
        if let Some((kind, reason)) = &self.failure {
            _ = write!(text, " error={kind} reason={reason:?}");
        }
        if let Some(bytes) = self.bytes_from_client {
            _ = write!(text, " bytes_out={bytes}");
        }
        if let Some(status) = self.grpc_status {
            _ = write!(text, " grpc_status={status}");
        }
        for (name, value) in self.visit() {
            _ = write!(text, " {name}={value:?}");
        }
        _ = writeln!(text, " outcome={}", self.outcome.name());
        text
    }

    /// Formats one line of the access log as a JSON object. Fields that do not apply are left out.
    ///
    /// `client` is an IP address, and `caller` is the service in the client's certificate. `bytes`
    /// counts what the client has received, and `bytes_out` what it has sent on a raw TCP
    /// connection. `cut_off` marks a response or a connection that was interrupted before its end.
    fn json(&self) -> String {
        let mut line = json!({
            "time": rfc3339::format_millis(self.time).to_string(),
            "client": self.record.client,
            "service": self.service,
            "method": self.record.method(),
            "target": self.target(),
            "status": self.status,
            "outcome": self.outcome.name(),
            "took_ms": self.took.as_secs_f64() * 1e3,
            "bytes": self.bytes_to_client,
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

        if let Some((kind, reason)) = &self.failure {
            line["error"] = json!(kind);
            line["reason"] = json!(reason);
        }
        if let Some(bytes) = self.bytes_from_client {
            line["bytes_out"] = json!(bytes);
        }
        if let Some(status) = self.grpc_status {
            line["grpc_status"] = json!(status);
        }
        for (name, value) in self.visit() {
            line[name] = json!(value);
        }
        format!("{line}\n")
    }
}
