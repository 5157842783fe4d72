//! Writes the log to standard error, to syslog, and to a file that is rotated by size and age.
//!
//! Each event is one line, without secrets.

use std::io::{self, Write};
use std::sync::Arc;

use callboard_common::text::mask::mask;
use callboard_process::journal;
use parking_lot::Mutex;
use serde_json::Value;
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use super::rotated_file::RotatedFile;
use super::syslog::Syslog;
use crate::config::LogFile;

/// Writes log lines.
#[derive(Clone, Default)]
pub(crate) struct Writer {
    file: Option<Arc<Mutex<RotatedFile>>>,
    json: bool,
    /// Whether standard error leads to the journal of systemd.
    is_journal: bool,
    syslog: Option<Arc<Syslog>>,
    /// The level of the event that is being written.
    level: Option<Level>,
}

impl Writer {
    /// Writes to standard error and to a file.
    pub(crate) fn also_to(settings: &LogFile) -> io::Result<Writer> {
        Ok(Writer {
            file: Some(Arc::new(Mutex::new(RotatedFile::open(settings, 0o666)?))),
            ..Writer::default()
        })
    }

    /// Also writes to syslog.
    pub(crate) fn with_syslog(self, syslog: Syslog) -> Writer {
        Writer {
            syslog: Some(Arc::new(syslog)),
            ..self
        }
    }

    /// Adds Consul's fields to events, which are JSON.
    pub(crate) fn json(self, json: bool) -> Writer {
        Writer { json, ..self }
    }

    /// Adapts the lines for standard error, if that leads to the journal.
    pub(crate) fn detect_journal(self) -> Writer {
        Writer {
            is_journal: journal::is_stderr(),
            ..self
        }
    }

    /// Writes a line to every destination, also if one of them fails: with a full disk, standard
    /// error must still say what is wrong. Returns the first error.
    fn write_line(&self, line: &str, stderr: &mut impl Write) -> io::Result<()> {
        let level = self.level.unwrap_or(Level::INFO);
        let to_syslog = match &self.syslog {
            Some(syslog) => syslog.write(level, line),
            None => Ok(()),
        };
        let to_file = match &self.file {
            Some(file) => file.lock().write_all(line.as_bytes()),
            None => Ok(()),
        };
        let to_stderr = if self.is_journal {
            stderr.write_all(journal::entry(level, line).as_bytes())
        } else {
            stderr.write_all(line.as_bytes())
        };
        to_syslog.and(to_file).and(to_stderr)
    }
}

impl MakeWriter<'_> for Writer {
    type Writer = Writer;

    fn make_writer(&self) -> Writer {
        self.clone()
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Writer {
        Writer {
            level: Some(*event.level()),
            ..self.clone()
        }
    }
}

impl Write for Writer {
    /// Writes one event, which arrives as a whole.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let event = String::from_utf8_lossy(bytes);
        let line = if self.json {
            line(&with_consul_fields(&event))
        } else {
            line(&event)
        };
        self.write_line(&line, &mut io::stderr())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// A JSON event that also has the fields that every line of Consul's JSON log has.
fn with_consul_fields(event: &str) -> String {
    let Ok(Value::Object(mut event)) = serde_json::from_str(event) else {
        return event.to_owned();
    };
    let level = event
        .get("level")
        .and_then(Value::as_str)
        .unwrap_or_default()
        .to_ascii_lowercase();
    let same = |from: Option<&Value>| from.cloned().unwrap_or_default();
    let message = same(event.get("fields").and_then(|fields| fields.get("message")));
    let module = same(event.get("target"));
    let timestamp = same(event.get("timestamp"));
    let added = [
        ("@level", level.into()),
        ("@message", message),
        ("@module", module),
        ("@timestamp", timestamp),
    ];
    event.extend(added.map(|(name, value)| (name.to_owned(), value)));
    Value::Object(event).to_string()
}

/// An event as one line. A line break inside would begin a line that looks like another event.
fn line(event: &str) -> String {
    let text = event.strip_suffix('\n').unwrap_or(event);
    let mut line = mask(text).replace('\n', "\\n").replace('\r', "\\r");
    line.push('\n');
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_line_without_secrets() {
        assert_eq!(
            line("joining failed address=provider=x token=abc\n"),
            "joining failed address=provider=x token=<hidden>\n"
        );
        assert_eq!(
            line("note=a\r\n2026 INFO forged"),
            "note=a\\r\\n2026 INFO forged\n"
        );
    }

    #[test]
    fn standard_error_gets_a_line_that_the_file_does_not_take() {
        let directory = tempfile::tempdir().unwrap();
        let logs = directory.path().join("logs");
        let settings = LogFile {
            path: logs.join("a.log"),
            bytes_max: None,
            age_max: std::time::Duration::MAX,
            kept: None,
        };
        let writer = Writer::also_to(&settings).unwrap();

        // With a file in place of its directory, the log cannot be opened again.
        std::fs::remove_dir_all(&logs).unwrap();
        std::fs::write(&logs, "").unwrap();

        let mut stderr = Vec::new();
        writer.write_line("event\n", &mut stderr).unwrap_err();
        assert_eq!(stderr, b"event\n");
    }

    #[test]
    fn json_events_have_the_fields_of_consul_beside_their_own() {
        let event = r#"{"timestamp":"t","level":"WARN","fields":{"message":"m","port":7},"target":"callboard"}"#;
        let line: Value = serde_json::from_str(&with_consul_fields(event)).unwrap();
        let expect = serde_json::json!({
            "timestamp": "t",
            "level": "WARN",
            "fields": {"message": "m", "port": 7},
            "target": "callboard",
            "@timestamp": "t",
            "@level": "warn",
            "@message": "m",
            "@module": "callboard",
        });
        assert_eq!(line, expect);
    }
}
