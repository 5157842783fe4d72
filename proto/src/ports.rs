//! The named ports of an instance, and the name under which callers select one.
//!
//! The ports are stored as metadata, which Consul, its clients and cache files carry unchanged.
//! The default port is the port of the instance.

/// The metadata key of the named ports. Its value has the form `http=8080,grpc=9090`.
pub const PORTS_META: &str = "callboard-ports";

/// The metadata key of the named ports at which a sidecar accepts calls, each with its protocol:
/// `admin=http,replication=tcp`. They need mutual TLS if the default port does. The protocol `auto`
/// is that of the instance.
pub const INBOUND_PORTS_META: &str = "callboard-inbound-ports";

const INFIX: &str = ".service.";
const SUFFIX: &str = ".port.consul";

/// Why named ports are invalid, in the field `Ports` of a request or in metadata.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PortsError {
    #[error("the port name \"{0:.64}\" must consist of A-Z, a-z, 0-9, _ and -")]
    InvalidName(String),
    #[error("\"{0:.64}\" needs a name and a port from 1 to 65535")]
    InvalidPair(String),
    #[error("the port name {0:?} is given twice")]
    DuplicateName(String),
    #[error("exactly one port must be the Default")]
    NotOneDefault,
    #[error("Port and Ports cannot both be set")]
    ConflictsWithPort,
    #[error("Meta must be an object")]
    MetaNotAnObject,
    #[error("expected objects with Name, Port and Default")]
    NotAnObject,
    #[error("{text:.64} is not a value of {field}")]
    InvalidValue { field: &'static str, text: String },
}

/// Returns the names and numbers in a value of [`PORTS_META`].
pub fn parse(listed: &str) -> impl Iterator<Item = (&str, u16)> {
    listed.split(',').filter_map(|pair| {
        let (name, port) = pair.split_once('=')?;
        Some((name, port.parse().ok()?))
    })
}

/// Returns the number of a port in a value of [`PORTS_META`]. The case of the name is ignored.
#[must_use]
pub fn find(listed: &str, name: &str) -> Option<u16> {
    parse(listed)
        .find(|(listed, _)| listed.eq_ignore_ascii_case(name))
        .map(|(_, port)| port)
}

/// Returns the protocol of a port in a value of [`INBOUND_PORTS_META`].
#[must_use]
pub fn inbound_protocol<'a>(listed: &'a str, name: &str) -> Option<&'a str> {
    let mut pairs = listed.split(',').filter_map(|pair| pair.split_once('='));
    let (_, protocol) = pairs.find(|(listed, _)| listed.eq_ignore_ascii_case(name))?;
    Some(protocol)
}

/// Checks the name of a port.
///
/// # Errors
/// Says what is accepted.
pub fn check_name(name: &str) -> Result<(), String> {
    validate_name(name).map_err(|error| error.to_string())
}

/// As [`check_name`], with a typed error.
pub(crate) fn validate_name(name: &str) -> Result<(), PortsError> {
    let has_valid_characters = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if name.is_empty() || !has_valid_characters {
        return Err(PortsError::InvalidName(name.to_owned()));
    }
    Ok(())
}

/// Checks a value of [`PORTS_META`].
pub(crate) fn check(listed: &str) -> Result<(), PortsError> {
    for (index, pair) in listed.split(',').enumerate() {
        let Some((name, 1..)) = parse(pair).next() else {
            return Err(PortsError::InvalidPair(pair.to_owned()));
        };
        validate_name(name)?;

        let mut earlier_ports = parse(listed).take(index);
        if earlier_ports.any(|(earlier, _)| earlier.eq_ignore_ascii_case(name)) {
            return Err(PortsError::DuplicateName(name.to_owned()));
        }
    }
    Ok(())
}

/// Returns the name of a service at a named port, as in DNS: `api.service.grpc.port.consul`.
#[must_use]
pub fn at_port(service: &str, port: &str) -> String {
    format!("{service}{INFIX}{port}{SUFFIX}")
}

/// Splits a result of [`at_port`] into service and port. Any other name is a service alone.
#[must_use]
pub fn split(name: &str) -> (&str, Option<&str>) {
    let parts = name
        .strip_suffix(SUFFIX)
        .and_then(|rest| rest.rsplit_once(INFIX));
    parts.map_or((name, None), |(service, port)| (service, Some(port)))
}
