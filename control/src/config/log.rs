//! Settings of the log: level, format and files.

use std::path::PathBuf;
use std::time::Duration;

use super::error::{ConfigError, invalid};
use super::file::FileConfig;

/// The log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogSettings {
    /// `trace`, `debug`, `info`, `warn` or `error`.
    pub level: &'static str,
    /// Whether lines are JSON.
    pub json: bool,
    /// A file that the log is written to, in addition to standard error.
    pub file: Option<LogFile>,
    /// The syslog daemon that also gets the log.
    pub syslog: Option<SyslogSettings>,
}

/// Messages to syslog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyslogSettings {
    /// The datagram socket of the daemon.
    pub socket: PathBuf,
    /// The number of the facility (RFC 3164, section 4.1.1).
    pub facility: u8,
    /// The name of the program.
    pub tag: &'static str,
}

/// The log file and its rotation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogFile {
    /// The path. Rotated files have the time in their names.
    pub path: PathBuf,
    /// The size at which the file is rotated, in bytes; `None` is unlimited.
    pub bytes_max: Option<u64>,
    /// The age at which the file is rotated.
    pub age_max: Duration,
    /// The number of rotated files to keep; `None` keeps all.
    pub kept: Option<usize>,
}

impl LogSettings {
    pub(super) fn resolve(
        file: &FileConfig,
        dev: bool,
        as_consul: bool,
        warnings: &mut Vec<String>,
    ) -> Result<LogSettings, ConfigError> {
        let default = if dev { "debug" } else { "info" };
        let level = file.log_level.as_deref().unwrap_or(default);
        let log_file = log_file(file, as_consul)?;

        Ok(LogSettings {
            level: parse_level(level).ok_or_else(|| {
                invalid(
                    "log_level",
                    format!("{level:?} is invalid; accepted: trace, debug, info, warn, err"),
                )
            })?,
            json: file.log_json.unwrap_or(false),
            file: log_file,
            syslog: file.enable_syslog.unwrap_or(false).then(|| SyslogSettings {
                socket: file
                    .syslog_socket
                    .clone()
                    .unwrap_or_else(|| "/dev/log".into()),
                facility: facility(
                    file.syslog_facility.as_deref().unwrap_or("local0"),
                    warnings,
                ),
                tag: if as_consul { "consul" } else { "callboard" },
            }),
        })
    }
}

/// The log file with its rotation; `None` if the settings name none.
fn log_file(file: &FileConfig, as_consul: bool) -> Result<Option<LogFile>, ConfigError> {
    let Some(path) = file
        .log_file
        .as_ref()
        .filter(|path| !path.as_os_str().is_empty())
    else {
        return Ok(None);
    };

    // As with Consul, a directory stands for a file in it with the binary's name.
    let is_directory = path.is_dir() || path.as_os_str().to_string_lossy().ends_with('/');
    let name = if as_consul {
        "consul.log"
    } else {
        "callboard.log"
    };
    let path = if is_directory {
        path.join(name)
    } else {
        path.clone()
    };

    Ok(Some(LogFile {
        path,
        bytes_max: file.log_rotate_bytes.filter(|bytes| *bytes > 0),
        age_max: crate::config::parse::positive(
            "log_rotate_duration",
            file.log_rotate_duration,
            Duration::from_secs(24 * 3600),
        )?,
        kept: match file.log_rotate_max_files.unwrap_or(0) {
            0 => None,
            // As with Consul, -1 keeps none.
            count => Some(usize::try_from(count).unwrap_or(0)),
        },
    }))
}

fn facility(name: &str, warnings: &mut Vec<String>) -> u8 {
    const LOCAL0: u8 = 16;
    let system = "kern user mail daemon auth syslog lpr news uucp cron authpriv ftp"
        .split(' ')
        .zip(0..);
    let local = "local0 local1 local2 local3 local4 local5 local6 local7"
        .split(' ')
        .zip(LOCAL0..);
    let found = system
        .chain(local)
        .find(|(known, _)| known.eq_ignore_ascii_case(name));
    warnings.extend(
        found
            .is_none()
            .then(|| format!("syslog_facility: {name:?} is unknown; LOCAL0 applies")),
    );
    found.map_or(LOCAL0, |(_, number)| number)
}

/// Parses a log level in Consul's spelling.
#[must_use]
pub fn parse_level(text: &str) -> Option<&'static str> {
    match text.to_ascii_lowercase().as_str() {
        "trace" => Some("trace"),
        "debug" => Some("debug"),
        "info" => Some("info"),
        "warn" | "warning" => Some("warn"),
        "err" | "error" => Some("error"),
        _ => None,
    }
}
