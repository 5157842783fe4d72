//! Streams the log to clients of `/v1/agent/monitor`.
//!
//! A tracing layer sends each line to every subscriber through a bounded queue. A subscriber that
//! is too slow loses lines and learns how many. Without subscribers the layer disables itself at
//! every call site and costs nothing.

use std::fmt;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use callboard_common::text::mask::mask;
use callboard_common::text::printable;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use tokio::sync::broadcast;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::layer::{Context, Filter};

/// Lines that may wait for the slowest subscriber.
const LINES_MAX: usize = 1024;
/// The longest line, in bytes.
const LINE_MAX: usize = 16 * 1024;
/// The maximum number of subscribers at a time.
pub const SUBSCRIBERS_MAX: usize = 32;

/// One line of the log.
#[derive(Debug, Clone)]
pub struct Line {
    level: Level,
    target: &'static str,
    time: String,
    message: String,
    fields: Vec<(&'static str, String)>,
}

impl Line {
    /// The line as text.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = format!(
            "{} [{}] {}: {}",
            self.time, self.level, self.target, self.message
        );
        for (separator, (name, value)) in std::iter::once(": ")
            .chain(std::iter::repeat(" "))
            .zip(&self.fields)
        {
            // Writing to a String cannot fail.
            let _ = write!(text, "{separator}{name}={value}");
        }
        cut(text)
    }

    /// The line as JSON, with Consul's field names.
    #[must_use]
    pub fn json(&self) -> String {
        let mut line = Map::new();
        line.insert(
            "@level".to_owned(),
            json!(self.level.as_str().to_ascii_lowercase()),
        );
        line.insert("@message".to_owned(), json!(self.message));
        line.insert("@module".to_owned(), json!(self.target));
        line.insert("@timestamp".to_owned(), json!(self.time));
        line.extend(
            self.fields
                .iter()
                .map(|(name, value)| ((*name).to_owned(), json!(value))),
        );
        Value::Object(line).to_string()
    }
}

/// Truncates a long line at a character boundary, and escapes control characters.
fn cut(mut text: String) -> String {
    if text.len() > LINE_MAX {
        let mut end = LINE_MAX;
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        text.truncate(end);
    }
    // Subscribers read line by line, on a terminal.
    printable::one_line(&text).into_owned()
}

/// The handle; clones share one set of subscribers.
#[derive(Debug, Clone)]
pub struct LogStream {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    lines: broadcast::Sender<Arc<Line>>,
    /// The number of subscribers at each level, from error to trace.
    listeners: Mutex<[usize; 5]>,
    /// The most verbose level that has a subscriber; 0 without subscribers.
    level: AtomicUsize,
}

impl Default for LogStream {
    fn default() -> LogStream {
        let (lines, _) = broadcast::channel(LINES_MAX);
        LogStream {
            shared: Arc::new(Shared {
                lines,
                listeners: Mutex::default(),
                level: AtomicUsize::new(0),
            }),
        }
    }
}

/// An item that a subscriber receives.
#[derive(Debug)]
pub enum Received {
    /// A line.
    Line(Arc<Line>),
    /// This many lines were dropped because the subscriber was too slow.
    Lost(u64),
}

/// A subscription to the log; dropping it ends it.
#[derive(Debug)]
pub struct LogSubscription {
    monitor: LogStream,
    level: Level,
    lines: broadcast::Receiver<Arc<Line>>,
}

impl LogSubscription {
    /// Waits for the next line at the subscribed level.
    pub async fn next(&mut self) -> Option<Received> {
        loop {
            match self.lines.recv().await {
                Ok(line) if line.level <= self.level => return Some(Received::Line(line)),
                Ok(_) => {}
                Err(broadcast::error::RecvError::Lagged(lost)) => {
                    return Some(Received::Lost(lost));
                }
                Err(broadcast::error::RecvError::Closed) => return None,
            }
        }
    }
}

impl Drop for LogSubscription {
    fn drop(&mut self) {
        self.monitor.count(self.level, |count| *count -= 1);
    }
}

/// Whether an operator can use a line: libraries log each of their steps at the levels below info,
/// and the Raft engine also at info. `CALLBOARD_LOG` selects them by target for the log of the
/// process.
fn is_for_operators(metadata: &Metadata<'_>) -> bool {
    let least = match metadata.target() {
        target if target.starts_with("callboard") => Level::TRACE,
        target if target.starts_with("openraft") => Level::ERROR,
        _ => Level::INFO,
    };
    *metadata.level() <= least
}

/// The index of a level, starting at 0 for error.
fn level_index(level: Level) -> usize {
    match level {
        Level::ERROR => 0,
        Level::WARN => 1,
        Level::INFO => 2,
        Level::DEBUG => 3,
        _ => 4,
    }
}

impl LogStream {
    /// Subscribes to lines of a level and above; `None` if there are too many subscribers.
    #[must_use]
    pub fn subscribe(&self, level: Level) -> Option<LogSubscription> {
        if self.shared.lines.receiver_count() >= SUBSCRIBERS_MAX {
            return None;
        }
        let lines = self.shared.lines.subscribe();
        self.count(level, |count| *count += 1);
        Some(LogSubscription {
            monitor: self.clone(),
            level,
            lines,
        })
    }

    fn count(&self, level: Level, change: impl FnOnce(&mut usize)) {
        {
            let mut listeners = self.shared.listeners.lock();
            change(&mut listeners[level_index(level)]);
            let most = listeners
                .iter()
                .rposition(|count| *count > 0)
                .map_or(0, |index| index + 1);
            self.shared.level.store(most, Ordering::Release);
        }
        // Call sites cache whether they are enabled.
        tracing::callsite::rebuild_interest_cache();
    }

    fn wants(&self, metadata: &Metadata<'_>) -> bool {
        let subscribed = level_index(*metadata.level()) < self.shared.level.load(Ordering::Acquire);
        metadata.is_event() && subscribed && is_for_operators(metadata)
    }

    /// The layer that feeds the subscribers.
    #[must_use]
    pub fn layer<S>(&self) -> impl Layer<S> + use<S>
    where
        S: Subscriber + for<'span> tracing_subscriber::registry::LookupSpan<'span>,
    {
        LineLayer(self.clone()).with_filter(SubscribedLevels(self.clone()))
    }
}

/// Enables only levels that have a subscriber.
struct SubscribedLevels(LogStream);

impl<S> Filter<S> for SubscribedLevels {
    fn enabled(&self, metadata: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        self.0.wants(metadata)
    }

    fn callsite_enabled(&self, metadata: &'static Metadata<'static>) -> Interest {
        if self.0.wants(metadata) {
            Interest::always()
        } else {
            Interest::never()
        }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(match self.0.shared.level.load(Ordering::Acquire) {
            0 => LevelFilter::OFF,
            1 => LevelFilter::ERROR,
            2 => LevelFilter::WARN,
            3 => LevelFilter::INFO,
            4 => LevelFilter::DEBUG,
            _ => LevelFilter::TRACE,
        })
    }
}

/// Turns tracing events into lines.
struct LineLayer(LogStream);

impl<S: Subscriber> Layer<S> for LineLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut time = String::new();
        if SystemTime.format_time(&mut Writer::new(&mut time)).is_err() {
            time.push('?');
        }
        let mut found = EventFields::default();
        event.record(&mut found);
        let metadata = event.metadata();
        let line = Line {
            level: *metadata.level(),
            target: metadata.target(),
            time,
            message: found.message,
            fields: found.fields,
        };
        // An error means that the last subscriber is gone.
        let _ = self.0.shared.lines.send(Arc::new(line));
    }
}

#[derive(Default)]
struct EventFields {
    message: String,
    fields: Vec<(&'static str, String)>,
}

impl Visit for EventFields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.take(field, value.to_owned());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.take(field, format!("{value:?}"));
    }

    fn record_error(&mut self, field: &Field, value: &(dyn std::error::Error + 'static)) {
        self.take(field, value.to_string());
    }
}

impl EventFields {
    fn take(&mut self, field: &Field, value: String) {
        let value = cut(mask(&value).into_owned());
        match field.name() {
            "message" => self.message = value,
            name => self.fields.push((name, value)),
        }
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[tokio::test]
    async fn a_subscriber_gets_its_level_and_learns_how_many_lines_it_lost() {
        let monitor = LogStream::default();
        let subscriber = tracing_subscriber::registry().with(monitor.layer());
        let _default = tracing::subscriber::set_default(subscriber);
        tracing::warn!("before the first subscription");
        let mut listener = monitor.subscribe(Level::INFO).unwrap();
        tracing::debug!("too quiet");
        tracing::info!(port = 7, name = "x", "heard\nwhole");
        let Some(Received::Line(line)) = listener.next().await else {
            panic!("no line")
        };
        assert!(
            line.text().ends_with(": heard\\nwhole: port=7 name=x"),
            "{}",
            line.text()
        );
        let json: Value = serde_json::from_str(&line.json()).unwrap();
        assert_eq!(
            (&json["@level"], &json["port"]),
            (&json!("info"), &json!("7"))
        );
        for _ in 0..LINES_MAX + 3 {
            tracing::error!("many");
        }
        assert!(matches!(listener.next().await, Some(Received::Lost(3))));
        assert!(matches!(listener.next().await, Some(Received::Line(_))));
    }

    #[tokio::test]
    async fn debug_output_of_libraries_is_left_out() {
        let monitor = LogStream::default();
        let subscriber = tracing_subscriber::registry().with(monitor.layer());
        let _default = tracing::subscriber::set_default(subscriber);
        let mut listener = monitor.subscribe(Level::TRACE).unwrap();
        tracing::debug!(target: "hyper::proto", "a step");
        tracing::info!(target: "openraft::core", "a step");
        tracing::debug!("own");
        let Some(Received::Line(line)) = listener.next().await else {
            panic!("no line")
        };
        assert!(line.text().ends_with(": own"), "{}", line.text());
    }

    #[test]
    fn subscribers_are_bounded_and_leave_nothing_behind() {
        let monitor = LogStream::default();
        let many: Vec<LogSubscription> = (0..SUBSCRIBERS_MAX)
            .map(|_| monitor.subscribe(Level::TRACE).unwrap())
            .collect();
        assert!(monitor.subscribe(Level::TRACE).is_none());
        drop(many);
        assert_eq!(monitor.shared.level.load(Ordering::Acquire), 0);
        assert!(monitor.subscribe(Level::ERROR).is_some());
    }
}
