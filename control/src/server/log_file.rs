//! Writes the log to standard error, to syslog, and to a file that is rotated by size and age.
//!
//! Each event is one line, without secrets. A rotated file has the seconds since 1970 in its name. The oldest files beyond the configured number are removed.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use callboard_node::text::mask::mask;
use parking_lot::Mutex;
use serde_json::Value;
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use super::syslog::Syslog;
use crate::config::LogFile;

/// Writes log lines.
#[derive(Clone, Default)]
pub(crate) struct Writer {
    file: Option<Arc<Mutex<Rotated>>>,
    json: bool,
    syslog: Option<Arc<Syslog>>,
    /// The level of the event that is being written.
    level: Option<Level>,
}

struct Rotated {
    settings: LogFile,
    file: File,
    length: u64,
    started: Instant,
}

impl Writer {
    /// Writes to standard error and to a file.
    pub(crate) fn also_to(settings: &LogFile) -> io::Result<Writer> {
        if let Some(folder) = settings.path.parent() {
            std::fs::create_dir_all(folder)?;
        }
        let (file, length) = open(&settings.path)?;
        let rotated = Rotated { settings: settings.clone(), file, length, started: Instant::now() };
        Ok(Writer { file: Some(Arc::new(Mutex::new(rotated))), ..Writer::default() })
    }

    /// Also writes to syslog.
    pub(crate) fn with_syslog(self, syslog: Syslog) -> Writer {
        Writer { syslog: Some(Arc::new(syslog)), ..self }
    }

    /// Adds Consul's fields to events, which are JSON.
    pub(crate) fn json(self, json: bool) -> Writer {
        Writer { json, ..self }
    }
}

fn open(path: &Path) -> io::Result<(File, u64)> {
    let file = File::options().append(true).create(true).open(path)?;
    let length = file.metadata()?.len();
    Ok((file, length))
}

impl MakeWriter<'_> for Writer {
    type Writer = Writer;

    fn make_writer(&self) -> Writer {
        self.clone()
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Writer {
        Writer { level: Some(*event.level()), ..self.clone() }
    }
}

impl Write for Writer {
    /// Writes one event, which arrives as a whole.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let event = String::from_utf8_lossy(bytes);
        let line = if self.json { line(&with_consul_fields(&event)) } else { line(&event) };
        if let Some(syslog) = &self.syslog {
            syslog.write(self.level.unwrap_or(Level::INFO), &line)?;
        }
        if let Some(file) = &self.file {
            file.lock().write(line.as_bytes())?;
        }
        io::stderr().write_all(line.as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// A JSON event that also has the fields that every line of Consul's JSON log has.
fn with_consul_fields(event: &str) -> String {
    let Ok(Value::Object(mut event)) = serde_json::from_str(event) else { return event.to_owned() };
    let level = event.get("level").and_then(Value::as_str).unwrap_or_default().to_ascii_lowercase();
    let same = |from: Option<&Value>| from.cloned().unwrap_or_default();
    let message = same(event.get("fields").and_then(|fields| fields.get("message")));
    let (module, timestamp) = (same(event.get("target")), same(event.get("timestamp")));
    let added = [("@level", level.into()), ("@message", message), ("@module", module), ("@timestamp", timestamp)];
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

impl Rotated {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let large =
            self.settings.bytes_max.is_some_and(|max| self.length > 0 && self.length + bytes.len() as u64 > max);
        if large || self.started.elapsed() >= self.settings.age_max {
            self.rotate()?;
        }
        self.file.write_all(bytes)?;
        self.length += bytes.len() as u64;
        Ok(())
    }

    /// Renames the file and starts a new one.
    fn rotate(&mut self) -> io::Result<()> {
        let path = &self.settings.path;
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        std::fs::rename(path, rotated_name(path, now.as_nanos()))?;
        (self.file, self.length) = open(path)?;
        self.started = Instant::now();
        if let Some(kept) = self.settings.kept {
            let old = rotated_files(path)?;
            for path in &old[..old.len().saturating_sub(kept)] {
                std::fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

/// The name of a rotated file: `name-TIME.ending`.
fn rotated_name(path: &Path, time: u128) -> PathBuf {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let ending = path.extension().map(|ending| format!(".{}", ending.to_string_lossy())).unwrap_or_default();
    path.with_file_name(format!("{stem}-{time}{ending}"))
}

/// The rotated files, oldest first.
fn rotated_files(path: &Path) -> io::Result<Vec<PathBuf>> {
    let stem = format!("{}-", path.file_stem().unwrap_or_default().to_string_lossy());
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        if let Some(time) = name.strip_prefix(&stem).and_then(|time| time.parse::<u128>().ok()) {
            found.push((time, path));
        }
    }
    found.sort();
    Ok(found.into_iter().map(|(_, path)| path).collect())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_event_is_one_line_without_secrets() {
        assert_eq!(
            line("joining failed address=provider=x token=abc\n"),
            "joining failed address=provider=x token=<hidden>\n"
        );
        assert_eq!(line("note=a\r\n2026 INFO forged"), "note=a\\r\\n2026 INFO forged\n");
    }

    #[test]
    fn json_events_have_the_fields_of_consul_beside_their_own() {
        let event = r#"{"timestamp":"t","level":"WARN","fields":{"message":"m","port":7},"target":"callboard"}"#;
        let line: Value = serde_json::from_str(&with_consul_fields(event)).unwrap();
        let expect = serde_json::json!({
            "timestamp": "t", "level": "WARN", "fields": {"message": "m", "port": 7}, "target": "callboard",
            "@timestamp": "t", "@level": "warn", "@message": "m", "@module": "callboard",
        });
        assert_eq!(line, expect);
    }

    #[test]
    fn a_full_file_is_rotated_and_the_oldest_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("below/a.log");
        let age_max = Duration::from_secs(3600);
        let settings = LogFile { path: path.clone(), bytes_max: Some(10), age_max, kept: Some(2) };
        let writer = Writer::also_to(&settings).unwrap();
        let file = writer.file.unwrap();
        for number in 0..5 {
            file.lock().write(format!("line {number}\n").as_bytes()).unwrap();
        }
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "line 4\n");
        let old: Vec<String> =
            rotated_files(&path).unwrap().iter().map(|path| std::fs::read_to_string(path).unwrap()).collect();
        assert_eq!(old, ["line 2\n", "line 3\n"]);
    }
}
