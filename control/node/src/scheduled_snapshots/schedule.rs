//! Saves snapshots on the leader at an interval, and on any server before a restore.
//!
//! The directory is the only record of the schedule, so a restart neither skips a snapshot nor adds
//! one.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard_cluster::Cluster;
use callboard_common::responses::snapshots::SnapshotReport;
use callboard_proto::api::query::Consistency;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use super::series::Series;

/// The longest pause after a failure, and the time that an attempt may take without being overdue.
const RETRY: Duration = Duration::from_secs(60);
/// The directory for what restores have replaced, within that of the schedule.
const REPLACED: &str = "replaced";
/// How many of those stay, so that a restore can still be undone after further attempts.
const REPLACED_KEPT: usize = 5;

/// Where and when snapshots are saved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    /// The directory.
    pub directory: PathBuf,
    /// The time between two snapshots.
    pub interval: Duration,
    /// The number of snapshots to keep; 0 keeps all.
    pub retain: usize,
    /// The data directory of the server, whose disk the snapshots must not fill.
    pub data_dir: Option<PathBuf>,
}

/// The scheduled snapshots of this node; clones share them.
#[derive(Clone)]
pub struct ScheduledSnapshots {
    cluster: Cluster,
    schedule: Option<Schedule>,
    progress: Arc<Mutex<Progress>>,
}

#[derive(Default)]
struct Progress {
    phase: Phase,
    /// Why the last attempt has failed.
    failure: Option<String>,
}

#[derive(Default, Clone, Copy)]
enum Phase {
    #[default]
    WaitingToLead,
    SavingSince(Instant),
    Resting,
}

impl ScheduledSnapshots {
    /// Without a schedule, nothing is saved.
    #[must_use]
    pub fn new(cluster: Cluster, schedule: Option<Schedule>) -> ScheduledSnapshots {
        ScheduledSnapshots {
            cluster,
            schedule,
            progress: Arc::default(),
        }
    }

    /// Whether this node saves any.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.schedule.is_some()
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
        report.error.clone_from(&self.progress.lock().failure);
        report.is_saving = match self.progress.lock().phase {
            Phase::WaitingToLead => true,
            Phase::SavingSince(begun) => begun.elapsed() < RETRY,
            Phase::Resting => false,
        };
        match self.newest(schedule).await {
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
                self.progress.lock().phase = Phase::SavingSince(Instant::now());
                let result = self.save_if_due(schedule).await;
                *self.progress.lock() = Progress {
                    phase: Phase::Resting,
                    failure: result.clone().err(),
                };

                let pause = result.unwrap_or_else(|error| {
                    error!(error, "a scheduled snapshot failed; retrying");
                    schedule.interval.min(RETRY)
                });
                tokio::time::sleep(pause).await;
                self.progress.lock().phase = Phase::WaitingToLead;
            }
        };
        stop.run_until_cancelled(work).await;
    }

    /// Saves the registry that a restore is about to replace. Returns the file, or `None` without a
    /// schedule.
    ///
    /// # Errors
    /// The directory and the reason.
    pub async fn save_replaced(&self) -> Result<Option<PathBuf>, String> {
        let Some(schedule) = &self.schedule else {
            return Ok(None);
        };
        let replaced = Schedule {
            directory: schedule.directory.join(REPLACED),
            retain: REPLACED_KEPT,
            ..schedule.clone()
        };
        let file = self.save(&replaced).await?;
        info!(file = %file.display(), "saved the registry before a restore");
        Ok(Some(file))
    }

    /// Returns the time until the next snapshot is due.
    async fn save_if_due(&self, schedule: &Schedule) -> Result<Duration, String> {
        if let Some((age, _)) = self.newest(schedule).await?
            && age < schedule.interval
        {
            return Ok(schedule.interval - age);
        }
        let file = self.save(schedule).await?;
        info!(file = %file.display(), "saved a scheduled snapshot");
        Ok(schedule.interval)
    }

    async fn save(&self, schedule: &Schedule) -> Result<PathBuf, String> {
        let view = self.cluster.query(Consistency::Consistent).await;
        let registry = view.map_err(|error| error.to_string())?.registry;
        self.in_directory(schedule, move |series| series.save(&registry))
            .await
    }

    /// The newest snapshot, after its age.
    async fn newest(&self, schedule: &Schedule) -> Result<Option<(Duration, PathBuf)>, String> {
        let files = self.in_directory(schedule, Series::snapshots).await?;
        let newest = files.into_iter().next();
        Ok(newest.map(|file| (file.time.elapsed().unwrap_or_default(), file.path)))
    }

    async fn in_directory<T: Send + 'static>(
        &self,
        schedule: &Schedule,
        work: impl FnOnce(&Series) -> io::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        self.cluster.wait_for_id().await;
        let series = Series {
            directory: schedule.directory.clone(),
            datacenter: self.cluster.local_member().datacenter.clone(),
            cluster: self.cluster.id(),
            retain: schedule.retain,
            data_dir: schedule.data_dir.clone(),
        };
        if series.cluster.is_empty() {
            return Err("the cluster has no id yet".to_owned());
        }

        let done = tokio::task::spawn_blocking(move || work(&series))
            .await
            .map_err(io::Error::other)
            .flatten();
        done.map_err(|error| format!("{}: {error}", schedule.directory.display()))
    }
}
