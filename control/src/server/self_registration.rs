//! Keeps the node's own catalog entries, and writes the configured tokens and config entries when
//! this node becomes leader.
//!
//! Runs as a task of `server` for the lifetime of the node.

use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::acl::{self, Acl};
use callboard_cluster::identity::Identity;
use callboard_cluster::{Cluster, LeaderTerm};
use callboard_node::datacenters::replication::Replication;
use callboard_proto::Index;
use callboard_proto::acl::rows::ANONYMOUS;
use callboard_proto::config_entry::ConfigEntry;
use callboard_registry::{AclCommand, AclTopic, Command, NodeUpdate, Registration, Topic};
use tokio_util::sync::CancellationToken;
use tracing::error;

use super::initial_token::InitialToken;

/// How often the node's own entries are checked without any change.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a leader failed to register itself, and during a leave.
const RETRY: Duration = Duration::from_secs(2);

/// Keeps the node's own row in the catalog equal to [`Identity`]. A leader also writes its own
/// health check; the health of other nodes is written by the leader's reconciliation.
///
/// A new leader first writes what the cluster needs from its configuration: the built-in policies
/// and tokens, the `initial` management token, and the config entries in `bootstrap_entries`.
pub(super) async fn keep_registered(
    replication: Replication,
    cluster: Cluster,
    identity: Arc<Identity>,
    acl: Arc<Acl>,
    mut initial: InitialToken,
    bootstrap_entries: Vec<ConfigEntry>,
    stop: CancellationToken,
) {
    let mut status = cluster.subscribe();
    let mut subscription = cluster
        .hub()
        .subscribe(&[Topic::Nodes, Topic::Acl(AclTopic::Tokens)]);
    // Whether this node has done the first writes of its present leadership.
    let mut has_led = false;

    loop {
        let term = cluster.term();
        let leads = term.is_some();
        let (knows_leader, stopped) = {
            let status = status.borrow_and_update();
            (status.leader.is_some(), status.fatal.is_some())
        };
        if stopped {
            return;
        }
        // A leave may be refused, and the node then goes on.
        if cluster.is_leaving() {
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(RETRY) => continue,
            }
        }
        initial.observe(&cluster.registry());

        // A secondary datacenter gets its tokens and config entries from the primary.
        let is_primary = !replication.is_secondary();
        // A restored snapshot lacks the built-in ACL rows if it is from the first moment of its
        // cluster, or from one without access control. No token would be valid then, so the leader
        // writes them again whenever the anonymous token is missing.
        let is_seeded = cluster.registry().acl_token(ANONYMOUS).is_some();
        let mut is_acl_written = true;
        if let Some(term) = &term
            && !(has_led && is_seeded)
            && acl.is_enabled()
        {
            // Written before the node's own row: a client that sees the node can rely on the
            // tokens.
            let management = is_primary
                .then(|| initial.due(&cluster.registry()))
                .flatten();
            let seed = acl::seed::command(management, acl::now());
            let seed = acl.settings().with_secret(&cluster, seed, management);
            is_acl_written = write_built_in_acl(term, seed).await;
        }

        if let Some(term) = &term
            && !has_led
        {
            write_config_entries(term, if is_primary { &bootstrap_entries } else { &[] }).await;
            if let Err(error) = term.deregister_former_name(cluster.local_member()).await {
                error!(
                    error = &error as &dyn std::error::Error,
                    "could not deregister the former name of this node"
                );
            }
        }

        // A new leader writes its health along with its row. Otherwise only a row that differs is
        // written.
        let registration = if leads && !has_led && identity.server {
            Some(identity.registration())
        } else if knows_leader && !written(&cluster, &identity) {
            Some(node_registration(&identity))
        } else {
            None
        };

        // After a failed write of the tokens, a leader repeats its first writes.
        has_led = leads && is_acl_written;
        if let Some(registration) = registration
            && let Err(error) = cluster
                .propose(Command::Register(Box::new(registration)))
                .await
        {
            error!(
                error = &error as &dyn std::error::Error,
                "could not register this node in the catalog; retrying"
            );
            // A leader then repeats its first writes after a short pause.
            has_led = false;
        }

        let mut changes = status.clone();
        let leader = status.borrow().leader.clone();
        tokio::select! {
            () = stop.cancelled() => return,
            () = subscription.changed() => {}
            changed = changes.wait_for(|status| status.ready != leads || status.leader != leader) => {
                if changed.is_err() {
                    return;
                }
            }
            () = tokio::time::sleep(if leads && !has_led { RETRY } else { REFRESH_INTERVAL }) => {}
        }
    }
}

/// Creates the built-in policies and tokens that are missing, and the management token if `seed`
/// has its secret. Returns whether the write succeeded.
async fn write_built_in_acl(term: &LeaderTerm, seed: AclCommand) -> bool {
    if let Err(error) = term.propose(Command::Acl(seed)).await {
        error!(
            error = &error as &dyn std::error::Error,
            "could not write the built-in policies and tokens; retrying"
        );
        return false;
    }
    true
}

/// The registration of this node's row alone.
fn node_registration(identity: &Identity) -> Registration {
    Registration {
        node: identity.node(),
        node_update: NodeUpdate::Put,
        instance: None,
        checks: Vec::new(),
        checks_replace: false,
    }
}

/// Whether the catalog holds this node's current data.
fn written(cluster: &Cluster, identity: &Identity) -> bool {
    let wanted = identity.node();
    cluster
        .registry()
        .node(&identity.node_name)
        .is_some_and(|row| {
            (&row.id, &row.address, &row.meta, &row.tagged_addresses)
                == (
                    &wanted.id,
                    &wanted.address,
                    &wanted.meta,
                    &wanted.tagged_addresses,
                )
        })
}

/// Writes the config entries of the configuration whose names do not exist yet. An existing entry
/// is never changed.
async fn write_config_entries(term: &LeaderTerm, entries: &[ConfigEntry]) {
    for entry in entries {
        let body = entry.encode().into();

        // An index of zero lets the write succeed only if the entry does not exist.
        if let Err(error) = term
            .propose(Command::ConfigSet {
                body,
                cas: Some(Index::ZERO),
            })
            .await
        {
            let kind = entry.kind().as_str();
            let name = entry.name();
            error!(
                kind,
                name,
                error = &error as &dyn std::error::Error,
                "could not write a config entry of the configuration; the next leader tries again"
            );
        }
    }
}
