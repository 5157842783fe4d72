//! The local ports of the configured upstreams: opened at the start, and changed while requests are in flight when the
//! settings are read again.
//!
//! A port whose settings changed keeps its listener and its client connections; their next requests follow the new
//! settings. Owned by `server`.

use std::sync::Arc;

use parking_lot::RwLock;
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::sync::CancellationToken;

use super::bind::bind;
use super::inherited::Inherited;
use super::socket::BoundSocket;
use crate::clients::accept::{ListenerTarget, OpenListener};
use crate::config::{ListenAddress, Timeouts, UpstreamConfig};
use crate::error::Error;
use crate::upstreams::directory::Directory;
use crate::upstreams::upstream::WorkerUpstream;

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
        Ports { directory, workers, open: Vec::new(), timeouts }
    }

    /// Binds the address of an upstream for each worker.
    pub(crate) fn bind(
        config: &UpstreamConfig,
        workers: usize,
        inherited: &mut Inherited,
    ) -> Result<(ListenAddress, Vec<BoundSocket>), Error> {
        bind(&name(config), &config.listen, workers, inherited)
    }

    /// Serves an upstream on its bound address.
    pub(crate) fn open(&mut self, config: UpstreamConfig, bound: Vec<BoundSocket>) -> Result<(), Error> {
        let locals = self.directory.configured(&config, self.timeouts).map_err(Error::Client)?;
        let closed = CancellationToken::new();
        let sockets = bound.iter().map(BoundSocket::try_clone).collect::<Result<_, _>>();
        let sockets = sockets.map_err(|source| Error::Listen {
            what: name(&config),
            address: config.listen.to_string(),
            source,
        })?;
        let targets: Vec<_> = locals.into_iter().map(|local| Arc::new(RwLock::new(local))).collect();
        // There may be more sockets than workers.
        for (bound, (target, worker)) in bound.into_iter().zip(targets.iter().zip(&self.workers).cycle()) {
            let target = Arc::new(ListenerTarget::Upstream(Arc::clone(target)));
            // A worker that has ended ends the server as well.
            let _ = worker.send(OpenListener { bound, target, closed: closed.clone(), expects_header: false });
        }
        self.open.push(Port { config, targets, closed, sockets });
        Ok(())
    }

    /// The listening sockets, with the names of their ports.
    pub(crate) fn sockets(&self) -> impl Iterator<Item = (String, &BoundSocket)> {
        self.open.iter().flat_map(|port| port.sockets.iter().map(|socket| (name(&port.config), socket)))
    }

    /// Closes the handles to the listening sockets, so that each closes with its worker.
    pub(crate) fn release_sockets(&mut self) {
        self.open.iter_mut().for_each(|port| port.sockets.clear());
    }

    /// Waits until the catalog has reported every service, and the rules for it. Returns the name of one that is unknown
    /// after the time that a first request would wait.
    pub(crate) async fn discovered(&self) -> Result<(), String> {
        for port in &self.open {
            for target in &port.targets {
                let local = Arc::clone(&target.read());
                local.wait_until_discovered().await;
                if !local.upstream.is_discovered() {
                    return Err(port.config.service.clone());
                }
            }
        }
        Ok(())
    }

    /// Opens, changes and closes ports so that they match the settings.
    ///
    /// # Errors
    /// When an address cannot be bound; nothing was changed then.
    pub(crate) fn reload(&mut self, wanted: &[UpstreamConfig], timeouts: Timeouts) -> Result<(), Error> {
        let is_same = |port: &Port, wanted: &UpstreamConfig| {
            port.config.service == wanted.service && port.config.listen == wanted.listen
        };
        let mut new = Vec::new();
        for config in wanted {
            if !self.open.iter().any(|port| is_same(port, config)) {
                new.push((config, Ports::bind(config, self.workers.len(), &mut Inherited::default())?));
            }
        }
        let all_changed = timeouts != self.timeouts;
        self.timeouts = timeouts;
        self.open.retain(|port| {
            let keep = wanted.iter().any(|config| is_same(port, config));
            if !keep {
                tracing::info!(service = port.config.service, address = %port.config.listen, "closing a port");
                port.closed.cancel();
                if !wanted.iter().any(|config| config.service == port.config.service) {
                    self.directory.close(&port.config.service);
                }
            }
            keep
        });
        for port in &mut self.open {
            let Some(config) = wanted.iter().find(|config| is_same(port, config)) else { continue };
            if *config != port.config || all_changed {
                let locals = self.directory.configured(config, timeouts).map_err(Error::Client)?;
                for (target, local) in port.targets.iter().zip(locals) {
                    *target.write() = local;
                }
                port.config = config.clone();
            }
        }
        for (config, (address, bound)) in new {
            self.open(config.clone(), bound)?;
            tracing::info!(service = config.service, %address, "opened a port");
        }
        Ok(())
    }
}

/// The name of a port, for messages and for a process that takes its sockets.
fn name(config: &UpstreamConfig) -> String {
    format!("upstream {}", config.service)
}
