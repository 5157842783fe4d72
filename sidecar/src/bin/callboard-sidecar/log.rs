//! The log on standard error: which events it has, and the form of a line.

use std::io::{self, IsTerminal as _, Write};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use anyhow::Context as _;
use callboard_process::journal;
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::writer::MakeWriterExt as _;

use crate::log_queue::LogQueue;

/// The parts that follow the registry. When everything stops together, each would warn that it keeps
/// its last state, which is all that a drain needs.
const FOLLOWERS: [&str; 6] = [
    "callboard::call::rules_watch",
    "callboard::client::traffic",
    "callboard::mesh::intentions",
    "callboard::mesh::renewal",
    "callboard::rate_limit::follow",
    "callboard::watch",
];

/// The log of the process.
#[derive(Clone)]
pub(crate) struct Log {
    queue: LogQueue,
    is_journal: bool,
    name: Arc<OnceLock<String>>,
    is_draining: Arc<AtomicBool>,
}

impl Log {
    /// Logs with the levels of the variable `CALLBOARD_LOG`, or else from `default` on.
    pub(crate) fn start(default: Level) -> anyhow::Result<Log> {
        let chosen = std::env::var_os("CALLBOARD_LOG").filter(|text| !text.is_empty());
        let is_default = chosen.is_none();
        let text = chosen.unwrap_or_else(|| default.as_str().into());
        let filter = EnvFilter::builder().parse(text.to_string_lossy()).map_err(|error| {
            anyhow::anyhow!(
                "CALLBOARD_LOG={text:?} is invalid: {error}; accepted: levels by target, such as \
                 info,hyper=debug"
            )
        })?;

        let log = Log {
            queue: LogQueue::start(io::stderr()).context("starting the log")?,
            is_journal: journal::is_stderr(),
            name: Arc::default(),
            is_draining: Arc::default(),
        };
        let is_draining = Arc::clone(&log.is_draining);
        let writer = log.clone().with_filter(move |event| {
            !(is_default && is_draining.load(Relaxed) && is_warning_of_follower(event))
        });

        let allows_colour = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        tracing_subscriber::fmt()
            // The sidecar exports its own spans.
            .with_env_filter(filter.add_directive("callboard::call::span=off".parse()?))
            .with_writer(writer)
            .with_ansi(allows_colour && io::stderr().is_terminal())
            .init();
        Ok(log)
    }

    /// Ends every further line with the name of the application, for sidecars that share a terminal.
    pub(crate) fn set_name(&self, name: &str) {
        self.name.get_or_init(|| name.to_owned());
    }

    pub(crate) fn begin_drain(&self) {
        self.is_draining.store(true, Relaxed);
    }

    /// Writes the error with which the process ends.
    pub(crate) fn report(&self, text: &str) {
        self.push(Level::ERROR, text.to_owned());
    }

    pub(crate) fn flush(&self) {
        self.queue.flush();
    }

    fn push(&self, level: Level, mut text: String) {
        if self.is_journal {
            let lines = text.split_inclusive('\n');
            text = lines.map(|line| journal::entry(level, line)).collect();
        }
        self.queue.push(text);
    }
}

fn is_warning_of_follower(event: &Metadata<'_>) -> bool {
    *event.level() == Level::WARN && FOLLOWERS.iter().any(|it| event.target().starts_with(it))
}

/// Writes one event, which arrives as a whole.
pub(crate) struct EventWriter<'a> {
    log: &'a Log,
    level: Level,
}

impl<'a> MakeWriter<'a> for Log {
    type Writer = EventWriter<'a>;

    fn make_writer(&'a self) -> EventWriter<'a> {
        EventWriter {
            log: self,
            level: Level::INFO,
        }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> EventWriter<'a> {
        EventWriter {
            log: self,
            level: *event.level(),
        }
    }
}

impl Write for EventWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let event = String::from_utf8_lossy(bytes);
        let line = match self.log.name.get() {
            Some(name) => format!("{} sidecar={name:?}\n", event.trim_end()),
            None => event.into_owned(),
        };
        self.log.push(self.level, line);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
