//! xDS: gRPC applications and Envoy get their services from this node without another library or
//! proxy.
//!
//! A client opens one stream and names the resources that it wants; `stream` sends them, and again
//! after each change. `feed` builds the resources of a service once for all clients that need the
//! same ones, with `build`. `client` identifies the client, `proxy` builds what an Envoy in the
//! mesh needs, and `serve` has the ports. A client agent without a copy of the registry forwards
//! the streams to a server (`relay`).
//!
//! Only the aggregated state-of-the-world stream is served, which all clients support.

mod build;
mod client;
mod feed;
mod ignored;
mod message;
mod proxy;
mod rejected;
mod relay;
mod remote;
mod removal;
mod serve;
mod services;
mod shares;
mod stream;
mod view;

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

pub use self::remote::OtherDatacenters;
pub use self::serve::{GrpcListener, answer_agents, serve};
use callboard_cluster::Cluster;
use callboard_cluster::acl::Acl;
use callboard_cluster::identity::Identity;
use callboard_node::connect::Authority;
use callboard_node::telemetry::Telemetry;

/// The parts of the node that xDS uses, shared by all streams.
pub struct Xds {
    cluster: Cluster,
    acl: Arc<Acl>,
    authority: Authority,
    identity: Arc<Identity>,
    telemetry: Arc<Telemetry>,
    others: OtherDatacenters,
    feeds: feed::Feeds,
    started: tokio::time::Instant,
    stop: CancellationToken,
}

impl Xds {
    /// Creates the xDS service of a node.
    #[must_use]
    pub fn new(
        cluster: Cluster,
        acl: Arc<Acl>,
        authority: Authority,
        identity: Arc<Identity>,
        telemetry: Arc<Telemetry>,
        others: OtherDatacenters,
        stop: CancellationToken,
    ) -> Arc<Xds> {
        let feeds = feed::Feeds::new(telemetry.xds().ignored_rules.clone());
        let started = tokio::time::Instant::now();
        Arc::new(Xds {
            cluster,
            acl,
            authority,
            identity,
            telemetry,
            others,
            feeds,
            started,
            stop,
        })
    }
}
