//! Saves snapshots on the leader, and deletes old ones.
//!
//! The directory is the only record of the schedule, so a restart neither skips a snapshot nor adds
//! one. File names have the id of the cluster: a server that starts anew with empty data never
//! deletes the snapshots that could restore it.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use callboard_cluster::{Cluster, acl};
use callboard_common::consul::VERSION;
use callboard_common::private_files;
use callboard_common::responses::snapshots::SnapshotReport;
use callboard_proto::api::query::Consistency;
use callboard_proto::rfc3339;
use callboard_registry::{Registry, snapshot};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

/// The longest pause after a failure.
const RETRY: Duration = Duration::from_secs(60);
const COMPLETE: &str = "snap";
/// The extension of a file while [`private_files::replace_with`] writes it.
const INCOMPLETE: &str = "new";

/// Where and when snapshots are saved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    /// The directory.
    pub directory: PathBuf,
    /// The time between two snapshots.
    pub interval: Duration,
    /// The number of snapshots to keep; 0 keeps all.
    pub retain: usize,
}

/// The scheduled snapshots of this node; clones share them.
#[derive(Clone)]
pub struct ScheduledSnapshots {
    cluster: Cluster,
    schedule: Option<Schedule>,
    failure: Arc<Mutex<Option<String>>>,
}

impl ScheduledSnapshots {
    /// Without a schedule, nothing is saved.
    #[must_use]
    pub fn new(cluster: Cluster, schedule: Option<Schedule>) -> ScheduledSnapshots {
        ScheduledSnapshots {
            cluster,
            schedule,
            failure: Arc::default(),
        }
    }

    /// Describes what the directory holds now.
    pub async fn report(&self) -> SnapshotReport {
        let mut report = SnapshotReport {
            node: self.cluster.local_member().name.clone(),
            ..SnapshotReport::default()
        };
        let Some(schedule) = &self.schedule else {
            return report;
        };
        report.interval_seconds = Some(schedule.interval.as_secs());
        report.error.clone_from(&self.failure.lock());
        match self.in_directory(schedule, Series::newest).await {
            Ok(Some((age, file))) => {
                report.age_seconds = Some(age.as_secs());
                report.file = Some(file.display().to_string());
            }
            Ok(None) => {}
            Err(error) => report.error = Some(error),
        }
        report
    }

    /// Runs until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let Some(schedule) = &self.schedule else {
            return;
        };
        let work = async {
            while self.cluster.term_change(&mut None).await {
                let result = self.save_if_due(schedule).await;
                *self.failure.lock() = result.clone().err();
                let pause = result.unwrap_or_else(|error| {
                    error!(error, "a scheduled snapshot failed; retrying");
                    schedule.interval.min(RETRY)
                });
                tokio::time::sleep(pause).await;
            }
        };
        stop.run_until_cancelled(work).await;
    }

    /// Returns the time until the next snapshot is due.
    async fn save_if_due(&self, schedule: &Schedule) -> Result<Duration, String> {
        if let Some((age, _)) = self.in_directory(schedule, Series::newest).await?
            && age < schedule.interval
        {
            return Ok(schedule.interval - age);
        }
        let registry = self
            .cluster
            .query(Consistency::Consistent)
            .await
            .map_err(|error| error.to_string())?
            .registry;
        let retain = schedule.retain;
        self.in_directory(schedule, move |series| series.save(&registry, retain))
            .await?;
        Ok(schedule.interval)
    }

    async fn in_directory<T: Send + 'static>(
        &self,
        schedule: &Schedule,
        work: impl FnOnce(&Series) -> io::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        self.cluster.wait_for_id().await;
        let id = self.cluster.id();
        let id = id.get(..8).ok_or("the cluster has no id yet")?;
        let prefix = format!("callboard-{}-{id}-", self.cluster.local_member().datacenter);
        let series = Series {
            directory: schedule.directory.clone(),
            prefix,
        };
        let done = tokio::task::spawn_blocking(move || work(&series))
            .await
            .map_err(io::Error::other)
            .flatten();
        done.map_err(|error| format!("{}: {error}", schedule.directory.display()))
    }
}

/// The snapshots of one cluster in a directory.
struct Series {
    directory: PathBuf,
    prefix: String,
}

impl Series {
    /// Lists the scheduled snapshot files with an `extension`, and their ages, newest first. Only
    /// names of the generated form count, so a copy that an operator has renamed is left out.
    fn files(&self, extension: &str) -> io::Result<Vec<(Duration, PathBuf)>> {
        // The name ends with a time such as `20260131T235959Z`.
        let is_time =
            |text: &str| text.replace(|c: char| c.is_ascii_digit(), "0") == "00000000T000000Z";
        let is_own = |path: &Path| {
            let time = path
                .file_stem()
                .and_then(|stem| stem.to_str()?.strip_prefix(&self.prefix));
            time.is_some_and(is_time) && path.extension().is_some_and(|found| found == extension)
        };

        let entries = match fs::read_dir(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };

        let now = SystemTime::now();
        let mut files = Vec::new();
        for entry in entries {
            let path = entry?.path();
            if !is_own(&path) {
                continue;
            }
            let time = match path.metadata().and_then(|metadata| metadata.modified()) {
                Ok(time) => time,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            // A time in the future counts by its distance, so that a wrong clock cannot stop the
            // schedule.
            let age = now
                .duration_since(time)
                .unwrap_or_else(|ahead| ahead.duration());
            files.push((age, path));
        }
        files.sort();
        Ok(files)
    }

    fn newest(&self) -> io::Result<Option<(Duration, PathBuf)>> {
        Ok(self.files(COMPLETE)?.into_iter().next())
    }

    /// Saves a snapshot. Old ones are deleted only when the new one is on disk.
    fn save(&self, registry: &Registry, retain: usize) -> io::Result<()> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)?;
        let time =
            rfc3339::format_seconds(acl::now().as_secs().cast_signed()).replace(['-', ':'], "");
        let path = self
            .directory
            .join(format!("{}{time}.{COMPLETE}", self.prefix));
        let written = private_files::replace_with(&path, |to| {
            snapshot::write(registry, VERSION, to).map_err(|error| match error {
                snapshot::SnapshotError::Read(error) => error,
                error => io::Error::other(error),
            })
        });

        // Incomplete files go also after a failure: they may be what has filled the disk.
        let cleared = self
            .files(INCOMPLETE)?
            .into_iter()
            .try_for_each(|(_, file)| fs::remove_file(file));
        written.and(cleared)?;
        info!(file = %path.display(), index = %registry.index(), "saved a scheduled snapshot");

        // The new snapshot is one of those that are retained; 0 retains all. The others are ordered
        // by the time in their names.
        let Some(kept) = retain.checked_sub(1) else {
            return Ok(());
        };
        let mut older: Vec<PathBuf> = self
            .files(COMPLETE)?
            .into_iter()
            .map(|(_, file)| file)
            .collect();
        older.sort();
        older
            .into_iter()
            .rev()
            .filter(|file| *file != path)
            .skip(kept)
            .try_for_each(fs::remove_file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_with_a_time_belongs_to_the_series() {
        let directory = tempfile::tempdir().unwrap();
        let names = [
            "a-20261228T120000Z.snap",
            "a-before-moving-AZ.snap",
            "a-20261228T120000Z.snap.gz",
            "b-20261228T120000Z.snap",
        ];
        for name in &names {
            fs::write(directory.path().join(name), "").unwrap();
        }
        let series = Series {
            directory: directory.path().to_owned(),
            prefix: "a-".to_owned(),
        };
        let found: Vec<PathBuf> = series
            .files(COMPLETE)
            .unwrap()
            .into_iter()
            .map(|(_, path)| path)
            .collect();
        assert_eq!(found, [directory.path().join(names[0])]);
    }
}
