//! The named ports of an instance, and the name under which callers select one.
//!
//! The ports are stored as metadata, which nodes, cache files and clients of every release carry
//! unchanged. The default port is the port of the instance.

/// The metadata key of the named ports. Its value has the form `http=8080,grpc=9090`.
pub const PORTS_META: &str = "callboard-ports";

const INFIX: &str = ".service.";
const SUFFIX: &str = ".port.consul";

/// Returns the names and numbers in a value of [`PORTS_META`].
pub fn parse(listed: &str) -> impl Iterator<Item = (&str, u16)> {
    listed.split(',').filter_map(|pair| {
        pair.split_once('=')
            .and_then(|(name, port)| Some((name, port.parse().ok()?)))
    })
}

/// Returns the number of a port in a value of [`PORTS_META`]. The case of the name is ignored.
#[must_use]
pub fn find(listed: &str, name: &str) -> Option<u16> {
    parse(listed)
        .find(|(listed, _)| listed.eq_ignore_ascii_case(name))
        .map(|(_, port)| port)
}

/// Checks the name of a port.
///
/// # Errors
/// Says what is accepted.
pub fn check_name(name: &str) -> Result<(), String> {
    match !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    {
        true => Ok(()),
        false => Err(format!(
            "the port name \"{name:.64}\" must consist of A-Z, a-z, 0-9, _ and -"
        )),
    }
}

/// Checks a value of [`PORTS_META`].
pub(crate) fn check(listed: &str) -> Result<(), String> {
    for (place, pair) in listed.split(',').enumerate() {
        let Some((name, 1..)) = parse(pair).next() else {
            return Err(format!(
                "\"{pair:.64}\" needs a name and a port from 1 to 65535"
            ));
        };
        check_name(name)?;
        if parse(listed)
            .take(place)
            .any(|(earlier, _)| earlier.eq_ignore_ascii_case(name))
        {
            return Err(format!("the port name {name:?} is given twice"));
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
