//! The environment variables of Consul's container image. They take precedence over files, and
//! flags over them.
//!
//! Callboard's own variables (`CALLBOARD_…`) are declared with the flags, except the one with a
//! token, which has no flag because other users can read a command line.

use std::collections::BTreeMap;
use std::path::PathBuf;

use callboard_cluster::acl::Secret;
use serde_json::{Value, json};

use super::error::ConfigError;
use super::image::Image;

/// The values of the variables.
#[derive(Debug, Clone, Default)]
pub(super) struct Environment {
    /// `CONSUL_LOCAL_CONFIG`: a configuration fragment, JSON or HCL.
    pub(super) local_config: Option<String>,
    /// `CONSUL_BIND_INTERFACE`: the network interface for other nodes.
    pub(super) bind_interface: Option<String>,
    /// `CONSUL_CLIENT_INTERFACE`: the network interface for clients.
    pub(super) client_interface: Option<String>,
    /// `CONSUL_DATA_DIR`.
    pub(super) data_dir: Option<String>,
    /// `CONSUL_CONFIG_DIR`: read before the directories named by flags.
    pub(super) config_dir: Option<PathBuf>,
    /// `CONSUL_ALLOW_PRIVILEGED_PORTS`. Ignored with a note: the image grants that capability
    /// itself.
    pub(super) privileged_ports: bool,
    /// `CALLBOARD_MANAGEMENT_TOKEN`: turns access control on, with this token for all rights.
    pub(super) management_token: Option<Secret>,
    /// The other variables that begin with `CONSUL_`, with their values.
    pub(super) ignored: BTreeMap<String, String>,
    /// The container, if it is one of our image.
    pub(super) image: Option<Image>,
}

impl Environment {
    /// Reads the environment of this process.
    pub(super) fn read() -> Result<Environment, ConfigError> {
        let mut all = consuls_variables();
        let mut variable = |name| all.remove(name);
        let image = Image::read()?;
        let default_config_dir = image.as_ref().and_then(|_| Image::config_dir());

        Ok(Environment {
            local_config: variable("CONSUL_LOCAL_CONFIG"),
            bind_interface: variable("CONSUL_BIND_INTERFACE"),
            client_interface: variable("CONSUL_CLIENT_INTERFACE"),
            data_dir: variable("CONSUL_DATA_DIR"),
            config_dir: variable("CONSUL_CONFIG_DIR")
                .map(PathBuf::from)
                .or(default_config_dir),
            privileged_ports: variable("CONSUL_ALLOW_PRIVILEGED_PORTS").is_some(),
            management_token: std::env::var("CALLBOARD_MANAGEMENT_TOKEN")
                .ok()
                .filter(|token| !token.trim().is_empty())
                .map(|token| Secret::new(token.trim())),
            ignored: all,
            image,
        })
    }

    /// The values as a configuration file would contain them.
    pub(super) fn tree(&self) -> Value {
        let of = |interface: &Option<String>| {
            interface
                .as_ref()
                .map(|name| format!("{{{{ GetInterfaceIP \"{name}\" }}}}"))
        };
        let acl = self.management_token.as_ref().map(|token| {
            let tokens = json!({"initial_management": &**token.reveal()});
            json!({"enabled": true, "default_policy": "deny", "tokens": tokens})
        });
        json!({
            "bind_addr": of(&self.bind_interface), "client_addr": of(&self.client_interface),
            "data_dir": self.data_dir, "acl": acl,
        })
    }
}

/// An empty variable counts as unset.
fn consuls_variables() -> BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
        .filter(|(name, value)| name.starts_with("CONSUL_") && !value.trim().is_empty())
        .collect()
}
