//! Names the `CONSUL_…` variables that a node does not read, and refuses those that matter.
//!
//! Other images of Consul, such as Bitnami's, turn them into settings. Their Compose files would
//! otherwise give three servers that each lead a cluster of one.

use std::collections::BTreeMap;

use super::error::{ConfigError, invalid};
use super::settings::Config;

/// What a variable asks for. Images differ in their names, so single words decide.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wish {
    Cluster,
    Datacenters,
    GossipEncryption,
    Tls,
    AccessControl,
}

/// Adds a warning for each variable, and fails for those whose wish the settings do not meet. A
/// script that starts the node may have passed a variable on as a flag.
pub(super) fn check(
    config: &mut Config,
    ignored: &BTreeMap<String, String>,
) -> Result<(), ConfigError> {
    let mut unmet = Vec::new();
    for (name, value) in ignored {
        if is_for_others(name, value) {
            continue;
        }

        // The value may be a key, so it is never shown.
        let unread = format!("the variable {name} is not read");
        match Wish::of(name, value).filter(|wish| !wish.is_met(config)) {
            Some(wish) => unmet.push(format!("{unread}, so {}", wish.lack())),
            None => config.warnings.push(unread),
        }
    }

    if unmet.is_empty() {
        Ok(())
    } else {
        Err(invalid("environment", unmet.join("\n")))
    }
}

/// Whether the commands read a variable, or Kubernetes sets it for a Service named `consul…`.
fn is_for_others(name: &str, value: &str) -> bool {
    const OF_COMMANDS: [&str; 16] = [
        "CACERT",
        "CAPATH",
        "CLIENT_CERT",
        "CLIENT_KEY",
        "GRPC_ADDR",
        "GRPC_CACERT",
        "GRPC_CAPATH",
        "HTTP_ADDR",
        "HTTP_AUTH",
        "HTTP_SSL",
        "HTTP_SSL_VERIFY",
        "HTTP_TOKEN",
        "HTTP_TOKEN_FILE",
        "NAMESPACE",
        "PARTITION",
        "TLS_SERVER_NAME",
    ];

    let is_link = (name.ends_with("_PORT") && value.contains("://"))
        || name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.split("_PORT_").skip(1).any(starts_with_digit);
    is_link || OF_COMMANDS.contains(&name.trim_start_matches("CONSUL_"))
}

fn starts_with_digit(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_digit())
}

impl Wish {
    fn of(name: &str, value: &str) -> Option<Wish> {
        let value = value.trim().to_ascii_lowercase();
        let has = |word: &str| name.split('_').any(|part| part.starts_with(word));
        if ["false", "no", "off", "0"].contains(&value.as_str()) || has("DISABLE") {
            return None;
        }

        if has("JOIN") && has("WAN") {
            Some(Wish::Datacenters)
        } else if has("JOIN")
            || (has("EXPECT") && value != "1")
            || (has("MODE") && value == "client")
        {
            Some(Wish::Cluster)
        } else if has("TLS") || has("SSL") || has("VERIFY") {
            Some(Wish::Tls)
        } else if has("ENCRYPT") || (has("GOSSIP") && has("KEY")) {
            Some(Wish::GossipEncryption)
        } else if has("ACL") || has("MASTER") || has("MANAGEMENT") {
            Some(Wish::AccessControl)
        } else {
            None
        }
    }

    fn is_met(self, config: &Config) -> bool {
        let cluster = &config.cluster;
        match self {
            Wish::Cluster => {
                let expects_others = cluster.bootstrap_expect.is_some_and(|count| count > 1);
                expects_others || !cluster.join.is_empty() || !cluster.retry_join.is_empty()
            }
            Wish::Datacenters => !cluster.wan.retry_join.is_empty(),
            Wish::GossipEncryption => cluster.encrypt.is_some(),
            Wish::Tls => {
                let ports = [&config.tls.https, &config.tls.internal_rpc];
                config.auto_encrypt.requests || ports.iter().any(|it| it.cert_file.is_some())
            }
            Wish::AccessControl => config.acl.enabled,
        }
    }

    fn lack(self) -> &'static str {
        match self {
            Wish::Cluster => "this node joins no other; set -retry-join and -bootstrap-expect",
            Wish::Datacenters => "this node joins no other datacenter; set -retry-join-wan",
            Wish::GossipEncryption => "gossip is not encrypted; set -encrypt",
            Wish::Tls => "TLS is off; set tls in CONSUL_LOCAL_CONFIG or a file",
            Wish::AccessControl => {
                "access control is off; set acl in CONSUL_LOCAL_CONFIG or a file"
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_a_name_tell_what_it_asks_for() {
        for (variable, expected) in [
            ("BOOTSTRAP_EXPECT=3", Some(Wish::Cluster)),
            ("BOOTSTRAP_EXPECT=1", None),
            ("RETRY_JOIN_ADDRESS=one", Some(Wish::Cluster)),
            ("AGENT_MODE=client", Some(Wish::Cluster)),
            ("AGENT_MODE=server", None),
            ("RETRY_JOIN_WAN_ADDRESS=far", Some(Wish::Datacenters)),
            ("GOSSIP_ENCRYPTION=yes", Some(Wish::GossipEncryption)),
            ("GOSSIP_ENCRYPTION=No", None),
            ("GOSSIP_KEY_FILE=/key", Some(Wish::GossipEncryption)),
            ("ENABLE_TLS=true", Some(Wish::Tls)),
            ("ENABLE_ACLS=1", Some(Wish::AccessControl)),
            ("MASTER_TOKEN=secret", Some(Wish::AccessControl)),
            ("DISABLE_KEYRING_FILE=true", None),
            ("CLIENT_LAN_ADDRESS=0.0.0.0", None),
        ] {
            let (name, value) = variable.split_once('=').unwrap();
            let name = format!("CONSUL_{name}");
            assert_eq!(Wish::of(&name, value), expected, "{variable}");
            assert!(!is_for_others(&name, value), "{name}");
        }

        for name in [
            "HTTP_SSL",
            "SERVER_PORT_8500_TCP_ADDR",
            "UI_SERVICE_PORT_HTTP",
        ] {
            assert!(is_for_others(&format!("CONSUL_{name}"), "1"), "{name}");
        }
        assert!(is_for_others("CONSUL_PORT", "tcp://10.0.0.1:8500"));
        assert!(!is_for_others("CONSUL_HTTP_PORT_NUMBER", "8500"));
    }
}
