//! The groups of a client's further methods. Those of the registry's API are named as in Consul's
//! clients.

use super::agent::AgentApi;
use super::catalog::CatalogApi;
use super::config_entry::ConfigEntryApi;
use super::event::EventApi;
use super::handle::Client;
use super::health::HealthApi;
use super::kv::KvApi;
use super::raw::RawApi;
use super::session::SessionApi;
use super::stats::ClientStats;
use super::status::StatusApi;

/// The registry's API, and statistics.
impl Client {
    /// Reads, writes and watches keys.
    pub fn kv(&self) -> KvApi<'_> {
        KvApi { client: self }
    }

    /// Lists services, nodes and datacenters.
    pub fn catalog(&self) -> CatalogApi<'_> {
        CatalogApi { client: self }
    }

    /// Lists instances with their checks.
    pub fn health(&self) -> HealthApi<'_> {
        HealthApi { client: self }
    }

    /// Lists and changes the services and checks of this node.
    pub fn agent(&self) -> AgentApi<'_> {
        AgentApi { client: self }
    }

    /// Creates, renews and ends sessions.
    pub fn sessions(&self) -> SessionApi<'_> {
        SessionApi { client: self }
    }

    /// Fires and watches user events.
    pub fn events(&self) -> EventApi<'_> {
        EventApi { client: self }
    }

    /// Lists and watches config entries.
    pub fn config_entries(&self) -> ConfigEntryApi<'_> {
        ConfigEntryApi { client: self }
    }

    /// Names the cluster's servers.
    pub fn status(&self) -> StatusApi<'_> {
        StatusApi { client: self }
    }

    /// Sends requests to any other route.
    pub fn raw(&self) -> RawApi<'_> {
        RawApi { client: self }
    }

    /// Shows the counters of calls, and the state of watches and balancers.
    pub fn stats(&self) -> ClientStats<'_> {
        ClientStats { client: self }
    }
}
