//! The threads of the workers, each with a runtime of its own. Started and ended by `server`.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::thread;

use callboard::internal::registration::DrainGate;
use futures_util::stream::FuturesUnordered;
use rustix::process::{Resource, getrlimit};
use tokio::sync::{mpsc, oneshot, watch};

use super::accept::{self, OpenListener};
use crate::clients::capacity::Capacity;
use crate::config::Config;
use crate::error::Error;
use crate::telemetry::access_log::AccessLog;
use crate::worker::{ShutdownPhase, Worker};

/// Resolves when the thread of a worker has ended.
type WorkerExit = Pin<Box<dyn Future<Output = Result<(), Error>> + Send>>;
/// The running workers.
pub(crate) type RunningWorkers = FuturesUnordered<WorkerExit>;

/// All workers of a sidecar.
pub(crate) struct WorkerPool {
    pub(crate) threads: RunningWorkers,
    /// For each worker, the channel by which it gets its listeners.
    pub(crate) listeners: Vec<mpsc::UnboundedSender<OpenListener>>,
    pub(crate) workers: Vec<Arc<Worker>>,
    pub(crate) capacity: Arc<Capacity>,
}

impl WorkerPool {
    /// Starts the workers, without any listeners. They follow `phase`, and end if it is dropped.
    pub(crate) fn start(
        config: &Config,
        log: &Arc<AccessLog>,
        phase: &watch::Sender<ShutdownPhase>,
    ) -> Result<WorkerPool, Error> {
        let mut pool = WorkerPool {
            capacity: Arc::new(Capacity::new(connections_max(config))),
            threads: RunningWorkers::new(),
            listeners: Vec::with_capacity(config.threads),
            workers: Vec::with_capacity(config.threads),
        };

        let gate = DrainGate::default();
        for index in 0..config.threads {
            let worker = Arc::new(Worker::new(
                config,
                Arc::clone(&pool.capacity),
                Arc::clone(log),
                gate.clone(),
            ));
            let (sender, receiver) = mpsc::unbounded_channel();
            pool.workers.push(Arc::clone(&worker));
            pool.listeners.push(sender);
            pool.threads
                .push(start_worker(index, worker, receiver, phase.subscribe())?);
        }
        Ok(pool)
    }
}

/// Starts a worker on a thread and runtime of its own. Returns a future that resolves when the
/// thread has ended.
fn start_worker(
    index: usize,
    worker: Arc<Worker>,
    listeners: mpsc::UnboundedReceiver<OpenListener>,
    phase: watch::Receiver<ShutdownPhase>,
) -> Result<WorkerExit, Error> {
    let failed = move |source| Error::Worker { index, source };
    let (sender, receiver) = oneshot::channel();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(failed)?;

    thread::Builder::new()
        .name(format!("worker-{index}"))
        .spawn(move || {
            let ended = runtime
                .block_on(accept::run(worker, listeners, phase))
                .map_err(failed);
            // Pooled connections are closed before the end is reported.
            drop(runtime);
            // The receiver is gone when the server was dropped.
            let _ = sender.send(ended);
        })
        .map_err(failed)?;

    // A thread that panics drops the sender without a result.
    Ok(Box::pin(async move {
        receiver.await.unwrap_or(Err(Error::WorkerLost))
    }))
}

/// Returns the limit of connections. The idle visitors of an edge fill it, so it must leave file
/// descriptors for the connections to instances.
fn connections_max(config: &Config) -> usize {
    let files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let possible = usize::try_from(files_max / 4 * 3).unwrap_or(usize::MAX);
    if config.edge.is_none() || config.connections_max <= possible {
        return config.connections_max;
    }

    tracing::warn!(
        connections_max = possible,
        files_max,
        hint = "raise the hard limit, such as LimitNOFILE of the unit",
        "the limit on open files allows fewer connections"
    );
    possible
}
