//! The local ports of the configured upstreams: opened at the start, and changed while requests are
//! in flight when the settings are read again.
//!
//! A port whose settings changed keeps its listener and its client connections; their next requests
//! follow the new settings. Owned by `running`.

use std::sync::Arc;

use parking_lot::RwLock;
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::sync::CancellationToken;

use super::fixed_ports::distribute;
use crate::config::{ListenAddress, Timeouts, UpstreamConfig};
use crate::error::Error;
use crate::listeners::accept::OpenListener;
use crate::ports::bind::{bind, copy_sockets};
use crate::ports::inherited::Inherited;
use crate::ports::socket::BoundSocket;
use crate::routing::listener_target::ListenerTarget;
use crate::upstreams::directory::{Directory, PerWorker};
use crate::upstreams::upstream::WorkerUpstream;

/// The instances of a service are still unknown after the time that a first request would wait.
#[derive(Debug, thiserror::Error)]
#[error("no control node has responded to the query for service {service}")]
pub(crate) struct Undiscovered {
    service: String,
}

impl Undiscovered {
    /// Waits until the catalog has reported the service of each worker's part, and the rules for it.
    pub(super) async fn check(parts: &[Arc<WorkerUpstream>]) -> Result<(), Undiscovered> {
        for part in parts {
            if !part.discover().await {
                let service = part.shared.label.clone();
                return Err(Undiscovered { service });
            }
        }
        Ok(())
    }
}

/// The open ports.
pub(crate) struct Ports {
    directory: Arc<Directory>,
    /// One for each worker.
    workers: Vec<UnboundedSender<OpenListener>>,
    open: Vec<Port>,
    timeouts: Timeouts,
}

struct Port {
    config: UpstreamConfig,
    /// One for each worker.
    targets: Vec<Arc<RwLock<Arc<WorkerUpstream>>>>,
    closed: CancellationToken,
    /// Further handles to the listening sockets, for a process that replaces this one.
    sockets: Vec<BoundSocket>,
}

impl Ports {
    /// `workers` receive the listeners.
    pub(crate) fn new(
        directory: Arc<Directory>,
        workers: Vec<UnboundedSender<OpenListener>>,
        timeouts: Timeouts,
    ) -> Ports {
        Ports {
            directory,
            workers,
            open: Vec::new(),
            timeouts,
        }
    }

    /// Binds the address of an upstream for each worker.
    pub(crate) fn bind(
        config: &UpstreamConfig,
        workers: usize,
        inherited: &mut Inherited,
    ) -> Result<(ListenAddress, Vec<BoundSocket>), Error> {
        bind(&name(config), &config.listen, workers, inherited)
    }

    /// Serves the upstreams on their bound addresses.
    pub(crate) fn start(
        &mut self,
        wanted: &[UpstreamConfig],
        bound: Vec<Vec<BoundSocket>>,
    ) -> Result<(), Error> {
        let mut bound = bound.into_iter();
        self.apply(wanted, self.timeouts, |_| {
            Ok(bound.next().unwrap_or_default())
        })
    }

    /// The listening sockets, with the names of their ports.
    pub(crate) fn sockets(&self) -> impl Iterator<Item = (String, &BoundSocket)> {
        self.open.iter().flat_map(|port| {
            port.sockets
                .iter()
                .map(|socket| (name(&port.config), socket))
        })
    }

    /// Closes the handles to the listening sockets, so that each closes with its worker.
    pub(crate) fn release_sockets(&mut self) {
        for port in &mut self.open {
            port.sockets.clear();
        }
    }

    /// Waits until the catalog has reported every service, and the rules for it.
    pub(crate) async fn wait_for_discovery(&self) -> Result<(), Undiscovered> {
        for port in &self.open {
            let parts: PerWorker = port
                .targets
                .iter()
                .map(|target| Arc::clone(&target.read()))
                .collect();
            Undiscovered::check(&parts).await?;
        }
        Ok(())
    }

    /// Opens, changes and closes ports so that they match the settings.
    ///
    /// # Errors
    /// When an upstream cannot be opened or its address cannot be bound; nothing was changed then.
    pub(crate) fn reload(
        &mut self,
        wanted: &[UpstreamConfig],
        timeouts: Timeouts,
    ) -> Result<(), Error> {
        let workers = self.workers.len();
        self.apply(wanted, timeouts, |config| {
            let (_, sockets) = Ports::bind(config, workers, &mut Inherited::default())?;
            Ok(sockets)
        })
    }

    /// Prepares everything that can fail, and only then changes the ports. `bind` supplies the
    /// sockets of a new port.
    fn apply(
        &mut self,
        wanted: &[UpstreamConfig],
        timeouts: Timeouts,
        mut bind: impl FnMut(&UpstreamConfig) -> Result<Vec<BoundSocket>, Error>,
    ) -> Result<(), Error> {
        let mut upstreams = Vec::new();
        let mut added = Vec::new();
        for config in wanted {
            let port = self.open.iter().find(|port| port.serves(config));
            let parts = self.reuse_or_open(port, config, timeouts)?;
            if port.is_none() {
                let bound = bind(config)?;
                added.push((Port::new(config, &parts, &bound)?, bound));
            }
            upstreams.push(parts);
        }

        // Nothing fails from here on. A port that stays keeps its listener and its clients.
        self.timeouts = timeouts;
        self.open.retain_mut(|port| {
            let Some(index) = wanted.iter().position(|config| port.serves(config)) else {
                port.close();
                return false;
            };
            port.config = wanted[index].clone();
            port.set_targets(&upstreams[index]);
            true
        });
        for (port, bound) in added {
            self.listen(port, bound);
        }
        self.directory.configure(upstreams, timeouts);
        Ok(())
    }

    /// Returns the upstream of `port` if its settings are unchanged, so that it keeps its
    /// connections and counters. Otherwise opens a new one.
    fn reuse_or_open(
        &self,
        port: Option<&Port>,
        config: &UpstreamConfig,
        timeouts: Timeouts,
    ) -> Result<PerWorker, Error> {
        if let Some(port) = port
            && port.config == *config
            && timeouts == self.timeouts
        {
            let parts = port.targets.iter().map(|target| Arc::clone(&target.read()));
            return Ok(parts.collect());
        }

        self.directory
            .prepare(config, timeouts)
            .map_err(|source| Error::Upstream {
                name: config.label(),
                source,
            })
    }

    /// Gives the sockets of a port to the workers.
    fn listen(&mut self, mut port: Port, bound: Vec<BoundSocket>) {
        let address = bound
            .first()
            .and_then(|socket| socket.address().ok())
            .map(tracing::field::display);

        let expects_proxy_header = false;
        let targets = port.targets.iter().cloned().map(ListenerTarget::Upstream);
        port.closed = distribute(bound, targets, expects_proxy_header, &self.workers);

        tracing::info!(service = port.config.label(), address, "opened a port");
        self.open.push(port);
    }
}

impl Port {
    fn new(
        config: &UpstreamConfig,
        parts: &[Arc<WorkerUpstream>],
        bound: &[BoundSocket],
    ) -> Result<Port, Error> {
        let sockets = copy_sockets(&name(config), &config.listen, bound)?;

        let targets = parts
            .iter()
            .map(|part| Arc::new(RwLock::new(Arc::clone(part))));
        let port = Port {
            config: config.clone(),
            targets: targets.collect(),
            closed: CancellationToken::new(),
            sockets,
        };
        // The targets are right already, but each part has to learn its port.
        port.set_targets(parts);
        Ok(port)
    }

    fn close(&self) {
        tracing::info!(
            service = self.config.label(),
            address = %self.config.listen,
            "closing a port"
        );
        self.closed.cancel();
    }

    /// Returns whether this is the port of an upstream. Its address decides, so it can pass to
    /// another service.
    fn serves(&self, config: &UpstreamConfig) -> bool {
        self.config.listen == config.listen
            && (!config.listen.is_any_port() || self.config.label() == config.label())
    }

    /// Sends the next requests of each worker to its part of an upstream.
    fn set_targets(&self, parts: &[Arc<WorkerUpstream>]) {
        for (target, part) in self.targets.iter().zip(parts) {
            part.attach(target);
            *target.write() = Arc::clone(part);
        }
    }
}

/// The name of a port, for messages and for a process that takes its sockets.
fn name(config: &UpstreamConfig) -> String {
    format!("upstream {}", config.label())
}
