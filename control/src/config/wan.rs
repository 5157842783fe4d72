//! The settings of links to other datacenters.

use std::time::Duration;

use super::error::{ConfigError, invalid};
use super::file::FileConfig;
use super::parse::positive;

/// The links of this server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WanSettings {
    /// Whether the settings ask for the port of links, or turn it off; `None` if they do neither.
    pub wanted: Option<bool>,
    /// The primary datacenter, if it is another one.
    pub primary: Option<String>,
    /// Servers of other datacenters, with or without a port.
    pub retry_join: Vec<String>,
    /// The longest pause between two attempts to join.
    pub retry_interval: Duration,
}

impl WanSettings {
    pub(super) fn resolve(file: &FileConfig) -> Result<WanSettings, ConfigError> {
        if !file.serf_wan_allowed_cidrs.is_empty() {
            let reason = "is not supported; restrict ports.serf_wan with a firewall, and remove it";
            return Err(invalid("serf_wan_allowed_cidrs", reason));
        }

        // No start depends on another datacenter, so both lists are retried.
        let retry_join = [&*file.start_join_wan, &*file.retry_join_wan].concat();
        let own = file.datacenter.as_deref().unwrap_or("dc1").to_lowercase();
        let primary = file
            .primary_datacenter
            .as_deref()
            .map(str::to_lowercase)
            .filter(|name| !name.is_empty() && *name != own);
        let wanted = file
            .ports
            .serf_wan
            .map(|port| port >= 0)
            .or((!retry_join.is_empty() || primary.is_some()).then_some(true));
        let retry_interval = positive(
            "retry_interval_wan",
            file.retry_interval_wan,
            Duration::from_secs(30),
        )?;
        Ok(WanSettings {
            wanted,
            primary,
            retry_join,
            retry_interval,
        })
    }
}
