//! Which settings a reload changes, and which need a restart.
//!
//! Only the upstreams, most of the edge and most timeouts can change in a running sidecar.

use super::acme::AcmeConfig;
use super::edge::EdgeConfig;
use super::settings::{Config, Timeouts};

impl Config {
    /// Returns these settings with all that a reload takes from `new`.
    pub(crate) fn reloaded(&self, new: Config) -> Config {
        let mut merged = self.clone();

        // The ports depend on whether there is ACME, which only a restart changes.
        let keeps_acme = self.acme().is_some() == new.acme().is_some();
        if self.can_reload_edge(&new) && keeps_acme {
            merged.edge = new.edge.map(|edge| EdgeConfig {
                acme: self.acme().cloned(),
                compress: self.compresses(),
                ..edge
            });
        }

        merged.upstreams = new.upstreams;
        // These three are read only at startup.
        merged.timeouts = Timeouts {
            request_header: self.timeouts.request_header,
            idle: self.timeouts.idle,
            discover: self.timeouts.discover,
            ..new.timeouts
        };
        merged
    }

    /// Returns the names of the settings that differ in `new` but that a reload cannot apply, so
    /// that the operator can be told to restart the sidecar.
    pub(crate) fn needs_restart(&self, new: &Config) -> Vec<&'static str> {
        // Three timeouts are read only at startup. A reload applies the others to the upstreams,
        // but not to the inbound port, so with such a port any changed timeout needs a restart.
        let startup_timeouts_differ = self.timeouts.request_header != new.timeouts.request_header
            || self.timeouts.idle != new.timeouts.idle
            || self.timeouts.discover != new.timeouts.discover;
        let inbound_timeouts_differ = self.inbound.is_some() && self.timeouts != new.timeouts;

        let changed = [
            ("control", self.control != new.control),
            (
                "service",
                self.service != new.service || self.caller != new.caller,
            ),
            ("inbound", self.inbound != new.inbound),
            ("edge (with or without routes)", !self.can_reload_edge(new)),
            ("edge.acme", self.acme() != new.acme()),
            ("edge.compress", self.compresses() != new.compresses()),
            ("hosts_file", self.hosts_file != new.hosts_file),
            ("outbound", self.outbound != new.outbound),
            ("ejection", self.ejection != new.ejection),
            ("access_log", self.access_log != new.access_log),
            ("trace_sample", self.trace_sample != new.trace_sample),
            ("admin", self.admin != new.admin),
            ("allowed_hosts", self.allowed_hosts != new.allowed_hosts),
            ("drain_hooks", self.drain_hooks != new.drain_hooks),
            ("threads", self.threads != new.threads),
            (
                "connections_max",
                self.connections_max != new.connections_max,
            ),
            (
                "timeouts (request_header, idle, discover)",
                startup_timeouts_differ,
            ),
            ("timeouts (at the inbound port)", inbound_timeouts_differ),
        ];
        changed
            .into_iter()
            .filter(|(_, changed)| *changed)
            .map(|(key, _)| key)
            .collect()
    }

    /// Returns whether a reload can give the edge the settings of `new`: both have one, and take
    /// its routes from the same source.
    fn can_reload_edge(&self, new: &Config) -> bool {
        let source = |config: &Config| config.edge.as_ref().map(EdgeConfig::follows_entry);
        source(self) == source(new)
    }

    fn acme(&self) -> Option<&AcmeConfig> {
        self.edge.as_ref()?.acme.as_ref()
    }

    fn compresses(&self) -> bool {
        self.edge.as_ref().is_some_and(|edge| edge.compress)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edge(settings: &str) -> Config {
        Config::from_toml(&format!("edge = {{ {settings} }}")).unwrap()
    }

    #[test]
    fn routes_change_while_acme_and_compression_wait_for_a_restart() {
        let old = edge("routes = ['a=web'], acme = 'a@b'");
        let new = edge("routes = ['a=api'], acme = 'c@d', compress = true");
        assert_eq!(old.needs_restart(&new), ["edge.acme", "edge.compress"]);

        let expected = edge("routes = ['a=api'], acme = 'a@b'");
        assert_eq!(old.reloaded(new).edge, expected.edge);
    }

    #[test]
    fn an_edge_that_gains_acme_keeps_its_ports_and_routes() {
        let old = edge("routes = ['a=web']");
        let new = edge("routes = ['a=api'], acme = 'a@b'");
        assert_eq!(old.needs_restart(&new), ["edge.acme"]);
        assert_eq!(old.reloaded(new).edge, old.edge);
    }
}
