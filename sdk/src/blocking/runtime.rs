//! The thread that runs the tasks of a blocking client, and how other threads wait for a future.

use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread, ThreadId};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio_util::sync::CancellationToken;

use crate::client::Client;
use crate::config::ClientBuilder;
use crate::error::Error;

/// How long a drop waits for the shutdown, so that a program deregisters when it returns from
/// `main`.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(1);

/// How often a future is polled without a wakeup while it blocks the thread of another runtime.
const NESTED_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// An async client with its runtime. Dropping it shuts both down.
#[derive(Debug)]
pub(super) struct Runtime {
    pub(super) client: Client,
    handle: Handle,
    thread: ThreadId,
    stop: CancellationToken,
    /// Disconnected when the client has shut down.
    shutdown_done: Mutex<mpsc::Receiver<()>>,
}

impl Runtime {
    /// Builds the async client behind a blocking one, and starts a thread with a tokio runtime for
    /// its background tasks. When the result is dropped, that thread shuts the client down and
    /// exits.
    pub(super) fn start(settings: ClientBuilder) -> Result<Self, Error> {
        // The client normally starts a thread for its watches. Here they can use the thread below.
        let client = settings.watch_thread(false).build()?;
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(start_failed)?;
        let handle = runtime.handle().clone();

        // Nothing is sent on the channel: dropping the sender reports the end of the shutdown.
        let (done_sender, shutdown_done) = mpsc::channel();
        let stop = CancellationToken::new();
        let thread_client = client.clone();
        let thread_stop = stop.clone();
        let thread = thread::Builder::new()
            .name("callboard".into())
            .spawn(move || {
                // The client's tasks run while the thread waits here.
                runtime.block_on(thread_stop.cancelled());
                runtime.block_on(thread_client.shutdown());
                drop(done_sender);
            })
            .map_err(start_failed)?;

        Ok(Self {
            client,
            handle,
            thread: thread.thread().id(),
            stop,
            shutdown_done: Mutex::new(shutdown_done),
        })
    }

    /// Calls a function that may start tasks.
    pub(super) fn enter<T>(&self, start: impl FnOnce(&Client) -> T) -> T {
        let _entered = self.handle.enter();
        start(&self.client)
    }

    /// Polls a future on the calling thread. tokio's `block_on` would panic inside another runtime.
    pub(super) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let thread = thread::current();
        assert!(
            thread.id() != self.thread,
            "a blocking client cannot be used in its own checks and decoders"
        );

        // Checked before this runtime is entered, which would make it the current one.
        let is_nested = Handle::try_current().is_ok();
        let _entered = self.handle.enter();
        let waker = Waker::from(Arc::new(Unpark(thread)));

        // The budget of a surrounding task is never renewed while this blocks it.
        let mut future = pin!(tokio::task::coop::unconstrained(future));
        loop {
            match future.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(output) => return output,
                // `yield_now` leaves its wakeup to the scheduler of this thread, which is blocked.
                Poll::Pending if is_nested => thread::park_timeout(NESTED_POLL_INTERVAL),
                Poll::Pending => thread::park(),
            }
        }
    }

    /// Polls a future on the calling thread for at most `timeout`. Returns `None` if it takes
    /// longer.
    pub(super) fn block_within<T>(
        &self,
        timeout: Duration,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        self.block_on(async { tokio::time::timeout(timeout, future).await.ok() })
    }
}

impl Drop for Runtime {
    fn drop(&mut self) {
        self.stop.cancel();
        // After the timeout, the shutdown continues in the background.
        let _ = self.shutdown_done.get_mut().recv_timeout(SHUTDOWN_WAIT);
    }
}

fn start_failed(error: std::io::Error) -> Error {
    Error::Config {
        setting: "runtime",
        reason: format!("could not be started: {error}"),
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
