//! Starts every part of a control node in order, and stops them again.
//!
//! Sockets come first, so that a port in use is reported at once; then the registry; then the parts
//! that read it.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use callboard_api::{Api, AuditLog, HttpListener, Parts, read_locally, routes, serve};
use callboard_cluster::acl::Acl;
use callboard_cluster::auto_encrypt::AutoEncrypt;
use callboard_cluster::links::Links;
use callboard_cluster::sockets::Listener;
use callboard_cluster::{
    Cluster, RpcHandlers, acl, expire_decisions, private_files, retry_join, state_expiry, tls,
    trim_history,
};
use callboard_consensus::Role;
use callboard_node::change_log::ChangeLog;
use callboard_node::check::{CheckSettings, Checks, watch_with};
use callboard_node::config_services::{ConfigServices, lacks_local_state};
use callboard_node::connect::{AgentIssuer, Authority};
use callboard_node::consul_data::{ConsulData, is_of_consul_server};
use callboard_node::copies::{Copies, Origin};
use callboard_node::event::Events;
use callboard_node::exec::Exec;
use callboard_node::local_state::{self, Folder, LocalState};
use callboard_node::presence_loss;
use callboard_node::replication::Replication;
use callboard_node::scheduled_snapshots::ScheduledSnapshots;
use callboard_node::session::{SessionSettings, Sessions};
use callboard_node::telemetry::Telemetry;
use callboard_node::traffic::publish_verdicts;
use callboard_node::{change_log, connect, dns, event, exec, session, telemetry};
use callboard_proto::NodeName;
use callboard_registry::Topic;
use callboard_xds::{GrpcListener, Xds};
use tokio::time::error::Elapsed;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, warn};

use super::certificates::Certificates;
use super::hooks::{
    definition_rows, reload_certificates, reload_definitions, reload_history, reload_http_limits,
    reload_identity, reload_log_level, reload_tokens, reload_watches,
};
use super::initial_token::InitialToken;
use super::open_access::{warn_of_anonymous_writes, warn_of_open_access};
use super::options::{acl_settings, authority_options, cluster_options, dns_options, identity};
use super::port_report;
use super::process::Process;
use super::rotated_file::RotatedFile;
use super::self_registration::keep_registered;
use crate::config::{ClusterSettings, Config};
use crate::error::Error;
use crate::server::listen::Listeners;
use crate::server::reload::Reloader;
use crate::server::watches::Watches;
use crate::server::{service_manager, settings, token_files, wan};

/// What becomes of the membership of a node that stops.
#[derive(Debug, Clone, Copy)]
pub enum Departure {
    /// It stays a member, and counts as failed until it returns.
    Stay,
    /// It leaves with its services.
    Leave,
    /// It leaves when the other members notice that it is down.
    LeaveUnlessRestarted,
}

/// A running control node.
pub struct Server {
    /// The first HTTP address; `None` if HTTP is off or only on Unix sockets.
    pub http: Option<SocketAddr>,
    /// The first HTTPS address.
    pub https: Option<SocketAddr>,
    /// The first DNS address.
    pub dns: Option<SocketAddr>,
    /// Reloads the configuration.
    pub reloader: Arc<Reloader>,
    node_name: NodeName,
    cluster: Cluster,
    local: LocalState,
    tasks: TaskTracker,
    stop: CancellationToken,
    leave: CancellationToken,
    leave_later: CancellationToken,
}

impl Server {
    /// Starts a control node. It serves clients when this returns.
    ///
    /// # Errors
    /// If the data directory or a socket cannot be used. Everything that was started is stopped
    /// again.
    #[expect(
        clippy::too_many_lines,
        reason = "it builds the parts of a node in their order, and each needs several earlier ones"
    )]
    pub async fn start(
        config: Config,
        listeners: Listeners,
        process: Process,
        stop: CancellationToken,
    ) -> Result<Server, Error> {
        let config = Arc::new(config);
        let consul = consul_data(&config)?;
        warn_of_open_access(&config);
        secure_data_folder(&config);
        let audit_log = audit_log(&config)?;
        let http = listeners.http_address().map_err(|source| Error::Socket {
            what: "HTTP",
            source,
        })?;
        let https = listeners.https_address().map_err(|source| Error::Socket {
            what: "HTTPS",
            source,
        })?;
        let mut certificates = Certificates::load(&config);
        if let Some(error) = certificates.errors.pop() {
            return Err(error);
        }
        for warning in &certificates.warnings {
            warn!(setting = warning, "setting should be changed");
        }
        let auto_encrypt = certificates
            .auto_encrypt(&config)
            .inspect(AutoEncrypt::restore);
        let dns_address = listeners.dns_address().map_err(|source| Error::Socket {
            what: "DNS",
            source,
        })?;
        let grpc = listeners.grpc_addresses().map_err(|source| Error::Socket {
            what: "gRPC",
            source,
        })?;
        let acl = Acl::new(acl_settings(&config))?;
        let rpc_tls = certificates.rpc.clone();
        let node_id = consul.as_ref().and_then(ConsulData::node_id);
        let wan_port = wan::open(&config);
        let mut options = cluster_options(
            &config,
            node_id,
            listeners.rpc,
            listeners.gossip,
            rpc_tls,
            acl.tokens(),
        )?;
        options.network.wan_port = wan_port
            .as_ref()
            .map_or(config.net.serf_wan_port, Listener::port);
        let (cluster, rpc) = Cluster::start(options).await?;
        let links = Links::new(
            cluster.clone(),
            wan::link_options(&config, &wan_port, certificates.links.clone()),
        );
        let acl = Arc::new(acl.in_cluster(cluster.clone()));
        // The first start has created files.
        secure_data_folder(&config);
        let identity = Arc::new(identity(&config, &cluster, (http, dns_address), grpc));
        let telemetry = Telemetry::new(routes(), settings::naming(&config));
        let check_settings = CheckSettings {
            scripts: config.scripts,
            update_interval: config.check_update_interval,
            output_max: config.check_output_max,
            ..CheckSettings::default()
        };
        let checks = Checks::new(cluster.clone(), check_settings, acl.clone());
        let sessions = Sessions::new(
            cluster.clone(),
            SessionSettings {
                ttl_min: config.session_ttl_min,
            },
        )
        .with_presences_of(&checks);
        let authority = Authority::new(cluster.clone(), authority_options(&config, &identity));
        let (call, calls) = Exec::calls();
        let events = Events::new(
            cluster.clone(),
            identity.node_name.clone(),
            config.remote_exec.then_some(call),
        );
        cluster.quota().set_max(config.limits.registry_max as u64);
        let limits = Arc::new(ArcSwap::from_pointee(settings::http_limits(&config)));
        let folder = config.data_dir.as_ref().filter(|_| !config.dev);
        let list = folder.map(|folder| folder.join("definitions.json"));
        let state = folder.map(|folder| Folder {
            path: folder.join("local-state"),
            outdated: list.as_deref().is_some_and(lacks_local_state),
        });
        let local = LocalState::open(cluster.clone(), acl.clone(), identity.clone(), state).await;
        let local = local.map_err(Error::LocalState)?;
        // The local state has adopted its rows from the old copy of the registry, which may be
        // deleted.
        cluster.follow_servers();
        let services = Arc::new(ConfigServices::open(
            local.clone(),
            checks.clone(),
            identity.clone(),
            (
                config.net.sidecar_ports.first,
                config.net.sidecar_ports.last,
            ),
            list,
        )?);
        let mut reloader = Reloader::new(process.flags, config.clone());
        reload_log_level(&mut reloader, process.log_level);
        reload_http_limits(&mut reloader, limits.clone(), cluster.clone());
        reload_identity(&mut reloader, identity.clone(), cluster.clone());
        reload_tokens(&mut reloader, acl.clone(), config.clone());
        reload_certificates(&mut reloader, certificates.all.clone());
        reload_definitions(&mut reloader, services.clone());
        let history_limits = reload_history(&mut reloader, config.history);
        let tasks = TaskTracker::new();
        for file in config.acl.token_files.clone() {
            tasks.spawn(token_files::follow(acl.clone(), file, stop.clone()));
        }
        let watches = Arc::new(Watches::new(tasks.clone(), stop.clone()));
        reload_watches(&mut reloader, watches.clone());
        let reloader = Arc::new(reloader);
        let reload = {
            let reloader = reloader.clone();
            move || {
                let reloader = reloader.clone();
                Box::pin(async move {
                    reloader
                        .reload()
                        .await
                        .map(|_| ())
                        .map_err(|error| error.to_string())
                }) as _
            }
        };
        let copies = Copies::open(
            cluster.clone(),
            links.clone(),
            acl.clone(),
            folder.map(|folder| folder.join("copies")),
            stop.clone(),
        );
        let finder = dns::Finder {
            cluster: cluster.clone(),
            acl: acl.clone(),
            copies: copies.clone(),
        };
        let replication = Replication::new(
            cluster.clone(),
            links.clone(),
            acl.clone(),
            authority.clone(),
        );
        let leave = CancellationToken::new();
        let changes = ChangeLog::default();
        let snapshots = ScheduledSnapshots::new(cluster.clone(), config.snapshots.clone());
        let traffic = Arc::default();
        let api = Api::new(Parts {
            cluster: cluster.clone(),
            links: links.clone(),
            copies: copies.clone(),
            replication: replication.clone(),
            local: local.clone(),
            checks: checks.clone(),
            sessions: sessions.clone(),
            authority: authority.clone(),
            events: events.clone(),
            changes: changes.clone(),
            snapshots: snapshots.clone(),
            traffic: Arc::clone(&traffic),
            certificates: certificates.all.clone(),
            audit_log,
            audits_heartbeats: config.audits_heartbeats,
            acl: acl.clone(),
            identity: identity.clone(),
            telemetry: telemetry.clone(),
            sidecar_ports: (
                config.net.sidecar_ports.first,
                config.net.sidecar_ports.last,
            ),
            limits,
            monitor: process.monitor,
            read_locally,
            reload: Arc::new(reload),
            stop: stop.clone(),
            leave: leave.clone(),
        });
        let xds = Xds::new(
            cluster.clone(),
            acl.clone(),
            authority.clone(),
            identity.clone(),
            telemetry.clone(),
            callboard_xds::OtherDatacenters {
                copies: copies.clone(),
                translates_addresses: config.http.translate_addresses,
            },
            stop.clone(),
        );
        // Nothing above may wait for another node: this node receives no Raft messages until here.
        rpc.serve(RpcHandlers {
            sessions: Some(Arc::new(sessions.clone())),
            checks: Some(Arc::new(checks.clone())),
            access_control: Some(api.clone()),
            name_lookup: Some(finder.clone().for_agents()),
            streams: Some(callboard_xds::answer_agents(xds.clone())),
            issuer: config.auto_encrypt.issues.then(|| {
                Arc::new(AgentIssuer {
                    authority: authority.clone(),
                    acl: acl.clone(),
                }) as _
            }),
        });
        for address in &config.cluster.join {
            if let Err(error) = cluster.gossip().join(address).await {
                cluster.shutdown().await;
                return Err(Error::Join(error));
            }
        }
        if let Some(auto_encrypt) = auto_encrypt {
            tasks.spawn(auto_encrypt.run(cluster.clone(), stop.clone()));
        }
        if !config.cluster.retry_join.is_empty() {
            tasks.spawn(join_or_stop(
                cluster.clone(),
                config.cluster.clone(),
                stop.clone(),
            ));
        }
        if let Ok(port) = wan_port {
            let origin = Origin {
                cluster: cluster.clone(),
                acl: acl.clone(),
                telemetry: telemetry.clone(),
            };
            tasks.spawn(copies.clone().run());
            tasks.spawn(links.clone().serve(
                Box::new(port),
                vec![
                    api.clone(),
                    Arc::new(origin),
                    Arc::new(copies.clone()),
                    Arc::new(replication.clone()),
                    Arc::new(finder.clone()),
                ],
                stop.clone(),
            ));
            tasks.spawn(links.clone().run(stop.clone()));
        }
        if cluster.is_server() {
            tasks.spawn(replication.clone().run(stop.clone()));
            tasks.spawn(callboard_api::advance_releases(api.clone()));
            tasks.spawn(trim_history(cluster.clone(), history_limits, stop.clone()));
            tasks.spawn(snapshots.run(stop.clone()));
        }
        let own_node = identity.node();
        tasks.spawn(keep_registered(
            replication,
            cluster.clone(),
            identity,
            acl.clone(),
            InitialToken::open(&config),
            config.config_entries.clone(),
            stop.clone(),
        ));
        let defined = definition_rows(&config);
        // This must precede the restart of the checks from the last run.
        checks.set_own(
            defined
                .iter()
                .flatten()
                .flat_map(|row| &row.checks)
                .map(|new| &new.check),
        );
        match defined {
            Ok(rows) => services.apply_first(rows).await,
            Err(reason) => error!(
                reason,
                "services of the configuration files are not registered"
            ),
        }
        if let Some(consul) = consul
            && let Err(error) = consul.adopt(&local, &checks, &own_node).await
        {
            stop.cancel();
            cluster.shutdown().await;
            return Err(Error::ConsulAgentData(error));
        }
        tasks.spawn(local_state::run(local.clone(), stop.clone()));
        watches.start(&api, &config.watches);
        if config.auto_reload {
            tasks.spawn(reloader.clone().follow_files(stop.clone()));
        }
        if acl.is_enabled() {
            tasks.spawn(warn_of_anonymous_writes(
                cluster.clone(),
                acl.clone(),
                stop.clone(),
            ));
            tasks.spawn(acl::delete_expired_tokens(
                cluster.clone(),
                acl::now,
                stop.clone(),
            ));
        }
        tasks.spawn(expire_decisions(cluster.clone(), stop.clone()));
        tasks.spawn(publish_verdicts(cluster.clone(), traffic, stop.clone()));
        tasks.spawn(acl::follow_leader(
            acl.clone(),
            cluster.clone(),
            stop.clone(),
        ));
        tasks.spawn(presence_loss::watch(
            cluster.clone(),
            checks.clone(),
            sessions.clone(),
            stop.clone(),
        ));
        let last_heartbeat = folder
            .filter(|_| cluster.is_server())
            .map(|folder| folder.join("local-state/last-heartbeat"));
        tasks.spawn(watch_with(
            checks,
            last_heartbeat,
            certificates.for_checks(),
            stop.clone(),
        ));
        if !cluster.is_client_agent() {
            tasks.spawn(change_log::follow(
                changes,
                cluster.clone(),
                events.clone(),
                stop.clone(),
            ));
        }
        tasks.spawn(event::listen(events, stop.clone()));
        if config.remote_exec {
            let exec = Exec::new(cluster.clone(), acl.clone(), config.node_name.clone());
            tasks.spawn(exec::listen(exec, calls, stop.clone()));
        }
        tasks.spawn(session::watch(sessions, stop.clone()));
        tasks.spawn(telemetry::follow(
            telemetry.clone(),
            cluster.clone(),
            stop.clone(),
        ));
        for receiver in settings::receivers(&config) {
            tasks.spawn(telemetry::push(
                telemetry.clone(),
                cluster.clone(),
                receiver,
                stop.clone(),
            ));
        }
        tasks.spawn(connect::watch(authority, stop.clone()));
        let mut grpc_listeners: Vec<GrpcListener> = listeners
            .grpc
            .into_iter()
            .map(GrpcListener::Plain)
            .collect();
        if let Some(tls) = &certificates.grpc {
            grpc_listeners.extend(
                listeners
                    .grpc_tls
                    .into_iter()
                    .map(|listener| GrpcListener::Tls(listener, tls.clone())),
            );
        }
        tasks.spawn(callboard_xds::serve(xds, grpc_listeners, stop.clone()));
        let mut http_listeners = listeners.http;
        if let Some(tls) = &certificates.https {
            http_listeners.extend(
                listeners
                    .https
                    .into_iter()
                    .map(|listener| HttpListener::Tls(listener, tls.clone())),
            );
        }
        if !certificates.all.is_empty() {
            tasks.spawn(state_expiry(
                certificates.all.clone(),
                cluster.clone(),
                stop.clone(),
            ));
            tasks.spawn(tls::watch(certificates.all, stop.clone()));
        }
        tasks.spawn(serve(api, http_listeners, stop.clone()));
        if !listeners.dns.is_empty() {
            let counters = telemetry.dns().clone();
            let (udp, tcp) = listeners.dns.into_iter().unzip();
            tasks.spawn(dns::serve(
                finder,
                dns_options(&config),
                counters,
                udp,
                tcp,
                stop.clone(),
            ));
        }
        port_report::log(&config, http, https, dns_address, grpc);
        let node_name = config.node_name.clone();
        let leave_later = CancellationToken::new();
        Ok(Server {
            http,
            https,
            dns: dns_address,
            reloader,
            node_name,
            cluster,
            local,
            tasks,
            stop,
            leave,
            leave_later,
        })
    }

    /// Cancel this token to stop the node.
    #[must_use]
    pub fn stopper(&self, departure: Departure) -> CancellationToken {
        match departure {
            Departure::Stay => self.stop.clone(),
            Departure::Leave => self.leave.clone(),
            Departure::LeaveUnlessRestarted => self.leave_later.clone(),
        }
    }

    /// Whether this node has voters, so that a leader can be expected soon. A node that waits to be
    /// admitted may wait for long.
    #[must_use]
    pub fn expects_leader(&self) -> bool {
        !self.cluster.status().voters.is_empty()
    }

    /// Waits until the node is registered in the catalog, which needs a leader.
    ///
    /// # Errors
    /// If it takes longer than `within`; the node keeps serving and retrying.
    pub async fn registered(&self, within: Duration) -> Result<(), Elapsed> {
        let mut subscription = self.cluster.hub().subscribe(&[Topic::Nodes]);
        let written = async {
            while self.cluster.registry().node(&self.node_name).is_none() {
                subscription.changed().await;
            }
        };
        tokio::time::timeout(within, written).await
    }

    /// Runs until the node is stopped or its Raft log cannot be written.
    ///
    /// # Errors
    /// [`Error::LogFailed`] in the second case. Every acknowledged write is on disk.
    /// [`Error::Identity`] if this node must not go on with its identity.
    pub async fn run(self) -> Result<(), Error> {
        let mut status = self.cluster.subscribe();
        let failed = tokio::select! {
            () = self.stop.cancelled() => {
                service_manager::stopping();
                self.cluster.hand_over().await;
                None
            }
            () = self.leave.cancelled() => {
                service_manager::stopping();
                let _paused = self.local.pause().await;
                self.cluster.leave().await;
                None
            }
            () = self.leave_later.cancelled() => {
                service_manager::stopping();
                self.cluster.leave_unless_restarted().await;
                None
            }
            // Without an error, the node stopped its part in the cluster itself.
            failed = status.wait_for(|status| status.role == Role::Stopped) => {
                failed.ok().and_then(|status| status.fatal.clone())
            }
        };
        self.local.stopped();
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.cluster.shutdown().await;
        if let Some(reason) = self.cluster.stop_reason() {
            return Err(Error::Identity { reason });
        }
        match failed {
            None => Ok(()),
            Some(reason) => Err(Error::LogFailed { reason }),
        }
    }
}

fn audit_log(config: &Config) -> Result<Option<AuditLog>, Error> {
    let Some(settings) = &config.audit_log else {
        return Ok(None);
    };
    let log = RotatedFile::open(settings, 0o640).and_then(AuditLog::start);
    log.map(Some).map_err(|source| Error::LogFile {
        path: settings.path.clone(),
        source,
    })
}

/// Removes the permissions of other users from the data directory.
fn secure_data_folder(config: &Config) {
    let Some(folder) = config.data_dir.as_ref().filter(|_| !config.dev) else {
        return;
    };
    if let Err(error) = private_files::secure_data_folder(folder) {
        let error = &error as &dyn std::error::Error;
        warn!(
            folder = %folder.display(),
            error,
            "could not restrict the data directory to this user; it contains secrets"
        );
    }
}

/// The files that a Consul agent left in the data directory. A server refuses those of a Consul
/// server.
fn consul_data(config: &Config) -> Result<Option<ConsulData>, Error> {
    let Some(folder) = config.data_dir.as_ref().filter(|_| !config.dev) else {
        return Ok(None);
    };
    if config.cluster.server && is_of_consul_server(folder) {
        return Err(Error::ConsulServerData(folder.clone()));
    }
    ConsulData::find(folder).map_err(Error::ConsulAgentData)
}

/// Joins the `retry_join` members; stops the node after `retry_max` attempts.
async fn join_or_stop(cluster: Cluster, settings: ClusterSettings, stop: CancellationToken) {
    let ClusterSettings {
        retry_join: addresses,
        retry_interval,
        retry_max,
        ..
    } = settings;
    if !retry_join(cluster, addresses, retry_interval, retry_max, stop.clone()).await {
        error!(
            tries = retry_max,
            "no member of retry_join responds; stopping this node"
        );
        stop.cancel();
    }
}

/// An address that clients on this host can use, if the bound one is a wildcard.
#[must_use]
pub fn reachable(address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        SocketAddr::new(Ipv4Addr::LOCALHOST.into(), address.port())
    } else {
        address
    }
}
