//! Log lines for systemd's journal, as the control node and the sidecar write them.

use std::fs::File;
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;

use tracing::Level;

/// Returns whether standard error leads to the journal. The variable alone does not tell, because a
/// process inherits it even if its output is redirected.
#[must_use]
pub fn is_stderr() -> bool {
    let Ok(stream) = std::env::var("JOURNAL_STREAM") else {
        return false;
    };
    let stderr = std::io::stderr().as_fd().try_clone_to_owned();
    let file = stderr.and_then(|stderr| File::from(stderr).metadata());
    file.is_ok_and(|file| stream == format!("{}:{}", file.dev(), file.ino()))
}

/// Puts the priority before a line, in place of a leading time. The journal has its own.
#[must_use]
pub fn entry(level: Level, line: &str) -> String {
    let priority = match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        _ => 7,
    };
    let text = match line.split_once("Z ") {
        Some((time, text)) if time.starts_with(char::is_numeric) => text.trim_start(),
        _ => line,
    };
    format!("<{priority}>{text}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_text_loses_its_time_and_json_stays_whole() {
        let text = "2027-01-01T14:23:27.946987Z  WARN late\n";
        assert_eq!(entry(Level::WARN, text), "<4>WARN late\n");
        assert_eq!(entry(Level::INFO, r#"{"a":"Z b"}"#), r#"<6>{"a":"Z b"}"#);
    }
}
