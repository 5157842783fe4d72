//! The threads of the workers. Started by `server`, ended by `stop`.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::thread;

use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot, watch};

use super::accept::OpenListener;
use crate::error::Error;
use crate::worker::{ShutdownPhase, Worker};

/// Resolves when the thread of a worker has ended.
type WorkerExit = Pin<Box<dyn Future<Output = Result<(), Error>> + Send>>;
/// The running workers.
pub(crate) type RunningWorkers = FuturesUnordered<WorkerExit>;

/// Starts a worker on a thread and runtime of its own.
pub(crate) fn start_worker(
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
                .block_on(worker.run(listeners, phase))
                .map_err(failed);
            // Pooled connections are closed before the end is reported.
            drop(runtime);
            // The receiver is gone when the server was dropped.
            let _ = sender.send(ended);
        })
        .map_err(failed)?;
    Ok(Box::pin(async move {
        receiver.await.unwrap_or(Err(Error::WorkerLost))
    }))
}
