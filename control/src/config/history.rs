//! Settings of what is kept of the past: versions, the audit log and scheduled snapshots.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use callboard_node::scheduled_snapshots::Schedule;
use callboard_proto::duration::GoDuration;
use callboard_registry::HistoryLimits;

use super::error::{ConfigError, invalid};
use super::log::LogFile;
use super::sections::{AuditLogKeys, HistoryKeys, SnapshotKeys};

pub(super) fn limits(keys: &HistoryKeys) -> Result<HistoryLimits, ConfigError> {
    let default = HistoryLimits::default();
    let versions = within(
        "history.max_versions",
        keys.max_versions.unwrap_or(default.versions),
        2..=1000,
    )?;
    Ok(HistoryLimits {
        versions: if keys.enabled == Some(false) {
            0
        } else {
            versions
        },
        age: time("history.max_age", keys.max_age, default.age)?,
        bytes: within(
            "history.max_size",
            keys.max_size.unwrap_or(default.bytes),
            4096..=1 << 30,
        )?,
    })
}

pub(super) fn audit_log(keys: &AuditLogKeys, warnings: &mut Vec<String>) -> Option<LogFile> {
    if keys.path.is_none() && *keys != AuditLogKeys::default() {
        warnings.push("audit_log has no effect without audit_log.path".to_owned());
    }
    keys.path
        .clone()
        .filter(|path| !path.as_os_str().is_empty())
        .map(|path| LogFile {
            path,
            bytes_max: Some(keys.rotate_bytes.unwrap_or(100 << 20)).filter(|bytes| *bytes > 0),
            age_max: Duration::MAX,
            kept: Some(keys.rotate_max_files.unwrap_or(10)).filter(|files| *files > 0),
        })
}

pub(super) fn schedule(
    keys: &SnapshotKeys,
    server_data_dir: Option<&Path>,
    warnings: &mut Vec<String>,
) -> Result<Option<Schedule>, ConfigError> {
    let directory = match &keys.directory {
        Some(given) => Some(given.clone()).filter(|path| !path.as_os_str().is_empty()),
        None => server_data_dir.map(|data_dir| data_dir.join("snapshots")),
    };
    if keys.directory.is_none() && directory.is_none() && *keys != SnapshotKeys::default() {
        warnings.push("snapshots has no effect without a server's data directory".to_owned());
    }

    let interval = time(
        "snapshots.interval",
        keys.interval,
        Duration::from_secs(3600),
    )?;
    Ok(directory.map(|directory| Schedule {
        directory,
        interval,
        retain: keys.retain.unwrap_or(24),
        data_dir: server_data_dir.map(Path::to_owned),
    }))
}

fn within<T: PartialOrd + Display>(
    key: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<T, ConfigError> {
    if !range.contains(&value) {
        return Err(invalid(
            key,
            format!(
                "{value} is invalid; accepted: {} to {}",
                range.start(),
                range.end()
            ),
        ));
    }
    Ok(value)
}

fn time(key: &str, given: Option<GoDuration>, default: Duration) -> Result<Duration, ConfigError> {
    let time = given.map_or(Some(default), GoDuration::positive);
    time.filter(|time| time.as_secs() > 0)
        .ok_or_else(|| invalid(key, "must be at least 1s"))
}
