//! The command line, and the environment variables that replace its flags.
//!
//! Every flag is optional; the file and the defaults supply the rest. A flag is declared with its
//! key, in the tables of [`Layer`].

use std::path::PathBuf;

use clap::Parser;

use super::edge_flags::EdgeFlags;
use super::layer::Layer;
use crate::error::Error;

/// Run next to an application: register it, and provide a local port for each service it calls
#[derive(Debug, Clone, Default, Parser)]
#[command(name = "callboard-sidecar", version, about, max_term_width = 100)]
pub struct Flags {
    /// Settings file (TOML, or JSON if named *.json); flags and environment take precedence
    #[arg(long, value_name = "FILE", env = "CALLBOARD_SIDECAR_CONFIG")]
    pub config: Option<PathBuf>,

    #[command(flatten)]
    layer: Layer,
}

impl Flags {
    /// Makes the sidecar an edge.
    #[must_use]
    pub fn with_edge(mut self, edge: EdgeFlags) -> Flags {
        self.layer.edge = Some(edge.layer);
        self
    }

    /// Leaves the certificate files that the settings name unread, because they are on another host.
    #[must_use]
    pub fn for_other_host(mut self) -> Flags {
        self.layer.is_for_other_host = true;
        self
    }

    /// Returns the settings that the flags give, which take precedence over the file.
    pub(super) fn into_layer(self) -> Result<Layer, Error> {
        let mut layer = self.layer;
        layer.service.read_flags()?;
        // `--zone` is the zone of the application, and the one that its calls prefer.
        layer.calls.zone.clone_from(&layer.service.zone);
        Ok(layer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    fn load(args: &[&str]) -> Result<Config, Error> {
        let flags = Flags::try_parse_from([&["callboard-sidecar"], args].concat())
            .expect("flags are well formed");
        Config::load(flags)
    }

    #[test]
    fn flags_override_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("sidecar.json");
        std::fs::write(
            &path,
            r#"{"threads": 3, "domain": "mesh.", "outbound": "9100", "service": {"name": "a", "port": 1}}"#,
        )
        .unwrap();
        let path = path.to_str().unwrap();
        let config = load(&[
            "--config",
            path,
            "--threads",
            "2",
            "--port",
            "8080",
            "--settle",
            "0s",
        ])
        .unwrap();
        assert_eq!(config.threads, 2);
        assert_eq!(config.outbound.unwrap().domain, "mesh");
        assert_eq!(config.service.unwrap().port, 8080);
        assert!(config.timeouts.settle.is_zero());
    }

    #[test]
    fn a_chosen_port_brings_an_inbound_port_and_a_check() {
        let config = load(&["--service", "web", "--port", "auto"]).unwrap();
        assert!(config.chooses_port() && config.service.unwrap().check_tcp);
        assert!(!config.inbound.unwrap().publishes_raw_tcp());

        let arguments = "--service web --port auto --check-http /up --inbound auto";
        let config = load(&arguments.split(' ').collect::<Vec<_>>()).unwrap();
        assert!(!config.service.unwrap().check_tcp);
        assert!(config.inbound.unwrap().publishes_raw_tcp());
    }

    #[test]
    fn every_port_is_checked_unless_that_is_turned_off() {
        for (more, expected) in [
            (&[][..], true),
            (&["--mesh"], true),
            (&["--live-http=/live"], true),
            (&["--check-http=/up"], false),
            (&["--check-http=/up", "--check-tcp"], true),
            (&["--check-tcp=false"], false),
        ] {
            let config = load(&[&["--service", "web", "--port", "80"], more].concat()).unwrap();
            assert_eq!(config.service.unwrap().check_tcp, expected, "{more:?}");
        }
    }

    #[test]
    fn a_fixed_port_has_an_inbound_port_only_for_a_setting_that_needs_one() {
        let fixed = ["--service", "web", "--port", "80"];
        assert_eq!(load(&fixed).unwrap().inbound, None);

        for setting in ["--mesh", "--protocol=tcp", "--expose=/m", "--inbound=auto"] {
            let config = load(&[&fixed[..], &[setting]].concat()).unwrap();
            assert_eq!(config.inbound.unwrap().listen.given(), None);
        }
    }

    #[test]
    fn a_name_without_a_port_is_a_caller_unless_the_port_was_forgotten() {
        let worker = ["--service", "worker", "--upstream", "redis", "--mesh"];
        let config = load(&worker).unwrap();
        assert!(config.uses_mesh() && config.service.is_none() && config.inbound.is_none());
        assert_eq!(config.name(), Some("worker"));

        for setting in ["--check-tcp", "--tag=a", "--id=a", "--protocol=tcp"] {
            let error = load(&[&worker[..], &[setting]].concat()).unwrap_err();
            assert!(error.to_string().contains("needs the port"), "{error}");
        }
        let error = load(&worker[..2]).unwrap_err();
        assert!(error.to_string().contains("needs the port"), "{error}");
    }

    #[test]
    fn contradicting_flags_are_refused_by_name() {
        for (arguments, named) in [
            ("--upstream a-b --upstream a_b", "A_B_PORT"),
            ("--upstream services --outbound auto", "SERVICES_PORT"),
            ("--upstream a --mesh", "service.name"),
            ("--upstream a --outbound-pass-outside", "shared port"),
            ("--upstream a,tls-ca=/nonexistent.pem", "/nonexistent.pem"),
            ("--service a --port 1 --weight 0", "weight"),
            (
                "--service a --port 1 --published-port 2",
                "address of the host",
            ),
            (
                "--service a --port auto --address h --published-port 2",
                "fixed inbound port",
            ),
        ] {
            let error = load(&arguments.split(' ').collect::<Vec<_>>()).unwrap_err();
            assert!(error.to_string().contains(named), "{arguments}: {error}");
        }
    }

    #[test]
    fn a_bad_value_is_a_usage_error() {
        let error = load(&["--service", "web", "--port", "80", "--meta", "novalue"]).unwrap_err();
        assert_eq!(error.exit_code(), 2);
        assert!(Flags::try_parse_from(["callboard-sidecar", "--upstream", "a=nowhere"]).is_err());
        let error = load(&["--config", "/nonexistent/sidecar.toml"]).unwrap_err();
        assert_eq!(error.exit_code(), 1);
    }
}
