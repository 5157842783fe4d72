//! The sockets of an edge, and the services behind them. They change while requests are in flight.
//!
//! A change has two steps, so that one that fails leaves everything as it was: `prepare` does all
//! that can fail, and `commit` puts it into effect. Owned by `edge`.
//!
//! A port of `upstream_ports` has one service. Here a port has many, and ports share them.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;

use callboard_proto::api::traffic::{EdgeRefusals, EdgeRoute};
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::sync::CancellationToken;

use super::fixed_ports::distribute;
use super::upstream_ports::Undiscovered;
use crate::clients::usage::Clients;
use crate::config::{Config, EdgeConfig, HostPattern, ListenAddress, Timeouts, UpstreamConfig};
use crate::edge::certificates::Certificates;
use crate::edge::plan::PortPlan;
use crate::edge::rules::{EdgePort, Parts, PortRules};
use crate::error::Error;
use crate::listeners::accept::OpenListener;
use crate::ports::bind::{bind, copy_sockets};
use crate::ports::inherited::Inherited;
use crate::ports::socket::BoundSocket;
use crate::routing::listener_target::ListenerTarget;
use crate::upstreams::directory::{Directory, PerWorker};

/// The open ports.
pub(super) struct EdgePorts {
    directory: Arc<Directory>,
    /// One for each worker.
    workers: Vec<UnboundedSender<OpenListener>>,
    pub(super) clients: Arc<Clients>,
    /// Bound sockets that no port has taken yet.
    spare: Inherited,
    /// Whether the HTTP routes compress their responses.
    compresses: bool,
    open: Vec<Port>,
    services: Vec<Service>,
}

struct Port {
    plan: PortPlan,
    /// The number that it has bound.
    number: u16,
    /// One for each worker.
    targets: Vec<Arc<EdgePort>>,
    closed: CancellationToken,
    /// Further handles to the listening sockets, for a process that replaces this one.
    sockets: Vec<BoundSocket>,
}

/// An open service. Routes with the same settings share it.
#[derive(Clone)]
struct Service {
    config: UpstreamConfig,
    timeouts: Timeouts,
    parts: PerWorker,
}

/// A change that can no longer fail.
pub(super) struct Prepared {
    ports: Vec<PreparedPort>,
    services: Vec<Service>,
}

struct PreparedPort {
    plan: PortPlan,
    number: u16,
    /// For a port that is not open yet: the sockets for the workers, and a copy of each.
    sockets: Option<[Vec<BoundSocket>; 2]>,
}

/// Binds the address of a port for each worker.
pub(super) fn bind_port(
    plan: &PortPlan,
    workers: usize,
    inherited: &mut Inherited,
) -> Result<(ListenAddress, Vec<BoundSocket>), Error> {
    bind(&socket_name(plan), &plan.listen.into(), workers, inherited)
}

/// The name of a port, for messages and for a process that takes its sockets.
pub(super) fn socket_name(plan: &PortPlan) -> String {
    format!("edge ({})", plan.name)
}

impl EdgePorts {
    pub(super) fn new(
        directory: Arc<Directory>,
        workers: Vec<UnboundedSender<OpenListener>>,
        spare: Inherited,
        compresses: bool,
    ) -> EdgePorts {
        EdgePorts {
            directory,
            workers,
            clients: Arc::default(),
            spare,
            compresses,
            open: Vec::new(),
            services: Vec::new(),
        }
    }

    /// Binds the new ports of `plans`, and opens their new services.
    pub(super) fn prepare(
        &mut self,
        plans: Vec<PortPlan>,
        config: &Config,
    ) -> Result<Prepared, Error> {
        let mut ports = Vec::new();
        for plan in plans {
            ports.push(self.prepare_port(plan)?);
        }

        // The services that stay come first, so that they keep their names.
        let wanted: Vec<_> = ports.iter().flat_map(|it| it.plan.upstreams()).collect();
        let mut services = self.services.clone();
        services.retain(|it| it.timeouts == config.timeouts && wanted.contains(&&it.config));
        for upstream in wanted {
            if !services.iter().any(|it| it.config == *upstream) {
                services.push(self.open_service(upstream, &services, config)?);
            }
        }
        Ok(Prepared { ports, services })
    }

    fn prepare_port(&mut self, plan: PortPlan) -> Result<PreparedPort, Error> {
        if let Some(port) = self.open.iter().find(|it| it.plan.has_socket_of(&plan)) {
            return Ok(PreparedPort {
                plan,
                number: port.number,
                sockets: None,
            });
        }

        let (address, bound) = bind_port(&plan, self.workers.len(), &mut self.spare)?;
        let copies = copy_sockets(&socket_name(&plan), &address, &bound)?;
        Ok(PreparedPort {
            number: address.tcp().unwrap_or(plan.listen).port(),
            plan,
            sockets: Some([bound, copies]),
        })
    }

    /// Opens a service. Metrics need a name for each, so a second one of a name gets a number.
    fn open_service(
        &self,
        upstream: &UpstreamConfig,
        others: &[Service],
        config: &Config,
    ) -> Result<Service, Error> {
        let is_taken = |label: &str| {
            others.iter().any(|it| it.parts[0].shared.label == label)
                || config.upstreams.iter().any(|it| it.label() == label)
        };
        let mut named = upstream.clone();
        let mut number = 1;
        while is_taken(&named.label()) {
            number += 1;
            named.name = Some(format!("{}#{number}", upstream.label()));
        }

        let opened = self.directory.prepare(&named, config.timeouts);
        Ok(Service {
            config: upstream.clone(),
            timeouts: config.timeouts,
            parts: opened.map_err(|source| Error::Upstream {
                name: named.label(),
                source,
            })?,
        })
    }

    /// Opens, changes and closes the ports. One that stays keeps its listener and its clients.
    pub(super) fn commit(
        &mut self,
        prepared: Prepared,
        config: &EdgeConfig,
        certificates: Option<&Arc<Certificates>>,
    ) {
        let Prepared { ports, services } = prepared;
        let upstream = |wanted: &UpstreamConfig| {
            let service = services.iter().find(|it| it.config == *wanted);
            service.expect("prepare has opened each").parts.clone()
        };

        // The rules of one port can name another, as the redirect to HTTPS does. So all are made
        // before any takes effect.
        let numbers: Vec<_> = ports.iter().map(|it| (&it.plan, it.number)).collect();
        let parts = Parts {
            config,
            certificates,
            compresses: self.compresses,
            ports: &numbers,
            upstream: &upstream,
        };
        let rules: Vec<_> = ports
            .iter()
            .map(|it| parts.rules(&it.plan, it.number))
            .collect();

        // What is left in `earlier` afterwards has no plan any more.
        let mut earlier = mem::take(&mut self.open);
        for (port, rules) in ports.into_iter().zip(rules) {
            let rules = Arc::new(rules);
            if let Some(sockets) = port.sockets {
                self.listen(port.plan, port.number, sockets, &rules);
                continue;
            }
            for mut open in earlier.extract_if(.., |it| it.plan.has_socket_of(&port.plan)) {
                open.set_rules(&rules);
                open.plan = port.plan.clone();
                self.open.push(open);
            }
        }

        for port in earlier {
            tracing::info!(name = port.plan.name, "closing a port of the edge");
            port.closed.cancel();
            // Its connections outlast it, and must not reach its services any more.
            port.set_rules(&Arc::new(PortRules::closed(config)));
        }

        let routed = services.iter().map(|it| it.parts.clone());
        self.directory.set_routed(routed.collect());
        self.services = services;
    }

    fn listen(
        &mut self,
        plan: PortPlan,
        number: u16,
        [bound, sockets]: [Vec<BoundSocket>; 2],
        rules: &Arc<PortRules>,
    ) {
        let mut targets = Vec::new();
        for worker in 0..self.workers.len() {
            let clients = Arc::clone(&self.clients);
            targets.push(Arc::new(EdgePort::new(worker, clients, Arc::clone(rules))));
        }
        // The edge reads the PROXY protocol itself, because only some peers send it.
        let expects_proxy_header = false;
        let listener_targets = targets.iter().cloned().map(ListenerTarget::Edge);
        let closed = distribute(bound, listener_targets, expects_proxy_header, &self.workers);

        tracing::info!(
            name = plan.name,
            address = %std::net::SocketAddr::new(plan.listen.ip(), number),
            tls = plan.tls.is_some(),
            "opened a port of the edge"
        );
        self.open.push(Port {
            plan,
            number,
            targets,
            closed,
            sockets,
        });
    }

    /// The hosts of the routes at ports with TLS.
    pub(super) fn https_hosts(&self) -> impl Iterator<Item = &HostPattern> {
        let with_tls = self.open.iter().filter(|port| port.plan.tls.is_some());
        with_tls
            .flat_map(|port| port.plan.routes())
            .map(|route| &route.host)
    }

    /// The routes of all ports, each once.
    pub(super) fn routes(&self) -> Vec<EdgeRoute> {
        let routes = self
            .open
            .iter()
            .flat_map(|port| port.plan.reported_routes(port.number));
        Vec::from_iter(BTreeSet::from_iter(routes))
    }

    /// What the ports have lately refused; none if nothing.
    pub(super) fn refusals(&self) -> Option<EdgeRefusals> {
        let mut refusals = EdgeRefusals::default();
        for port in &self.open {
            port.targets[0].report_refusals(&mut refusals);
        }
        (refusals != EdgeRefusals::default()).then_some(refusals)
    }

    /// Closes the inherited sockets that no port has taken.
    pub(super) fn close_spare(&mut self) {
        mem::take(&mut self.spare).close_rest();
    }

    /// The listening sockets, with the names of their ports.
    pub(super) fn sockets(&self) -> impl Iterator<Item = (String, &BoundSocket)> {
        self.open.iter().flat_map(|port| {
            let sockets = port.sockets.iter();
            sockets.map(|socket| (socket_name(&port.plan), socket))
        })
    }

    /// Closes the handles to the listening sockets, so that each closes with its worker.
    pub(super) fn release_sockets(&mut self) {
        for port in &mut self.open {
            port.sockets.clear();
        }
    }

    /// Waits until the catalog has reported every service, and the rules for it.
    pub(super) async fn wait_for_discovery(&self) -> Result<(), Undiscovered> {
        for service in &self.services {
            Undiscovered::check(&service.parts).await?;
        }
        Ok(())
    }
}

impl Port {
    fn set_rules(&self, rules: &Arc<PortRules>) {
        for target in &self.targets {
            target.set_rules(Arc::clone(rules));
        }
    }
}
