//! Loads the settings from flags, environment and files.

use std::path::PathBuf;

use callboard_common::gossip_key;

use super::error::{ConfigError, Origin};
use super::flags::AgentFlags;
use super::node_ports::Opening;
use super::settings::Config;
use super::{environment, host, ignored_variables, resolve};

impl Config {
    /// Validates configuration files without starting a node.
    ///
    /// # Errors
    /// As [`Self::load`]. A missing `data_dir` is no error.
    pub fn check(paths: Vec<PathBuf>, format: Option<String>) -> Result<Config, ConfigError> {
        let host = host::Host::read().map_err(ConfigError::Host)?;
        let flags = AgentFlags {
            config_file: paths,
            config_format: format,
            ..AgentFlags::default()
        };
        let mut sources = resolve::gather(&flags, &environment::Environment::default())?;
        if sources.data_dir().is_none() {
            let stand_in = serde_json::json!({"data_dir": "."});
            sources.tree(Origin::Given("validate"), stand_in)?;
        }
        resolve::resolve(&flags, sources, &host)
    }

    /// Merges flags over environment over files over defaults.
    ///
    /// # Errors
    /// Names the file or setting and what is accepted.
    pub fn load(flags: &AgentFlags) -> Result<Config, ConfigError> {
        let host = host::Host::read().map_err(ConfigError::Host)?;
        let environment = environment::Environment::read()?;
        let sources = resolve::gather(flags, &environment)?;
        let mut config = resolve::resolve(flags, sources, &host)?;
        ignored_variables::check(&mut config, &environment.ignored)?;

        match config.opening() {
            Some(opening) => Err(refusal(opening)),
            None => Ok(config),
        }
    }
}

/// The error for a node that a stranger could use, with a key that is ready to copy.
fn refusal(opening: Opening) -> ConfigError {
    let key = gossip_key::generate().ok().filter(|_| opening.needs_key());
    let use_key = key.map(|key| {
        format!(
            "Give every node the same key, as -encrypt or in a file. This one is new:\n\n  \
             encrypt = \"{key}\"\n\n"
        )
    });
    let remedy = format!(
        "{}If you trust every host on the network, or while you upgrade a running cluster, set \
         -insecure or CALLBOARD_INSECURE=true.",
        use_key.unwrap_or_default()
    );
    ConfigError::OpenNodePorts {
        opening: opening.to_string(),
        remedy,
    }
}
