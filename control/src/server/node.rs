//! The phase of a start that builds the parts of a node on its cluster. None of them runs yet, and
//! none may wait for another node: this one receives no Raft messages until [`Node::rpc_handlers`]
//! are served.

use std::sync::Arc;

use arc_swap::ArcSwap;
use callboard_api::{Api, Parts, Reload, read_locally, routes};
use callboard_cluster::acl::Acl;
use callboard_cluster::identity::Identity;
use callboard_cluster::links::Links;
use callboard_cluster::tasks::Tasks;
use callboard_cluster::{Cluster, RpcHandlers};
use callboard_node::change_log::ChangeLog;
use callboard_node::connect::{AgentIssuer, Authority};
use callboard_node::datacenters::copies::Copies;
use callboard_node::datacenters::replication::Replication;
use callboard_node::definitions::config_services::{ConfigServices, lacks_local_state};
use callboard_node::dns::Finder;
use callboard_node::event::Events;
use callboard_node::exec::Exec;
use callboard_node::health::check::{CheckSettings, Checks};
use callboard_node::health::session::{SessionSettings, Sessions};
use callboard_node::local_state::{Folder, LocalState};
use callboard_node::scheduled_snapshots::ScheduledSnapshots;
use callboard_node::telemetry::Telemetry;
use callboard_proto::api::event::UserEvent;
use callboard_registry::HistoryLimits;
use callboard_xds::{OtherDatacenters, Xds};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::hooks::{
    reload_certificates, reload_definitions, reload_history, reload_http_limits, reload_identity,
    reload_log_level, reload_tokens, reload_watches,
};
use super::options::{authority_options, identity};
use super::prepare::{Prepared, data_folder};
use super::process::Process;
use super::reload::Reloader;
use super::settings;
use super::watches::Watches;
use crate::config::Config;
use crate::error::Error;

/// What the parts of a node are built on.
pub(super) struct Foundation {
    pub(super) config: Arc<Config>,
    pub(super) cluster: Cluster,
    pub(super) links: Links,
    pub(super) acl: Arc<Acl>,
    /// The owner of the tasks that end with `stop`, before the cluster is shut down.
    pub(super) tasks: Tasks,
    pub(super) stop: CancellationToken,
}

/// The parts of a node.
pub(super) struct Node {
    pub(super) config: Arc<Config>,
    /// It also holds the parts that handlers use.
    pub(super) api: Arc<Api>,
    pub(super) xds: Arc<Xds>,
    pub(super) services: Arc<ConfigServices>,
    pub(super) reloader: Arc<Reloader>,
    pub(super) watches: Arc<Watches>,
    pub(super) history_limits: watch::Receiver<HistoryLimits>,
    /// The calls for remote execution, if that is on, until their task takes them.
    pub(super) exec_calls: Option<mpsc::Receiver<UserEvent>>,
    pub(super) tasks: Tasks,
}

/// The services and checks of this host.
struct Host {
    identity: Arc<Identity>,
    checks: Checks,
    local: LocalState,
    services: Arc<ConfigServices>,
}

impl Node {
    /// Builds the parts of a node on its opened cluster and connects them: the local services and
    /// checks, the hooks for a reload, the state of the HTTP API, and xDS. The caller starts their
    /// tasks. The audit log moves out of `prepared` into the API.
    pub(super) async fn build(
        foundation: Foundation,
        prepared: &mut Prepared,
        process: Process,
    ) -> Result<Node, Error> {
        let host = Host::open(&foundation, prepared).await?;
        let Foundation {
            config,
            cluster,
            links,
            acl,
            tasks,
            stop,
        } = foundation;
        cluster.quota().set_max(config.limits.registry_max as u64);
        let limits = Arc::new(ArcSwap::from_pointee(settings::http_limits(&config)));
        let watches = Arc::new(Watches::new(tasks.clone(), stop.clone()));

        // A reload runs the hooks in this order.
        let mut reloader = Reloader::new(process.flags, config.clone());
        reload_log_level(&mut reloader, process.log_level);
        reload_http_limits(&mut reloader, limits.clone(), cluster.clone());
        reload_identity(&mut reloader, host.identity.clone(), cluster.clone());
        reload_tokens(&mut reloader, acl.clone());
        reload_certificates(&mut reloader, prepared.certificates.all.clone());
        reload_definitions(&mut reloader, host.services.clone());
        let history_limits = reload_history(&mut reloader, config.history);
        reload_watches(&mut reloader, watches.clone());
        let reloader = Arc::new(reloader);

        let ttl_min = config.session_ttl_min;
        let sessions = Sessions::new(cluster.clone(), SessionSettings { ttl_min });
        let authority = Authority::new(cluster.clone(), authority_options(&config, &host.identity));
        // The channel passes the user events that announce a remote execution to the task that runs
        // it.
        let (exec_sender, exec_calls) = config.remote_exec.then(Exec::calls).unzip();
        // Copies of the services of other datacenters, which stay readable while a link is down.
        let copies = Copies::open(
            cluster.clone(),
            links.clone(),
            acl.clone(),
            data_folder(&config).map(|folder| folder.join("copies")),
            stop.clone(),
        );
        let replication = Replication::new(
            cluster.clone(),
            links.clone(),
            acl.clone(),
            authority.clone(),
        );

        let api = Api::new(Parts {
            // Like a TTL check, a session can end with its presence: a request that its process
            // keeps open.
            sessions: sessions.with_presences_of(&host.checks),
            events: Events::new(
                cluster.clone(),
                host.identity.node_name.clone(),
                exec_sender,
            ),
            snapshots: ScheduledSnapshots::new(cluster.clone(), config.snapshots.clone()),
            cluster,
            links,
            copies,
            replication,
            local: host.local,
            checks: host.checks,
            authority,
            changes: ChangeLog::default(),
            traffic: Arc::default(),
            certificates: prepared.certificates.all.clone(),
            audit_log: prepared.audit_log.take(),
            audits_heartbeats: config.audits_heartbeats,
            acl,
            identity: host.identity,
            telemetry: Telemetry::new(routes(), settings::naming(&config)),
            sidecar_ports: sidecar_ports(&config),
            limits,
            monitor: process.monitor,
            read_locally,
            reload: reload_by(reloader.clone()),
            stop,
            leave: CancellationToken::new(),
        });

        Ok(Node {
            xds: xds(&api, &config),
            config,
            api,
            services: host.services,
            reloader,
            watches,
            history_limits,
            exec_calls,
            tasks,
        })
    }

    /// Looks up names for DNS.
    pub(super) fn finder(&self) -> Finder {
        Finder {
            cluster: self.api.cluster.clone(),
            acl: self.api.acl.clone(),
            copies: self.api.copies.clone(),
        }
    }

    /// The parts that respond to other nodes.
    pub(super) fn rpc_handlers(&self) -> RpcHandlers {
        let api = &self.api;
        let issuer = AgentIssuer {
            authority: api.authority.clone(),
            acl: api.acl.clone(),
        };
        RpcHandlers {
            sessions: Some(Arc::new(api.sessions.clone())),
            checks: Some(Arc::new(api.checks.clone())),
            access_control: Some(api.clone()),
            name_lookup: Some(self.finder().for_agents()),
            streams: Some(callboard_xds::answer_agents(self.xds.clone())),
            issuer: self
                .config
                .auto_encrypt
                .issues
                .then(|| Arc::new(issuer) as _),
        }
    }
}

impl Host {
    /// Opens what this node keeps about its own services and checks in the data directory.
    async fn open(foundation: &Foundation, prepared: &Prepared) -> Result<Host, Error> {
        let Foundation {
            config,
            cluster,
            acl,
            ..
        } = foundation;
        let addresses = prepared.addresses;
        let ports = (addresses.http, addresses.dns);
        let identity = Arc::new(identity(config, cluster, ports, addresses.grpc));
        let check_settings = CheckSettings {
            scripts: config.scripts,
            update_interval: config.check_update_interval,
            output_max: config.check_output_max,
            ..CheckSettings::default()
        };
        let checks = Checks::new(cluster.clone(), check_settings, acl.clone());

        // The file lists the ids that were registered from the configuration. It also shows whether
        // a Callboard release without local state ran last, which leaves the stored state outdated.
        let definitions_file = data_folder(config).map(|folder| folder.join("definitions.json"));
        let state_folder = data_folder(config).map(|folder| Folder {
            path: folder.join("local-state"),
            outdated: definitions_file.as_deref().is_some_and(lacks_local_state),
        });
        let local =
            LocalState::open(cluster.clone(), acl.clone(), identity.clone(), state_folder).await;
        let local = local.map_err(Error::LocalState)?;
        // On a client agent this deletes a former copy of the registry, so it comes after the local
        // state has taken its rows from there.
        cluster.follow_servers();

        let services = ConfigServices::open(
            local.clone(),
            checks.clone(),
            identity.clone(),
            sidecar_ports(config),
            definitions_file,
        )?;
        Ok(Host {
            identity,
            checks,
            local,
            services: Arc::new(services),
        })
    }
}

fn sidecar_ports(config: &Config) -> (u16, u16) {
    let ports = &config.net.sidecar_ports;
    (ports.first, ports.last)
}

fn xds(api: &Api, config: &Config) -> Arc<Xds> {
    Xds::new(
        api.cluster.clone(),
        api.acl.clone(),
        api.authority.clone(),
        api.identity.clone(),
        api.telemetry.clone(),
        OtherDatacenters {
            copies: api.copies.clone(),
            translates_addresses: config.http.translate_addresses,
        },
        api.stop.clone(),
    )
}

/// The reload that the API offers.
fn reload_by(reloader: Arc<Reloader>) -> Reload {
    Arc::new(move || {
        let reloader = reloader.clone();
        Box::pin(async move {
            let reloaded = reloader.reload().await;
            reloaded.map(|_| ()).map_err(|error| error.to_string())
        })
    })
}
