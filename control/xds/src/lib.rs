//! xDS: gRPC applications and Envoy get their services from this node without another library or
//! proxy.
//!
//! This crate is internal to the program `callboard`: its items can change in any version.
//!
//! This crate owns the protocol and the translation of discovery chains into its resources. It
//! reads the registry, asks the CA for the certificates of proxies, and does not know the HTTP API.
//! Only the aggregated state-of-the-world stream is served, which all clients support.
//!
//! # The way of a stream
//!
//! 1. `serve` accepts it. A client agent has no copy of the registry, and passes it on to a server
//!    (`relay`).
//! 2. `stream` identifies the `client` by its first request, and notes the names that it asks for.
//! 3. `services`, for a gRPC client, or `proxy`, for an Envoy in the mesh, makes a `view`: the
//!    resources that the client should have now.
//! 4. Both take the resources of each called service from a `feed`, which all clients with the same
//!    needs share. It collects the instances, and `build` turns them into the types of `message`.
//! 5. `stream` sends what differs from that which the client has, and begins at step 3 again after
//!    each change.
//!
//! # Invariants
//!
//! - All resources of a service come from one state of the registry.
//! - Clients share a feed only if their tokens may read the same instances.
//! - A node that is cut off ends its streams, so that clients go to another one.

mod build;
mod client;
mod feed;
mod host_names;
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
