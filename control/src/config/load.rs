//! Loads the settings from flags, environment and files.

use std::path::PathBuf;

use super::error::{ConfigError, Origin};
use super::flags::AgentFlags;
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
        ignored_variables::name_in(&mut config, &environment.ignored);
        Ok(config)
    }
}
