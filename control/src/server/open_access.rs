//! Warns at start about access that the operator has opened.

use std::sync::Arc;

use callboard_cluster::Cluster;
use callboard_cluster::acl::Acl;
use callboard_proto::acl::rows::ANONYMOUS;
use callboard_proto::acl::{Fallback, Level, Resource};
use callboard_registry::{AclTopic, Topic};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::config::{Address, Config};

/// Lists each kind of access that the settings leave unprotected, as a warning for the operator
/// together with the setting that closes it.
fn open_access(config: &Config) -> Vec<(&'static str, &'static str)> {
    let needs_no_token = !config.acl.enabled || config.acl.fallback == Fallback::Allow;
    let net = &config.net;
    let on_network =
        |address: &Address| matches!(address, Address::Ip(address) if !address.ip().is_loopback());
    let is_gossip_open =
        !net.bind_gossip.is_loopback() && !config.requires_gossip_key() && !config.needs_own_key();

    // Each row: whether it applies, the warning, and the setting that closes the access.
    let found = [
        (
            config.cluster.insecure && !config.tls.internal_rpc.verify_incoming,
            "every host that reaches the ports between nodes can read and change all data",
            "insecure",
        ),
        (
            is_gossip_open,
            "gossip is not encrypted, and every host that reaches its port can join",
            "encrypt",
        ),
        (
            config.scripts && needs_no_token,
            "every client of the HTTP API can run programs on this host, because script checks \
             need no token",
            "acl.enabled, or enable_local_script_checks instead of enable_script_checks",
        ),
        (
            needs_no_token && net.http.iter().chain(&net.https).any(on_network),
            "every host that reaches the HTTP API can write, because requests need no token",
            "acl.enabled and acl.default_policy",
        ),
    ];

    found
        .into_iter()
        .filter(|(open, ..)| *open)
        .map(|(_, what, setting)| (what, setting))
        .collect()
}

/// Logs what the settings leave open.
pub(super) fn warn_of_open_access(config: &Config) {
    for (what, setting) in open_access(config) {
        warn!(setting, "{what}");
    }
}

/// Logs once whether requests without a token may write, as soon as the policies of the anonymous
/// token are known.
pub(super) async fn warn_of_anonymous_writes(
    cluster: Cluster,
    acl: Arc<Acl>,
    stop: CancellationToken,
) {
    let mut subscription = cluster.hub().subscribe(&[Topic::Acl(AclTopic::Tokens)]);
    while cluster.registry().acl_token(ANONYMOUS).is_none() {
        tokio::select! {
            () = subscription.changed() => {}
            () = stop.cancelled() => return,
        }
    }

    // An unknown default token allows nothing.
    let Ok(access) = acl.access(&cluster.registry(), None) else {
        return;
    };

    let writable = [Resource::Key, Resource::Node, Resource::Service]
        .into_iter()
        .filter(|resource| access.may_all_under(*resource, "", Level::Write))
        .map(Resource::as_str);
    let writable = writable.collect::<Vec<_>>().join(", ");
    if !writable.is_empty() {
        warn!(
            writable,
            "requests without a token may write; restrict the anonymous token and \
             acl.tokens.default"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(settings: &str) -> Vec<&'static str> {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("a.hcl");
        std::fs::write(&file, settings).unwrap();
        let found = open_access(&Config::check(vec![file], None).unwrap());
        found
            .into_iter()
            .map(|(_, setting)| setting.split([' ', ',', '.']).next().unwrap())
            .collect()
    }

    #[test]
    fn only_what_others_can_reach_is_reported() {
        assert_eq!(open("bind_addr = \"127.0.0.1\""), Vec::<&str>::new());
        assert_eq!(
            open("bind_addr = \"10.0.0.1\"\ninsecure = true"),
            ["insecure", "encrypt"]
        );
        assert_eq!(
            open("bind_addr = \"127.0.0.1\"\nclient_addr = \"0.0.0.0\""),
            ["acl"]
        );
        let scripts = "bind_addr = \"127.0.0.1\"\nenable_script_checks = true\n";
        assert_eq!(open(scripts), ["acl"]);
        assert_eq!(
            open(&format!(
                "{scripts}acl {{\n enabled = true\n default_policy = \"deny\"\n}}"
            )),
            Vec::<&str>::new()
        );
        assert_eq!(
            open("bind_addr = \"127.0.0.1\"\nenable_local_script_checks = true"),
            Vec::<&str>::new()
        );
    }
}
