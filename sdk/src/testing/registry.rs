//! The handle of the registry in memory, with which tests control it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::CheckStatus;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::fault::Fault;
use super::serve;
use super::shared::{Access, Shared, Traffic};
use super::state::State;
use crate::client::Client;
use crate::config::ClientBuilder;
use crate::endpoint::Clock;
use crate::error::Error;
use crate::net::{Dialer, Memory, MemoryListener, memory};

/// How long [`Registry::until`] waits.
const UNTIL_MAX: Duration = Duration::from_secs(120);

/// A registry in memory. Clones are the same one; it ends with the last.
#[derive(Clone)]
pub struct Registry {
    shared: Arc<Shared>,
    memory: Memory,
    end: CancellationToken,
    _end: Arc<DropGuard>,
}

impl Registry {
    /// Starts an empty registry. Must be called within a tokio runtime.
    #[must_use]
    pub fn start() -> Self {
        let (memory, listener) = memory();
        let shared = Arc::<Shared>::default();
        let end = CancellationToken::new();
        let registry = Self {
            shared,
            memory,
            end: end.clone(),
            _end: Arc::new(end.drop_guard()),
        };

        registry.spawn(Self::accept(
            registry.shared.clone(),
            listener,
            registry.end.clone(),
        ));
        let shared = registry.shared.clone();
        registry.spawn(async move { shared.expire().await });
        registry
    }

    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let end = self.end.clone();
        tokio::spawn(async move { end.run_until_cancelled(work).await });
    }

    async fn accept(shared: Arc<Shared>, mut listener: MemoryListener, end: CancellationToken) {
        while let Some((server, stream)) = listener.accept().await {
            let shared = shared.clone();
            let end = end.clone();
            tokio::spawn(async move {
                end.run_until_cancelled(serve::connection(shared, server, stream))
                    .await
            });
        }
    }

    /// Also listens on a free port of 127.0.0.1 and returns its address, for tests of whole
    /// programs. The server's name in [`Self::fault`] is that address. Real sockets need real
    /// time.
    ///
    /// # Errors
    /// When no port can be bound.
    pub async fn listen(&self) -> std::io::Result<SocketAddr> {
        let listener = tokio::net::TcpListener::bind(("127.0.0.1", 0)).await?;
        let address = listener.local_addr()?;

        let shared = self.shared.clone();
        let end = self.end.clone();
        self.spawn(async move {
            loop {
                let Ok((stream, _)) = listener.accept().await else {
                    // No file descriptor is free at the moment.
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    continue;
                };

                let shared = shared.clone();
                let end = end.clone();
                let server = address.to_string();
                tokio::spawn(async move {
                    end.run_until_cancelled(serve::connection(shared, server, stream))
                        .await
                });
            }
        });
        Ok(address)
    }

    /// Returns the settings of a client of this registry with one server, `one:1`. Further servers,
    /// with any name, reach the same registry; faults distinguish them.
    pub fn builder(&self) -> ClientBuilder {
        let mut builder = Client::builder().server("one:1").dialer(self.dialer());
        // Ejections and response times follow tokio's time, which a test may pause.
        builder.clock = Clock::following(|| tokio::time::Instant::now().into_std());
        builder
    }

    /// Returns the dialer of this registry, which ignores the names of servers. For clients that
    /// only some faults should affect.
    #[must_use]
    pub fn dialer(&self) -> Dialer {
        Dialer::Memory(self.memory.clone())
    }

    /// Builds a client with default settings.
    ///
    /// # Errors
    /// As [`ClientBuilder::build`].
    pub fn client(&self) -> Result<Client, Error> {
        self.builder().build()
    }

    /// Applies a fault to all requests to `server` (any if empty) whose path has this prefix.
    /// `path` may begin with a method, as in `PUT /v1/kv`. Pending blocking queries are
    /// affected as well.
    pub fn fault(&self, server: &str, path: &str, fault: Fault) {
        self.add_fault(server, path, fault, None);
    }

    /// Applies a fault to the next `count` requests to `server` (any if empty) whose path has this
    /// prefix.
    pub fn fault_times(&self, server: &str, path: &str, fault: Fault, count: u32) {
        self.add_fault(server, path, fault, Some(count));
    }

    fn add_fault(&self, server: &str, path: &str, fault: Fault, times: Option<u32>) {
        let inner = &mut *self.shared.inner.lock();
        inner.faults.add(server, path, fault, times, &inner.state);
        self.shared.changed.send_replace(());
    }

    /// Ends all faults.
    pub fn heal(&self) {
        self.heal_server("");
    }

    /// Ends the faults that were requested for this server by name.
    pub fn heal_server(&self, server: &str) {
        self.shared.inner.lock().faults.heal(server);
        self.shared.changed.send_replace(());
    }

    /// Reads the state of the registry.
    pub fn look<T>(&self, look: impl FnOnce(&State) -> T) -> T {
        self.shared.with(Access::Read, |state| look(state))
    }

    /// Changes the state of the registry, and wakes blocking queries.
    pub fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        self.shared.with(Access::Write, change)
    }

    /// Adds a passing instance on 127.0.0.1.
    ///
    /// # Panics
    /// When the name or ID is invalid.
    pub fn add(&self, service: &str, id: &str, port: u16) {
        self.change(|state| state.add(service, id, port));
    }

    /// Removes an instance; false when there was none.
    pub fn remove(&self, id: &str) -> bool {
        self.change(|state| state.remove(id))
    }

    /// Sets the status of an instance's first check; false when there is none.
    pub fn set_status(&self, id: &str, status: CheckStatus, output: &str) -> bool {
        self.change(|state| state.set_status(id, status, output))
    }

    /// Returns whether an instance is registered.
    #[must_use]
    pub fn has(&self, id: &str) -> bool {
        self.look(|state| state.instance(id).is_some())
    }

    /// Deletes everything, including the index, like a registry that lost its disk.
    pub fn lose_data(&self) {
        self.change(State::lose_data);
    }

    /// Keeps the data and restarts the index, like a registry restored from a backup.
    pub fn reset_index(&self) {
        self.change(State::reset_index);
    }

    /// Sets whether new connections may use HTTP/2, with this number of streams. At the start they
    /// may not.
    pub fn speak_http2(&self, streams: Option<u32>) {
        self.shared.inner.lock().http2 = streams;
    }

    /// Returns the counts of connections and requests.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        self.shared.inner.lock().traffic
    }

    /// Waits until the received connections and requests satisfy `wanted`.
    ///
    /// # Panics
    /// When they do not after two minutes.
    pub async fn until_heard(&self, mut wanted: impl FnMut(&Self) -> bool) {
        reached(self.shared.traffic_changed.subscribe(), || wanted(self)).await;
    }

    /// Restores an earlier copy, obtained with `look(State::clone)`, and closes every connection,
    /// like a control node that restarts with older data. All TTLs start again.
    pub fn set_back(&self, copy: State) {
        self.change(|state| state.set_back(copy, tokio::time::Instant::now()));
        self.hang_up();
    }

    /// Closes every open connection. New ones are accepted.
    pub fn hang_up(&self) {
        std::mem::take(&mut self.shared.inner.lock().closed).cancel();
    }

    /// Returns the received requests in order: `server METHOD path?query`.
    #[must_use]
    pub fn log(&self) -> Vec<String> {
        self.shared.inner.lock().log.iter().cloned().collect()
    }

    /// Returns how many lines of the log contain this text.
    #[must_use]
    pub fn count(&self, part: &str) -> usize {
        self.shared
            .inner
            .lock()
            .log
            .iter()
            .filter(|line| line.contains(part))
            .count()
    }

    /// Waits until the state of the registry satisfies `wanted`.
    ///
    /// # Panics
    /// When it does not after two minutes.
    pub async fn until(&self, mut wanted: impl FnMut(&State) -> bool) {
        reached(self.shared.changed.subscribe(), || self.look(&mut wanted)).await;
    }
}

/// Checks a condition after every change until it is true.
async fn reached(mut changed: watch::Receiver<()>, mut is_true: impl FnMut() -> bool) {
    let wait = async {
        while !is_true() {
            // Cannot fail, because the registry holds the sender.
            let _ = changed.changed().await;
        }
    };
    let in_time = tokio::time::timeout(UNTIL_MAX, wait).await.is_ok();
    assert!(in_time, "the condition was not true within {UNTIL_MAX:?}");
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Registry")
            .field("index", &self.look(State::index))
            .finish_non_exhaustive()
    }
}
