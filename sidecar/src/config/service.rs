//! The settings of the local application, as a file or the flags give them.
//!
//! With a port, the application is an instance and is registered. Without one it only calls, under
//! its name.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::str::FromStr;
use std::time::Duration;

use callboard_proto::name::ServiceName;
use serde::{Deserialize, Deserializer};

use super::check_target::{self, is_path};
use super::named_port::{self, NamedPortLayer};
use super::settings::{NamedPort, ServiceConfig};
use super::table::table;
use super::value::{NumberOrText, Time, schema_as};
use crate::error::Error;

const DEFAULT_TTL: Duration = Duration::from_secs(10);
const DEFAULT_CHECK_INTERVAL: Duration = Duration::from_secs(2);
const DEFAULT_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

table! {
    /// The local application.
    #[derive(clap::Args)]
    pub(crate) struct ServiceLayer {
        /// Name of the service.
        #[arg(
            id = "service", long = "service", value_name = "NAME",
            env = "CALLBOARD_SIDECAR_SERVICE", help_heading = "Local application",
            help = "Name of the local application; with a port it is registered, without one \
                it only calls"
        )]
        pub(crate) name: Option<String>,

        /// Port that the application listens on, or `auto` for a free one that `run` passes to it.
        /// Default: none, so the application only calls and is not registered.
        #[arg(skip)]
        pub(crate) port: Option<Port>,

        #[serde(skip)]
        #[arg(
            id = "port", long = "port", value_name = "PORT", env = "CALLBOARD_SIDECAR_PORT",
            help_heading = "Local application",
            help = "Port the application listens on; with `run`, auto passes it a free one \
                in PORT and {port}"
        )]
        port_flag: Option<PortFlag>,

        /// Named ports of the application: texts such as `admin=8008,protocol=http`, or tables.
        #[serde(default)]
        #[arg(
            long = "named-port", value_name = "NAME=PORT", help_heading = "Local application",
            help = "Further port of the application, which callers select by its name, such as \
                admin=8008,protocol=http; repeatable"
        )]
        pub(crate) ports: Vec<NamedPortLayer>,

        /// Id of the instance. Default: generated.
        #[arg(
            long, value_name = "ID", env = "CALLBOARD_SIDECAR_ID",
            help_heading = "Local application",
            help = "Instance id"
        )]
        pub(crate) id: Option<String>,

        /// Address for callers. Default: the node's address.
        #[arg(
            long, value_name = "ADDRESS", env = "CALLBOARD_SIDECAR_ADDRESS",
            help_heading = "Local application",
            help = "Address for callers of the application"
        )]
        pub(crate) address: Option<String>,

        /// Port for callers at that address, if a container engine publishes the port under another
        /// number. Default: the inbound port, or else `port`.
        #[arg(
            long, value_name = "PORT", env = "CALLBOARD_SIDECAR_PUBLISHED_PORT",
            help_heading = "Local application",
            help = "Port for callers at that address, if a container engine publishes the \
                port under another number"
        )]
        pub(crate) published_port: Option<NonZeroU16>,

        /// Tags.
        #[serde(default)]
        #[arg(
            long = "tag", value_name = "TAG", env = "CALLBOARD_SIDECAR_TAGS", value_delimiter = ',',
            help_heading = "Local application",
            help = "Tag, repeatable"
        )]
        pub(crate) tags: Vec<String>,

        /// Tags that the instance has only while a path or URL responds with a 2xx status, such as
        /// `{ primary = "http://127.0.0.1:8008/primary" }`.
        #[serde(default)]
        #[arg(skip)]
        pub(crate) tag_checks: BTreeMap<String, String>,

        #[serde(skip)]
        #[arg(
            id = "tag-check", long = "tag-check", value_name = "TAG=PATH|URL",
            env = "CALLBOARD_SIDECAR_TAG_CHECKS", value_delimiter = ',',
            help_heading = "Local application",
            help = "Tag that is set only while a path or URL responds with a 2xx status, such as \
                primary=http://127.0.0.1:8008/primary; repeatable"
        )]
        tag_check_flags: Vec<String>,

        /// Free key-value pairs.
        #[serde(default)]
        #[arg(skip)]
        pub(crate) meta: BTreeMap<String, String>,

        #[serde(skip)]
        #[arg(
            id = "meta", long = "meta", value_name = "KEY=VALUE", env = "CALLBOARD_SIDECAR_META",
            value_delimiter = ',', help_heading = "Local application",
            help = "Metadata, repeatable"
        )]
        meta_flags: Vec<String>,

        /// Share of the calls in relation to the other instances: 1 to 65535. Default: 1.
        #[arg(
            long, value_name = "NUMBER", env = "CALLBOARD_SIDECAR_WEIGHT",
            help_heading = "Local application",
            help = "Share of the calls in relation to the other instances [default: 1]"
        )]
        pub(crate) weight: Option<u16>,

        /// Path of the application that must respond with a 2xx status, such as `/health`, or a URL
        /// with another port, such as `http://127.0.0.1:8008/health`.
        #[arg(
            long, value_name = "PATH|URL", env = "CALLBOARD_SIDECAR_CHECK_HTTP",
            help_heading = "Local application",
            help = "Path of the application that must respond with a 2xx status, such as \
                /health, or a URL with another port"
        )]
        pub(crate) check_http: Option<String>,

        /// Path or URL that `/live?application` probes. Default: `check_http`; without it, the port
        /// must accept a connection.
        #[arg(
            long, value_name = "PATH|URL", env = "CALLBOARD_SIDECAR_LIVE_HTTP",
            help_heading = "Local application",
            help = "Path or URL that /live?application probes [default: that of --check-http]"
        )]
        pub(crate) live_http: Option<String>,

        /// Whether the port must accept connections. Default: true, unless `check_http` is a path.
        /// Set it to false for a port of UDP.
        #[arg(
            long, value_name = "BOOLEAN", num_args = 0..=1, require_equals = true,
            default_missing_value = "true", help_heading = "Local application",
            help = "Require the application's port to accept connections; false for a port of \
                UDP [default: true, unless --check-http is a path]"
        )]
        pub(crate) check_tcp: Option<bool>,

        /// Time between two runs of a check. Default: `2s`.
        #[arg(
            long, value_name = "TIME", env = "CALLBOARD_SIDECAR_CHECK_INTERVAL",
            help_heading = "Local application",
            help = "Time between two runs of a check [default: 2s]"
        )]
        pub(crate) check_interval: Option<Time>,

        /// Time limit of one run. Default: `1s`.
        #[arg(
            long, value_name = "TIME", env = "CALLBOARD_SIDECAR_CHECK_TIMEOUT",
            help_heading = "Local application",
            help = "Time limit of one run of a check [default: 1s]"
        )]
        pub(crate) check_timeout: Option<Time>,

        /// Time after which the registration is critical without a heartbeat. Default: `10s`.
        #[arg(
            long, value_name = "TIME", env = "CALLBOARD_SIDECAR_TTL",
            help_heading = "Local application",
            help = "Time after which the registration is critical without a heartbeat \
                [default: 10s]"
        )]
        pub(crate) ttl: Option<Time>,

        /// Node that the application runs on.
        #[arg(
            long, value_name = "NAME", env = "CALLBOARD_SIDECAR_NODE",
            help_heading = "Local application",
            help = "Node the application runs on"
        )]
        pub(crate) node: Option<String>,

        /// Address of that node.
        #[arg(
            long, value_name = "ADDRESS", env = "CALLBOARD_SIDECAR_NODE_ADDRESS",
            help_heading = "Local application",
            help = "Address of that node"
        )]
        pub(crate) node_address: Option<String>,

        #[serde(skip)]
        #[arg(
            long, value_name = "NAME", env = "CALLBOARD_SIDECAR_ZONE",
            help_heading = "Local application",
            help = "Zone of the application: it is registered, and calls prefer it"
        )]
        pub(crate) zone: Option<String>,
    }
}

/// The port of the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    Number(u16),
    /// The sidecar chooses one.
    Auto,
}

#[derive(Debug, thiserror::Error)]
#[error("expected a number up to 65535, or auto")]
pub(crate) struct InvalidPort;

impl FromStr for Port {
    type Err = InvalidPort;

    fn from_str(text: &str) -> Result<Port, InvalidPort> {
        match text {
            "auto" => Ok(Port::Auto),
            _ => text
                .parse()
                .map(Port::Number)
                .map_err(|_not_a_port| InvalidPort),
        }
    }
}

impl<'de> Deserialize<'de> for Port {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let port = match NumberOrText::deserialize(deserializer) {
            Ok(NumberOrText::Number(port)) => Ok(Port::Number(port)),
            Ok(NumberOrText::Text(text)) => text.parse(),
            // serde's error would only name the private enum.
            Err(_) => Err(InvalidPort),
        };
        port.map_err(serde::de::Error::custom)
    }
}

schema_as!(Port => NumberOrText);

/// The value of `--port`. Kubernetes sets its variable to `tcp://ADDRESS:PORT` in every pod beside
/// a Service named `callboard-sidecar`. That is not the application's port, and counts as not set.
#[derive(Debug, Clone, Copy)]
struct PortFlag(Option<Port>);

impl FromStr for PortFlag {
    type Err = InvalidPort;

    fn from_str(text: &str) -> Result<PortFlag, InvalidPort> {
        if matches!(text.split_once("://"), Some(("tcp" | "udp" | "sctp", _))) {
            return Ok(PortFlag(None));
        }
        Ok(PortFlag(Some(text.parse()?)))
    }
}

/// What the local application is to the registry.
pub(super) enum Role {
    /// It has no name.
    Unnamed,
    /// It has this name, and accepts no calls.
    Caller(String),
    Instance(Box<ServiceConfig>),
}

impl ServiceLayer {
    /// Gives the values of the flags the form that they have in a file.
    pub(super) fn read_flags(&mut self) -> Result<(), Error> {
        self.port = self.port_flag.take().and_then(|PortFlag(port)| port);
        // In Kubernetes the zone comes from a variable, which is empty if the node has no zone.
        self.zone.take_if(|zone| zone.is_empty());

        for pair in self.meta_flags.drain(..) {
            let Some((key, value)) = pair.split_once('=') else {
                return Err(Error::usage(format!("--meta {pair:?}: expected KEY=VALUE")));
            };
            self.meta.insert(key.to_owned(), value.to_owned());
        }

        for pair in self.tag_check_flags.drain(..) {
            let Some((tag, target)) = pair.split_once('=') else {
                return Err(Error::usage("--tag-check: expected TAG=PATH or TAG=URL"));
            };
            if self.tag_checks.contains_key(tag) {
                return Err(Error::usage(format!("--tag-check {tag:?} is given twice")));
            }
            self.tag_checks.insert(tag.to_owned(), target.to_owned());
        }
        Ok(())
    }

    /// Validates the `service` table, and fills in its defaults.
    pub(super) fn finish(mut self) -> Result<Role, Error> {
        for number in named_port::defaults(&self.ports) {
            if *self.port.get_or_insert(Port::Number(number)) != Port::Number(number) {
                return Err(Error::usage(format!(
                    "service.ports: {number} is the default, but another port is too"
                )));
            }
        }
        let ports = named_port::finish(std::mem::take(&mut self.ports))?;

        let has_check = self.check_http.is_some()
            || self.live_http.is_some()
            || self.check_tcp.is_some()
            || !self.tag_checks.is_empty();
        let Some(name) = self.name.take() else {
            if self.port.is_some() || !ports.is_empty() || has_check {
                return Err(Error::usage(
                    "a port or a check is given, but no service name",
                ));
            }
            return Ok(Role::Unnamed);
        };

        // These settings describe an instance, so their user has forgotten the port.
        let describes_instance = has_check
            || !ports.is_empty()
            || self.id.is_some()
            || self.published_port.is_some()
            || self.weight.is_some()
            || !self.tags.is_empty()
            || !self.meta.is_empty();
        let port = match self.port {
            None if !describes_instance => {
                ServiceName::parse(&name)
                    .map_err(|error| Error::usage(format!("service.name: {error}")))?;
                return Ok(Role::Caller(name));
            }
            None | Some(Port::Number(0)) => return Err(missing_port(&name)),
            Some(Port::Number(port)) => port,
            Some(Port::Auto) => 0,
        };
        self.into_instance(name, port, ports)
            .map(|instance| Role::Instance(Box::new(instance)))
    }

    /// Validates the settings of an instance, and fills in their defaults. `port` is 0 if the
    /// sidecar chooses it.
    fn into_instance(
        self,
        name: String,
        port: u16,
        ports: Vec<NamedPort>,
    ) -> Result<ServiceConfig, Error> {
        for (key, target) in [
            ("check_http", &self.check_http),
            ("live_http", &self.live_http),
        ] {
            if let Some(target) = target {
                check_target::validate(key, target)?;
            }
        }
        self.validate_tag_checks()?;
        let ttl = self.ttl.map_or(DEFAULT_TTL, Time::duration);
        if ttl < Duration::from_secs(1) {
            return Err(Error::usage("ttl must be at least 1s"));
        }
        let check_interval = self
            .check_interval
            .map_or(DEFAULT_CHECK_INTERVAL, Time::duration);
        if check_interval.is_zero() {
            return Err(Error::usage("check_interval must be greater than zero"));
        }
        if self.weight == Some(0) {
            return Err(Error::usage("weight must be at least 1"));
        }

        if self.published_port.is_some() && self.address.is_none() && self.node_address.is_none() {
            return Err(Error::usage(
                "published_port needs the address of the host: service.address",
            ));
        }

        // Callers read the zone of an instance from its metadata.
        let mut meta = self.meta;
        if let Some(zone) = self.zone {
            meta.insert("zone".to_owned(), zone);
        }

        // Without a check, an application that has died, or is still starting, would get calls.
        // A URL may be that of another process, which outlives the application.
        let needs_check = !self.check_http.as_deref().is_some_and(is_path);
        Ok(ServiceConfig {
            name,
            port,
            ports,
            id: self.id,
            address: self.address,
            published_port: self.published_port.map(NonZeroU16::get),
            tags: self.tags,
            tag_checks: self.tag_checks,
            meta,
            weight: self.weight,
            check_http: self.check_http,
            live_http: self.live_http,
            check_tcp: self.check_tcp.unwrap_or(needs_check),
            check_interval,
            check_timeout: self
                .check_timeout
                .map_or(DEFAULT_CHECK_TIMEOUT, Time::duration),
            ttl,
            node: self.node,
            node_address: self.node_address,
        })
    }

    fn validate_tag_checks(&self) -> Result<(), Error> {
        for (tag, target) in &self.tag_checks {
            if tag.trim().is_empty() {
                return Err(Error::usage("tag_checks: a tag must not be empty"));
            }
            // Callers select a tag in any case.
            if self.tags.iter().any(|it| it.eq_ignore_ascii_case(tag)) {
                return Err(Error::usage(format!(
                    "the tag {tag:?} has a check, so it must not be in tags too"
                )));
            }
            check_target::validate(&format!("tag_checks.{tag}"), target)?;
        }
        Ok(())
    }
}

/// The error for settings of an instance without its port.
pub(super) fn missing_port(name: &str) -> Error {
    Error::Usage {
        message: format!("service {name:?} needs the port the application listens on"),
        hint: Some("add --port 8080, or with `run` --port auto".to_owned()),
    }
}
