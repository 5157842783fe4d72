//! The named ports of the local application, and their short text form `admin=8008,protocol=http`.
//!
//! Behind an inbound port, each further port gets an inbound port of its own, with the same rules
//! for callers.

use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::Deserialize;

use super::address::ListenAddress;
use super::settings::{Config, InboundConfig, InboundListen, NamedPort, ServiceConfig};
use super::upstream::Protocol;
use super::value::{Parsed, TextOrTable};
use crate::error::Error;

/// The name of the default port among named ones, unless the settings give it another.
const DEFAULT_NAME: &str = "default";

/// A named port: the text `NAME=PORT[,protocol=…][,inbound-port=…]`, or a table.
pub(crate) type NamedPortLayer = TextOrTable<NamedPortLong, NamedPortLong>;

/// A named port of the application.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NamedPortLong {
    /// Name by which callers select the port.
    name: String,
    /// Port that the application listens on.
    port: NonZeroU16,
    /// Whether it is the port for callers that name none, in place of `service.port`. Default:
    /// false.
    #[serde(default)]
    default: bool,
    /// Protocol at this port: `http`, `http1`, `http2`, `grpc` or `tcp`. Default: that of `inbound`.
    protocol: Option<Parsed<Protocol>>,
    /// Port for callers, on the address in `inbound.listen`. Default: a free one.
    inbound_port: Option<NonZeroU16>,
}

impl FromStr for NamedPortLong {
    type Err = String;

    fn from_str(text: &str) -> Result<NamedPortLong, String> {
        let malformed = || format!("{text:?}: expected NAME=PORT[,protocol=..][,inbound-port=..]");
        let number = |text: &str| text.parse().map_err(|_not_a_port| malformed());

        let mut pairs = text.split(',').map(|part| part.split_once('='));
        let (name, port) = pairs.next().flatten().ok_or_else(malformed)?;
        let mut named = NamedPortLong {
            name: name.to_owned(),
            port: number(port)?,
            default: false,
            protocol: None,
            inbound_port: None,
        };

        for pair in pairs {
            match pair {
                Some(("protocol", value)) => named.protocol = Some(value.parse()?),
                Some(("inbound-port", value)) => named.inbound_port = Some(number(value)?),
                _ => return Err(malformed()),
            }
        }
        Ok(named)
    }
}

/// Returns the numbers of the ports that are marked as the default.
pub(super) fn defaults(written: &[NamedPortLayer]) -> impl Iterator<Item = u16> {
    written
        .iter()
        .map(|(TextOrTable::Text(Parsed(long)) | TextOrTable::Table(long))| long)
        .filter(|long| long.default)
        .map(|long| long.port.get())
}

/// Validates the named ports.
pub(super) fn finish(written: Vec<NamedPortLayer>) -> Result<Vec<NamedPort>, Error> {
    let mut ports: Vec<NamedPort> = Vec::new();
    for TextOrTable::Text(Parsed(long)) | TextOrTable::Table(long) in written {
        let name = long.name;
        let port = long.port.get();
        callboard_proto::ports::check_name(&name)
            .map_err(|error| Error::usage(format!("service.ports: {error}")))?;
        let is_repeated = ports
            .iter()
            .any(|other| other.port == port || other.name.eq_ignore_ascii_case(&name));
        if is_repeated {
            return Err(invalid(&name, "has the name or the number of another one"));
        }

        let protocol = long.protocol.map(|Parsed(protocol)| protocol);
        ports.push(NamedPort {
            name,
            port,
            protocol: protocol.filter(|protocol| *protocol != Protocol::Auto),
            inbound_port: long.inbound_port,
        });
    }
    Ok(ports)
}

/// Checks the named ports against the default port and its inbound port.
pub(super) fn check(config: &Config) -> Result<(), Error> {
    let Some(service) = &config.service else {
        return Ok(());
    };

    let listen = config.inbound.as_ref().map(|inbound| inbound.listen);
    for named in &service.ports {
        let has_settings = named.protocol.is_some() || named.inbound_port.is_some();
        let reason = if named.port == service.port {
            has_settings.then_some("is the default port, whose settings are those of inbound")
        } else if named.name.eq_ignore_ascii_case(service.default_port_name()) {
            Some("needs another name, because that is the name of service.port")
        } else if service.published_port.is_some() {
            Some("cannot be combined with published_port, which maps one port")
        } else if named.inbound_port.is_some() && listen.and_then(InboundListen::given).is_none() {
            Some("has an inbound_port, which needs an address in inbound.listen")
        } else {
            None
        };
        if let Some(reason) = reason {
            return Err(invalid(&named.name, reason));
        }
    }
    Ok(())
}

fn invalid(name: &str, reason: &str) -> Error {
    Error::usage(format!("service.ports: the port {name:?} {reason}"))
}

impl ServiceConfig {
    /// Returns the named ports beside the default one.
    pub(crate) fn further_ports(&self) -> impl Iterator<Item = &NamedPort> {
        self.ports.iter().filter(|named| named.port != self.port)
    }

    /// Returns the name that the default port has among named ones.
    pub(crate) fn default_port_name(&self) -> &str {
        let named = self.ports.iter().find(|named| named.port == self.port);
        named.map_or(DEFAULT_NAME, |named| &named.name)
    }
}

impl Config {
    /// Returns the inbound ports of the further ports; none if callers reach the application itself.
    pub(crate) fn further_inbounds(&self) -> Vec<InboundConfig> {
        let (Some(service), Some(default)) = (&self.service, &self.inbound) else {
            return Vec::new();
        };
        let further = service.further_ports();
        further.map(|named| named.inbound_beside(default)).collect()
    }
}

impl NamedPort {
    fn inbound_beside(&self, default: &InboundConfig) -> InboundConfig {
        let listen = match default.listen {
            InboundListen::Given(address) => {
                let port = self.inbound_port.map_or(0, NonZeroU16::get);
                InboundListen::Given(SocketAddr::new(address.ip(), port))
            }
            automatic => automatic,
        };
        let application = default.application.as_ref().and_then(ListenAddress::tcp);
        let host = application.map_or(Ipv4Addr::LOCALHOST.into(), |address| address.ip());

        InboundConfig {
            port_name: Some(self.name.clone()),
            listen,
            protocol: self.protocol.unwrap_or(default.protocol),
            application: Some(SocketAddr::new(host, self.port).into()),
            // An exposed path would be a way around the mesh at a port that it was not meant for.
            expose: Vec::new(),
            accept_proxy_protocol: false,
            send_proxy_protocol: None,
            ..default.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(settings: &str) -> Result<Config, Error> {
        Config::from_toml(&format!("service.name = 'db'\n{settings}"))
    }

    #[test]
    fn a_further_port_has_the_rules_of_the_default_one_but_no_exceptions() {
        let config = load(
            "service.ports = [{ name = 'web', port = 80, default = true },
                'sql=5432,protocol=tcp,inbound-port=21001', 'admin=81']
            inbound = { listen = '10.0.0.1:21000', mesh = true, expose = ['/metrics'] }",
        )
        .unwrap();
        assert_eq!(config.service.as_ref().unwrap().port, 80);

        let [sql, admin] = config.further_inbounds().try_into().unwrap();
        assert_eq!(sql.listen.given(), "10.0.0.1:21001".parse().ok());
        assert_eq!(admin.listen.given(), "10.0.0.1:0".parse().ok());
        assert_eq!(
            (sql.protocol, admin.protocol),
            (Protocol::Tcp, Protocol::Auto)
        );
        assert!(admin.mesh && admin.expose.is_empty());

        let shown = toml::to_string(&config.to_json()).unwrap();
        assert_eq!(Config::from_toml(&shown).unwrap().service, config.service);
    }

    #[test]
    fn an_error_says_what_is_wrong_with_a_port() {
        for (ports, more, said) in [
            ("'a'", "", "NAME=PORT"),
            ("'a=0'", "", "NAME=PORT"),
            ("'a.b=1'", "", "must consist of"),
            ("'a=1', 'A=2'", "", "another one"),
            ("'a=1', 'b=1'", "", "another one"),
            ("{ name = 'a', port = 1, default = true }", "", "is too"),
            ("'a=80,protocol=tcp'", "", "those of inbound"),
            ("'default=1'", "", "another name"),
            ("'a=1,inbound-port=2'", "", "inbound.listen"),
            ("'a=1,inbound-port=2'", "inbound.listen = 2", "both listen"),
        ] {
            let settings = format!("service.port = 80\nservice.ports = [{ports}]\n{more}");
            let error = callboard::internal::chain(&load(&settings).unwrap_err());
            assert!(error.contains(said), "{ports}: {error}");
        }
    }
}
