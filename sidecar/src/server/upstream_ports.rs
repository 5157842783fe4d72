//! The local ports of the configured upstreams: opened at the start, and changed while requests are
//! in flight when the settings are read again.
//!
//! A port whose settings changed keeps its listener and its client connections; their next requests
//! follow the new settings. Owned by `server`.

use std::sync::Arc;

use parking_lot::RwLock;
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::sync::CancellationToken;

use crate::config::{ListenAddress, Timeouts, UpstreamConfig};
use crate::error::Error;
use crate::listeners::accept::{ListenerTarget, OpenListener};
use crate::ports::bind::bind;
use crate::ports::inherited::Inherited;
use crate::ports::socket::BoundSocket;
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
        self.open.iter_mut().for_each(|port| port.sockets.clear());
    }

    /// Waits until the catalog has reported every service, and the rules for it. Returns the name
    /// of one that is unknown after the time that a first request would wait.
    pub(crate) async fn discovered(&self) -> Result<(), String> {
        for port in &self.open {
            for target in &port.targets {
                let local = Arc::clone(&target.read());
                if !local.discover().await {
                    return Err(port.config.label());
                }
            }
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
            Ok(Ports::bind(config, workers, &mut Inherited::default())?.1)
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
            let locals =
                match port.filter(|port| port.config == *config && timeouts == self.timeouts) {
                    Some(port) => port
                        .targets
                        .iter()
                        .map(|target| Arc::clone(&target.read()))
                        .collect(),
                    None => self.directory.prepare(config, timeouts).map_err(|source| {
                        Error::Upstream {
                            name: config.label(),
                            source,
                        }
                    })?,
                };
            if port.is_none() {
                let bound = bind(config)?;
                added.push((Port::new(config, &locals, &bound)?, bound));
            }
            upstreams.push(locals);
        }

        self.timeouts = timeouts;
        self.open.retain_mut(|port| {
            let Some((config, locals)) = wanted
                .iter()
                .zip(&upstreams)
                .find(|(config, _)| port.serves(config))
            else {
                tracing::info!(
                    service = port.config.label(),
                    address = %port.config.listen,
                    "closing a port"
                );
                port.closed.cancel();
                return false;
            };
            port.config = config.clone();
            port.lead_to(locals);
            true
        });
        for (port, bound) in added {
            self.listen(port, bound);
        }
        self.directory.configure(upstreams, timeouts);
        Ok(())
    }

    /// Gives the sockets of a port to the workers. There may be more sockets than workers.
    fn listen(&mut self, port: Port, bound: Vec<BoundSocket>) {
        let address = bound
            .first()
            .and_then(|socket| socket.address().ok())
            .map(tracing::field::display);
        for (bound, (target, worker)) in bound
            .into_iter()
            .zip(port.targets.iter().zip(&self.workers).cycle())
        {
            let target = Arc::new(ListenerTarget::Upstream(Arc::clone(target)));
            // A worker that has ended ends the server as well.
            let _ = worker.send(OpenListener {
                bound,
                target,
                closed: port.closed.clone(),
                expects_header: false,
            });
        }
        tracing::info!(service = port.config.label(), address, "opened a port");
        self.open.push(port);
    }
}

impl Port {
    fn new(
        config: &UpstreamConfig,
        locals: &[Arc<WorkerUpstream>],
        bound: &[BoundSocket],
    ) -> Result<Port, Error> {
        let failed = |source| Error::Listen {
            what: name(config),
            address: config.listen.to_string(),
            source,
        };
        let port = Port {
            config: config.clone(),
            targets: locals
                .iter()
                .map(|local| Arc::new(RwLock::new(Arc::clone(local))))
                .collect(),
            closed: CancellationToken::new(),
            sockets: bound
                .iter()
                .map(BoundSocket::try_clone)
                .collect::<Result<_, _>>()
                .map_err(failed)?,
        };
        port.lead_to(locals);
        Ok(port)
    }

    /// Returns whether this is the port of an upstream. Its address decides, so it can pass to
    /// another service.
    fn serves(&self, config: &UpstreamConfig) -> bool {
        self.config.listen == config.listen
            && (!config.listen.is_any_port() || self.config.label() == config.label())
    }

    fn lead_to(&self, locals: &[Arc<WorkerUpstream>]) {
        for (target, local) in self.targets.iter().zip(locals) {
            local.attach(target);
            *target.write() = Arc::clone(local);
        }
    }
}

/// The name of a port, for messages and for a process that takes its sockets.
fn name(config: &UpstreamConfig) -> String {
    format!("upstream {}", config.label())
}
