//! The phases of a start that set the parts of a node running. Every background task of the node is
//! named here, except those that a part starts for itself.

use std::sync::Arc;

use callboard_api::{HttpListener, advance_releases};
use callboard_cluster::auto_encrypt::AutoEncrypt;
use callboard_cluster::links::LinkHandler;
use callboard_cluster::{
    Cluster, acl, check_clock, expire_decisions, retry_join, state_expiry, tls, trim_history,
};
use callboard_node::datacenters::copies::Origin;
use callboard_node::definitions::consul_data::ConsulData;
use callboard_node::exec::Exec;
use callboard_node::traffic::{keep_known_processes, publish_verdicts};
use callboard_node::{
    change_log, connect, dns, event, exec, health::check, health::presence_loss, health::session,
    local_state, telemetry,
};
use callboard_xds::GrpcListener;
use tokio::net::{TcpListener, UdpSocket};
use tokio_util::sync::CancellationToken;
use tracing::error;

use super::certificates::Certificates;
use super::hooks::definition_rows;
use super::initial_token::InitialToken;
use super::node::Node;
use super::open_access::warn_of_anonymous_writes;
use super::options::dns_options;
use super::prepare::data_folder;
use super::self_registration::keep_registered;
use super::{settings, token_files};
use crate::config::ClusterSettings;
use crate::error::Error;

/// The sockets for clients.
pub(super) struct ClientSockets {
    pub(super) http: Vec<HttpListener>,
    pub(super) https: Vec<TcpListener>,
    pub(super) grpc: Vec<TcpListener>,
    pub(super) grpc_tls: Vec<TcpListener>,
    pub(super) dns: Vec<(UdpSocket, TcpListener)>,
}

impl Node {
    /// Joins the cluster, and starts what a member needs to stay in it.
    pub(super) async fn join(&self, auto_encrypt: Option<AutoEncrypt>) -> Result<(), Error> {
        let Node {
            api, config, tasks, ..
        } = self;
        for file in config.acl.token_files.clone() {
            let follow = token_files::follow(api.acl.clone(), file, self.stop());
            tasks.job("token file", follow);
        }

        for address in &config.cluster.join {
            api.cluster
                .gossip()
                .join(address)
                .await
                .map_err(Error::Join)?;
        }
        if let Some(auto_encrypt) = auto_encrypt {
            tasks.duty(
                "auto_encrypt",
                auto_encrypt.run(self.cluster(), self.stop()),
            );
        }
        if !config.cluster.retry_join.is_empty() {
            let join = join_or_stop(self.cluster(), config.cluster.clone(), self.stop());
            tasks.job("retry_join", join);
        }
        Ok(())
    }

    /// Starts the links to other datacenters.
    pub(super) fn link(&self, port: TcpListener) {
        let Node { api, tasks, .. } = self;
        let origin = Origin {
            cluster: self.cluster(),
            acl: api.acl.clone(),
            waiters: api.telemetry.waiters(),
        };
        let handlers: Vec<Arc<dyn LinkHandler>> = vec![
            api.clone(),
            Arc::new(origin),
            Arc::new(api.copies.clone()),
            Arc::new(api.replication.clone()),
            Arc::new(self.finder()),
        ];

        tasks.duty("copies of services", api.copies.clone().run());
        let serve = api
            .links
            .clone()
            .serve(Box::new(port), handlers, self.stop());
        tasks.duty("port for links", serve);
        tasks.duty("links", api.links.clone().run(self.stop()));
    }

    /// Registers this node, and the services of its configuration and of a former Consul agent.
    pub(super) async fn register(&self, consul: Option<ConsulData>) -> Result<(), Error> {
        let Node {
            api, config, tasks, ..
        } = self;
        let keep = keep_registered(
            api.replication.clone(),
            self.cluster(),
            api.identity.clone(),
            api.acl.clone(),
            InitialToken::open(config),
            config.config_entries.clone(),
            self.stop(),
        );
        tasks.duty("registration of this node", keep);

        let defined = definition_rows(config);
        // Script checks of the configuration files may run even where those from the API may not.
        // So `set_own` marks them before the checks of the last run start again.
        let own_checks = defined.iter().flatten().flat_map(|row| &row.checks);
        api.checks.set_own(own_checks.map(|new| &new.check));
        match defined {
            Ok(rows) => self.services.apply_first(rows).await,
            Err(reason) => error!(
                reason,
                "services of the configuration files are not registered"
            ),
        }

        // A Consul agent that ran on this data directory has left its services in files.
        if let Some(consul) = consul {
            let own_node = api.identity.node();
            let adopted = consul.adopt(&api.local, &api.checks, &own_node).await;
            adopted.map_err(Error::ConsulAgentData)?;
        }
        // Started last, so that its first sync to the catalog has the services of the configuration
        // and those of the Consul agent.
        tasks.duty(
            "local state",
            local_state::run(api.local.clone(), self.stop()),
        );
        Ok(())
    }

    /// Starts the tasks that keep the registry current. Most of them act only while this node leads.
    pub(super) fn keep_registry(&self, certificates: &Certificates) {
        let Node {
            api, config, tasks, ..
        } = self;
        if api.cluster.is_server() {
            tasks.duty("replication", api.replication.clone().run(self.stop()));
            // These are guarded releases of services (`/v1/release`), not releases of Callboard.
            tasks.duty("releases", advance_releases(api.clone()));
            let trim = trim_history(self.cluster(), self.history_limits.clone(), self.stop());
            tasks.duty("history trimming", trim);
            // A `job` may end, unlike a `duty`. This one ends at once if no schedule is configured.
            tasks.job(
                "scheduled snapshots",
                api.snapshots.clone().run(self.stop()),
            );
        }
        if api.acl.is_enabled() {
            let expire = acl::delete_expired_tokens(self.cluster(), self.stop());
            tasks.duty("token expiry", expire);
        }
        // Deletes the maintenance and weights of instances and nodes that have long been gone.
        tasks.duty(
            "decision expiry",
            expire_decisions(self.cluster(), self.stop()),
        );
        tasks.duty(
            "session expiry",
            session::watch(api.sessions.clone(), self.stop()),
        );
        tasks.duty(
            "CA upkeep",
            connect::watch(api.authority.clone(), self.stop()),
        );
        // Tells all callers, by a check, which instances fail the calls of other callers.
        let publish = publish_verdicts(self.cluster(), api.traffic.clone(), self.stop());
        tasks.duty("traffic verdicts", publish);
        let keep = keep_known_processes(self.cluster(), api.traffic.clone(), self.stop());
        tasks.duty("known edges", keep);

        // A presence is a request that a process keeps open to show that it is alive. When it ends,
        // the TTL checks and sessions of that process expire.
        let checks = api.checks.clone();
        let presences = presence_loss::watch(
            self.cluster(),
            checks.clone(),
            api.sessions.clone(),
            self.stop(),
        );
        tasks.duty("presences", presences);

        // A single server keeps the time of the last heartbeat of TTL checks across restarts.
        let last_heartbeat = data_folder(config)
            .filter(|_| api.cluster.is_server())
            .map(|folder| folder.join("local-state/last-heartbeat"));
        let watch = check::watch_with(
            checks,
            last_heartbeat,
            certificates.for_checks(),
            self.stop(),
        );
        tasks.duty("health checks", watch);
    }

    /// Starts the tasks that follow the cluster and the files of this node.
    pub(super) fn follow_changes(&mut self) {
        let exec_calls = self.exec_calls.take();
        let Node {
            api, config, tasks, ..
        } = &*self;
        let rules = acl::follow_leader(api.acl.clone(), self.cluster(), self.stop());
        tasks.duty("the leader's access rules", rules);
        if api.acl.is_enabled() {
            let warn = warn_of_anonymous_writes(self.cluster(), api.acl.clone(), self.stop());
            tasks.job("warning of anonymous writes", warn);
        }

        // A client agent has only its own part of the registry, so it cannot list the changes of
        // the whole cluster.
        if !api.cluster.is_client_agent() {
            let follow = change_log::follow(
                api.changes.clone(),
                self.cluster(),
                api.events.clone(),
                self.stop(),
            );
            tasks.duty("recent changes", follow);
        }
        tasks.duty(
            "user events",
            event::listen(api.events.clone(), self.stop()),
        );
        if let Some(calls) = exec_calls {
            let exec = Exec::new(self.cluster(), api.acl.clone(), config.node_name.clone());
            tasks.duty("remote execution", exec::listen(exec, calls, self.stop()));
        }
        self.watches.start(api, &config.watches);

        let metrics = telemetry::follow(api.telemetry.clone(), self.cluster(), self.stop());
        tasks.duty("metrics", metrics);
        for receiver in settings::receivers(config) {
            let push =
                telemetry::push(api.telemetry.clone(), self.cluster(), receiver, self.stop());
            tasks.duty("sending metrics", push);
        }

        if config.auto_reload {
            let follow = self.reloader.clone().follow_files(self.stop());
            tasks.duty("configuration files", follow);
        }
        #[cfg(feature = "mimalloc")]
        tasks.duty("freeing memory", super::free_memory::run(self.stop()));
        tasks.duty("clock", check_clock(self.cluster(), self.stop()));
        if !api.certificates.is_empty() {
            let expiry = state_expiry(api.certificates.clone(), self.cluster(), self.stop());
            tasks.duty("certificate expiry", expiry);
            tasks.duty(
                "certificate files",
                tls::watch(api.certificates.clone(), self.stop()),
            );
        }
    }

    /// Starts to respond to clients.
    pub(super) fn serve(&self, sockets: ClientSockets, certificates: &Certificates) {
        let Node {
            api, config, tasks, ..
        } = self;
        // A port for TLS is served only if its certificate was loaded.
        let mut grpc: Vec<_> = sockets.grpc.into_iter().map(GrpcListener::Plain).collect();
        if let Some(tls) = &certificates.grpc {
            let secure = sockets.grpc_tls.into_iter();
            grpc.extend(secure.map(|listener| GrpcListener::Tls(listener, tls.clone())));
        }
        if !grpc.is_empty() {
            tasks.duty(
                "gRPC",
                callboard_xds::serve(self.xds.clone(), grpc, self.stop()),
            );
        }

        let mut http = sockets.http;
        if let Some(tls) = &certificates.https {
            let secure = sockets.https.into_iter();
            http.extend(secure.map(|listener| HttpListener::Tls(listener, tls.clone())));
        }
        if !http.is_empty() {
            tasks.duty("HTTP", callboard_api::serve(api.clone(), http, self.stop()));
        }

        if !sockets.dns.is_empty() {
            let options = dns_options(config);
            let counters = api.telemetry.dns().clone();
            let (udp, tcp) = sockets.dns.into_iter().unzip();
            let serve = dns::serve(self.finder(), options, counters, udp, tcp, self.stop());
            tasks.duty("DNS", serve);
        }
    }

    fn cluster(&self) -> Cluster {
        self.api.cluster.clone()
    }

    fn stop(&self) -> CancellationToken {
        self.api.stop.clone()
    }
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
