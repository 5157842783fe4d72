//! What the binary `callboard` puts around a node's cluster, as far as the simulation needs it.

use std::net::IpAddr;
use std::sync::Arc;

use callboard_cluster::acl::{AccessRules, Acl, AclSettings};
use callboard_cluster::identity::{Identity, node_row};
use callboard_cluster::{AccessControl, Agent, AgentResponse, Cluster, LeaderTerm, NotPermitted};
use callboard_proto::NodeName;
use callboard_registry::Command;
use tokio::time::{Duration, sleep};

/// The pause before a leader tries again to register itself.
const RETRY: Duration = Duration::from_millis(500);

pub(crate) fn no_access_control() -> Arc<Acl> {
    Arc::new(Acl::new(AclSettings::default()).expect("there is no file of tokens"))
}

/// Lets client agents write anything, in place of the HTTP API.
pub(crate) struct PermitAll;

impl AccessControl for PermitAll {
    fn rules(&self) -> AccessRules {
        no_access_control().rules()
    }

    fn permit(&self, _: &Agent, _: &[Command]) -> Result<(), NotPermitted> {
        Ok(())
    }

    fn answer(&self, _: Agent, request: http::Request<hyper::body::Incoming>) -> AgentResponse<'_> {
        panic!("a node without an HTTP API has forwarded {}", request.uri())
    }
}

/// The identity of a node that has no ports for clients.
pub(crate) fn identity(cluster: &Cluster, name: &NodeName, ip: IpAddr) -> Identity {
    let local = cluster.local_member();
    Identity {
        node_name: name.clone(),
        node_id: local.node_id.as_str().into(),
        datacenter: local.datacenter.as_str().into(),
        domain: String::new(),
        advertise: ip,
        advertise_wan: ip,
        translates_addresses: false,
        bind: ip,
        client: Vec::new(),
        http_port: -1,
        dns: None,
        grpc_ports: (-1, -1),
        server_port: local.rpc.port(),
        serf_port: local.gossip.port(),
        serf_wan_port: local.wan_port,
        row: Arc::new(node_row(name, &local.node_id, ip, ip)).into(),
        settings: Default::default(),
        dev: false,
        console: false,
        server: local.is_server(),
        bootstrap: false,
    }
}

/// Writes the node of a new leader and its health, which no other server does for it.
pub(crate) async fn register_leader(term: LeaderTerm, identity: Arc<Identity>) {
    let registration = Command::Register(Box::new(identity.registration()));
    while term.propose(registration.clone()).await.is_err() {
        sleep(RETRY).await;
    }
    std::future::pending().await
}
