//! Receives announcements of jobs and runs several jobs at a time.

use std::collections::HashSet;
use std::sync::Arc;

use callboard_cluster::Cluster;
use callboard_cluster::acl::Acl;
use callboard_common::exec::{Job, JobCall, Part};
use callboard_proto::NodeName;
use callboard_proto::acl::Fallback;
use callboard_proto::api::event::UserEvent;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, info, warn};

use super::job_store::{JobStore, JobStoreError};
use super::run::{NO_CODE, run};

/// The maximum number of announcements that may wait; others are dropped.
const CALLS_MAX: usize = 64;
/// The maximum number of programs that run at once; others are refused.
const JOBS_MAX: usize = 16;

/// Runs remote jobs on this node; clones share the running jobs.
#[derive(Clone)]
pub struct Exec {
    cluster: Cluster,
    acl: Arc<Acl>,
    node: NodeName,
    /// The keys of the jobs that are running.
    running: Arc<Mutex<HashSet<String>>>,
    slots: Arc<Semaphore>,
}

impl Exec {
    /// Creates the runner; [`listen`] passes it the announcements.
    #[must_use]
    pub fn new(cluster: Cluster, acl: Arc<Acl>, node: NodeName) -> Exec {
        Exec {
            cluster,
            acl,
            node,
            running: Arc::default(),
            slots: Arc::new(Semaphore::new(JOBS_MAX)),
        }
    }

    /// The channel for announcements.
    #[must_use]
    pub fn calls() -> (mpsc::Sender<UserEvent>, mpsc::Receiver<UserEvent>) {
        mpsc::channel(CALLS_MAX)
    }

    /// Starts the job of remote execution (`consul exec`) that an event announces, in a task of its
    /// own. The job's command and results are keys in the KV store.
    async fn start_job(&self, event: &UserEvent, jobs: &TaskTracker, stop: &CancellationToken) {
        let announcement = match read_call(event) {
            Ok(announcement) => announcement,
            Err(reason) => {
                warn!(
                    event = event.id,
                    reason, "invalid call for remote execution; ignored"
                );
                return;
            }
        };

        let store = JobStore::new(
            self.cluster.clone(),
            self.acl.clone(),
            self.node.clone(),
            announcement,
            stop.clone(),
        );
        // A job that is announced again while it runs must not start a second time.
        let Some(running) = RunningJob::start(&self.running, store.keys().job()) else {
            debug!(
                session = store.session(),
                "the job is already running; call ignored"
            );
            return;
        };

        // The acknowledgement is written before a slot is taken, so that the caller also hears from
        // a node that runs too many jobs and refuses this one.
        let job = match acknowledge(&store).await {
            Ok(job) => job,
            Err(error) => return log_not_started(&store, &error),
        };
        let Ok(slot) = self.slots.clone().try_acquire_owned() else {
            refuse(&store).await;
            return;
        };

        let stop = stop.clone();
        jobs.spawn(async move {
            info!(session = store.session(), "running a remote command");
            match Box::pin(run(&store, job, &stop)).await {
                Ok(code) => info!(session = store.session(), code, "remote command exited"),
                Err(error) => {
                    let error = &error as &dyn std::error::Error;
                    warn!(session = store.session(), error, "remote command stopped");
                }
            }
            drop((running, slot));
        });
    }
}

/// The call in the payload of an event.
fn read_call(event: &UserEvent) -> Result<JobCall, String> {
    let payload = event.bytes().map_err(|error| error.to_string())?;
    JobCall::read(&payload).map_err(|error| error.to_string())
}

/// A job that has run already, or whose caller has left, is no reason for a warning.
fn log_not_started(store: &JobStore, error: &JobStoreError) {
    let is_expected = matches!(error, JobStoreError::AlreadyRun | JobStoreError::Gone);
    let error = error as &dyn std::error::Error;
    if is_expected {
        debug!(session = store.session(), error, "job ignored");
    } else {
        warn!(session = store.session(), error, "could not start the job");
    }
}

/// Reads a job and acknowledges it.
async fn acknowledge(store: &JobStore) -> Result<Job, JobStoreError> {
    let job = store.job().await?;
    store.write(Part::Ack, b"").await?;
    Ok(job)
}

/// Reports that too many jobs are running.
async fn refuse(store: &JobStore) {
    let text = format!("callboard: {JOBS_MAX} remote commands are already running on this node\n");
    let report = async {
        store.write(Part::Out(0), text.as_bytes()).await?;
        store
            .write(Part::Exit, NO_CODE.to_string().as_bytes())
            .await
    };
    warn!(
        session = store.session(),
        max = JOBS_MAX,
        "too many remote commands are running; job refused"
    );
    if let Err(error) = report.await {
        debug!(
            session = store.session(),
            error = &error as &dyn std::error::Error,
            "could not report the refusal"
        );
    }
}

/// Marks a job as running, so that it does not start twice.
struct RunningJob {
    all: Arc<Mutex<HashSet<String>>>,
    key: String,
}

impl RunningJob {
    fn start(all: &Arc<Mutex<HashSet<String>>>, key: String) -> Option<RunningJob> {
        all.lock().insert(key.clone()).then(|| RunningJob {
            all: all.clone(),
            key,
        })
    }
}

impl Drop for RunningJob {
    fn drop(&mut self) {
        self.all.lock().remove(&self.key);
    }
}

/// Runs announced jobs until `stop` is cancelled, then stops their programs.
pub fn listen(
    exec: Exec,
    mut calls: mpsc::Receiver<UserEvent>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        // Also when access control is off.
        if exec.acl.fallback() == Fallback::Allow {
            warn!(
                "remote execution is enabled (disable_remote_exec = false) and no ACL restricts \
                 it: any client of the HTTP API of any node can run commands on this host"
            );
        }

        let jobs = TaskTracker::new();
        loop {
            let received = async {
                match calls.recv().await {
                    Some(event) => exec.start_job(&event, &jobs, &stop).await,
                    // The channel is closed, but programs may still run.
                    None => stop.cancelled().await,
                }
            };
            tokio::select! {
                () = stop.cancelled() => break,
                () = received => {}
            }
        }
        jobs.close();
        jobs.wait().await;
    })
}
