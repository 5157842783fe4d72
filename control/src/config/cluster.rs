//! Settings of cluster membership, gossip encryption and autopilot.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use callboard_cluster::acl::Secret;
use callboard_proto::duration::GoDuration;
use callboard_registry::AutopilotSettings;

use super::error::{ConfigError, invalid};
use super::file::FileConfig;
use super::parse::positive;
use super::sections::AutopilotKeys;
use super::wan::WanSettings;

/// The default pause between two attempts to join.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// The default time after which a failed node is removed.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(72 * 3600);
/// The shortest accepted time.
pub(super) const RECONNECT_TIMEOUT_MIN: Duration = Duration::from_secs(8 * 3600);

/// The role of this node in the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSettings {
    /// Whether this node is a server, which holds the registry and can vote.
    pub server: bool,
    /// Whether it starts as a cluster of one.
    pub bootstrap: bool,
    /// The number of servers that must know each other before the cluster is bootstrapped.
    pub bootstrap_expect: Option<u64>,
    /// Addresses to join at start, with or without a port. The start fails if none responds.
    pub join: Vec<String>,
    /// Addresses to join, tried whenever no leader is known.
    pub retry_join: Vec<String>,
    /// The pause between two attempts.
    pub retry_interval: Duration,
    /// The number of attempts after which the node stops; `None` retries for ever.
    pub retry_max: Option<u64>,
    /// The links to other datacenters.
    pub wan: WanSettings,
    /// Whether network coordinates are computed.
    pub coordinates: bool,
    /// The time after which a failed node is removed.
    pub reconnect_timeout: Duration,
    /// Whether SIGTERM makes the node leave the cluster.
    pub leave_on_terminate: bool,
    /// Whether it leaves only if it is not started again at once.
    pub expects_restart: bool,
    /// Whether the node stays a member at SIGINT.
    pub skip_leave_on_interrupt: bool,
    /// Whether this server never votes.
    pub read_replica: bool,
    /// The gossip encryption key: base64 of 16, 24 or 32 bytes.
    pub encrypt: Option<Secret>,
    /// Whether other nodes may connect without a gossip key or certificate.
    pub insecure: bool,
    /// Whether unencrypted gossip messages are rejected.
    pub encrypt_verify_incoming: bool,
    /// Whether gossip messages are sent encrypted.
    pub encrypt_verify_outgoing: bool,
    /// Whether the keyring is kept in memory only.
    pub keyring_in_memory: bool,
    /// How servers are added, checked and removed.
    pub autopilot: AutopilotSettings,
    /// Factor for Raft's election timeouts.
    pub raft_multiplier: u64,
    /// How long a request waits for a leader.
    pub leader_wait: Duration,
}

impl ClusterSettings {
    /// Validates the role of the node and how it starts or joins a cluster, and applies defaults.
    pub(super) fn resolve(file: &FileConfig, dev: bool) -> Result<ClusterSettings, ConfigError> {
        let bootstrap = file.bootstrap.unwrap_or(false);
        let bootstrap_expect = file.bootstrap_expect.filter(|count| *count > 0);
        let server = file.server.unwrap_or(dev);
        check_bootstrap(bootstrap, bootstrap_expect, server, dev)?;

        let performance = &file.performance;
        let raft_multiplier = performance.raft_multiplier.unwrap_or(1);
        if !(1..=10).contains(&raft_multiplier) {
            return Err(invalid("performance.raft_multiplier", "must be 1 to 10"));
        }
        let reconnect_timeout = positive(
            "reconnect_timeout",
            file.reconnect_timeout,
            RECONNECT_TIMEOUT,
        )?;

        Ok(ClusterSettings {
            server,
            bootstrap,
            bootstrap_expect,
            join: file.start_join.clone(),
            retry_join: file.retry_join.clone(),
            retry_interval: positive("retry_interval", file.retry_interval, RETRY_INTERVAL)?,
            retry_max: file.retry_max.filter(|tries| *tries > 0),
            wan: WanSettings::resolve(file)?,
            coordinates: !file.disable_coordinates.unwrap_or(false),
            reconnect_timeout,
            // As in Consul, a server stays a member when it is stopped, and an agent leaves.
            leave_on_terminate: file.leave_on_terminate.unwrap_or(!server),
            // Unless `leave_on_terminate` is set explicitly, SIGTERM may be part of a restart. The
            // agent then leaves only if it does not return at once, and so keeps its services.
            expects_restart: file.leave_on_terminate.is_none(),
            skip_leave_on_interrupt: file.skip_leave_on_interrupt.unwrap_or(server),
            read_replica: file
                .read_replica
                .or(file.non_voting_server)
                .unwrap_or(false),
            encrypt: encrypt(file.encrypt.as_deref().unwrap_or(""))?,
            insecure: file.insecure.unwrap_or(false),
            encrypt_verify_incoming: file.encrypt_verify_incoming.unwrap_or(true),
            encrypt_verify_outgoing: file.encrypt_verify_outgoing.unwrap_or(true),
            keyring_in_memory: file.disable_keyring_file.unwrap_or(false),
            autopilot: autopilot(&file.autopilot)?,
            raft_multiplier,
            leader_wait: performance
                .rpc_hold_timeout
                .map_or(Duration::from_secs(7), GoDuration::to_std),
        })
    }
}

/// Refuses ways to start a cluster that contradict each other, or the role of the node.
fn check_bootstrap(
    bootstrap: bool,
    expect: Option<u64>,
    server: bool,
    dev: bool,
) -> Result<(), ConfigError> {
    let (key, reason) = match expect {
        Some(_) if bootstrap => (
            "bootstrap_expect",
            "cannot be given together with bootstrap",
        ),
        Some(_) if dev => ("bootstrap_expect", "cannot be given together with -dev"),
        Some(_) if !server => ("bootstrap_expect", "needs server = true"),
        Some(count) if count > 64 => ("bootstrap_expect", "must be at most 64"),
        _ if bootstrap && !server => ("bootstrap", "needs server = true"),
        _ => return Ok(()),
    };
    Err(invalid(key, reason))
}

fn encrypt(text: &str) -> Result<Option<Secret>, ConfigError> {
    if text.is_empty() {
        return Ok(None);
    }
    match STANDARD.decode(text).map(|key| key.len()) {
        Ok(16 | 24 | 32) => Ok(Some(Secret::new(text))),
        // The key is a secret, so the message does not contain it.
        Ok(length) => Err(invalid(
            "encrypt",
            format!("the key has {length} bytes; it must have 16, 24 or 32"),
        )),
        Err(_) => Err(invalid(
            "encrypt",
            "the key must be base64 of 16, 24 or 32 bytes; `callboard keygen` prints one",
        )),
    }
}

fn autopilot(keys: &AutopilotKeys) -> Result<AutopilotSettings, ConfigError> {
    let default = AutopilotSettings::default();
    let time = |key: &str, given, default| positive(&format!("autopilot.{key}"), given, default);
    Ok(AutopilotSettings {
        cleanup: keys.cleanup_dead_servers.unwrap_or(default.cleanup),
        contact_max: time(
            "last_contact_threshold",
            keys.last_contact_threshold,
            default.contact_max,
        )?,
        trailing_max: keys.max_trailing_logs.unwrap_or(default.trailing_max),
        voters_min: keys.min_quorum.unwrap_or(default.voters_min),
        stabilization: time(
            "server_stabilization_time",
            keys.server_stabilization_time,
            default.stabilization,
        )?,
        ..default
    })
}
