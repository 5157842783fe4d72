//! The checks across settings, made at the start and before a reload.

use std::collections::HashMap;
use std::time::Duration;

use callboard_proto::name::{NameError, ServiceName};

use super::address::ListenAddress;
use super::edge::EdgeConfig;
use super::fixed_name::check_fixed_names;
use super::named_port;
use super::route::{RouteConfig, RouteMatch};
use super::selection::InvalidFilter;
use super::service::missing_port;
use super::settings::{Config, OutboundConfig, Timeouts};
use super::upstream::{Protocol, UpstreamConfig};
use crate::error::Error;

/// What is wrong with the settings of one upstream.
#[derive(Debug, thiserror::Error)]
enum InvalidUpstream {
    #[error("{0} must not be empty")]
    Empty(&'static str),
    #[error("{0}")]
    PortName(String),
    #[error("tls cannot be combined with mesh, which has certificates of its own")]
    TlsInMesh,
    #[error(transparent)]
    ServiceName(#[from] NameError),
    #[error("filter: {0}")]
    Filter(#[from] InvalidFilter),
    #[error(transparent)]
    Keepalive(#[from] InvalidKeepalive),
}

#[derive(Debug, thiserror::Error)]
#[error("keepalive must be between 1s and 9h, or 0s for no probes")]
struct InvalidKeepalive;

/// Checks complete settings, and returns the first defect as a usage error.
pub(crate) fn check(config: &Config) -> Result<(), Error> {
    check_without_files(config)?;

    // The results are not kept: opening the upstream computes them again.
    for upstream in config.upstreams.iter().chain(config.routed()) {
        let unusable = |error| Error::usage(format!("upstream {:?}: {error}", upstream.label()));
        if let Some(tls) = &upstream.tls {
            tls.load().map_err(unusable)?;
        }
    }
    Ok(())
}

/// The same for settings whose files are on another host.
pub(super) fn check_without_files(config: &Config) -> Result<(), Error> {
    check_ranges(config)?;
    check_roles(config)?;
    named_port::check(config)?;
    check_proxy_protocol(config)?;
    check_timeouts(&config.timeouts)?;
    if let Some(outbound) = &config.outbound {
        check_keepalive(outbound.calls.keepalive)
            .map_err(|error| Error::usage(format!("calls.{error}")))?;
    }
    check_upstreams(&config.upstreams)?;
    check_fixed_names(config)?;
    if let Some(edge) = &config.edge {
        check_routes(&edge.routes)?;
        check_redirects(edge)?;
    }
    check_variables(config)?;
    check_addresses(config)
}

fn check_ranges(config: &Config) -> Result<(), Error> {
    if config.threads == 0 || config.threads > 256 {
        return Err(Error::usage(format!(
            "threads must be between 1 and 256, not {}",
            config.threads
        )));
    }
    if config.trace_sample.is_some_and(|share| share > 100) {
        return Err(Error::usage(
            "trace_sample must be a percentage: at most 100",
        ));
    }
    if config.connections_max == 0 {
        return Err(Error::usage("connections_max must be at least 1"));
    }
    Ok(())
}

/// Checks that the sidecar has something to do, and an identity if it needs one.
fn check_roles(config: &Config) -> Result<(), Error> {
    let has_port =
        !config.upstreams.is_empty() || config.outbound.is_some() || config.edge.is_some();
    if config.service.is_none() && !has_port {
        // A caller without anything to call is more likely an instance whose port was forgotten.
        if let Some(caller) = &config.caller {
            return Err(missing_port(&caller.name));
        }
        return Err(Error::Usage {
            message: "nothing to do: set a service, an upstream or an outbound port".to_owned(),
            hint: Some(
                "try --service web --port 8080, --upstream payments=127.0.0.1:9101 or --outbound \
                 9100"
                    .into(),
            ),
        });
    }

    if config.uses_mesh() && config.name().is_none() {
        return Err(Error::usage("mesh needs an identity: set service.name"));
    }
    Ok(())
}

/// Allows the PROXY protocol only with raw TCP. Its header names one client, but HTTP clients share
/// the connections to an instance.
fn check_proxy_protocol(config: &Config) -> Result<(), Error> {
    for upstream in config.upstreams.iter().chain(config.routed()) {
        if upstream.calls.send_proxy_protocol.is_some() && upstream.protocol != Protocol::Tcp {
            return Err(needs_tcp(&upstream.service));
        }
    }

    if let Some(inbound) = &config.inbound
        && inbound.send_proxy_protocol.is_some()
        && inbound.protocol != Protocol::Tcp
    {
        return Err(needs_tcp("inbound"));
    }
    Ok(())
}

fn needs_tcp(place: &str) -> Error {
    Error::usage(format!(
        "{place}: send_proxy_protocol needs protocol = \"tcp\""
    ))
}

/// Checks the time limits for which zero has no meaning, and the range of `keepalive`.
fn check_timeouts(timeouts: &Timeouts) -> Result<(), Error> {
    let per_try = timeouts.per_try.unwrap_or(timeouts.response_header);
    for (name, value) in [
        ("connect", timeouts.connect),
        ("request_header", timeouts.request_header),
        ("response_header", timeouts.response_header),
        ("per_try", per_try),
        ("idle", timeouts.idle),
        ("stream_idle", timeouts.stream_idle),
        ("discover", timeouts.discover),
    ] {
        if value.is_zero() {
            return Err(Error::usage(format!(
                "timeouts.{name} must be greater than zero"
            )));
        }
    }

    check_keepalive(Some(timeouts.keepalive))
        .map_err(|error| Error::usage(format!("timeouts.{error}")))
}

/// Checks each upstream, and that no two have the same name.
fn check_upstreams(upstreams: &[UpstreamConfig]) -> Result<(), Error> {
    for (index, upstream) in upstreams.iter().enumerate() {
        let label = upstream.label();
        check_upstream(upstream)
            .map_err(|error| Error::usage(format!("upstream {label:?}: {error}")))?;

        let is_repeated = upstreams[..index]
            .iter()
            .any(|other| other.label() == label);
        if is_repeated {
            return Err(Error::Usage {
                message: format!("upstream {label:?} is given twice"),
                hint: Some("give one of them another `name`".to_owned()),
            });
        }
    }
    Ok(())
}

/// Checks the service of each route, and that no two take the same requests.
fn check_routes(routes: &[RouteConfig]) -> Result<(), Error> {
    for (index, RouteConfig { from, to, .. }) in routes.iter().enumerate() {
        check_upstream(to).map_err(|error| Error::usage(format!("route {from}: {error}")))?;

        let is_http = matches!(from, RouteMatch::Http { .. });
        if is_http && routes[..index].iter().any(|other| other.from == *from) {
            return Err(Error::usage(format!("route {from} is given twice")));
        }
    }
    Ok(())
}

fn check_redirects(edge: &EdgeConfig) -> Result<(), Error> {
    let mut taken: Vec<_> = edge.routes.iter().map(|route| route.from.clone()).collect();
    for redirect in &edge.redirects {
        if edge.listen.is_none() && !edge.follows_entry() {
            return Err(Error::usage(format!(
                "redirect {redirect} needs the port of an HTTP route"
            )));
        }

        let from = redirect.taken();
        if taken.contains(&from) {
            return Err(Error::usage(format!("route {from} is given twice")));
        }
        taken.push(from);
    }
    Ok(())
}

/// Refuses two ports that `run` would pass to the application in the same variables.
fn check_variables(config: &Config) -> Result<(), Error> {
    let mut owners = HashMap::new();
    if let Some(outbound) = &config.outbound
        && outbound.listen.is_any_port()
    {
        owners.insert(
            OutboundConfig::VARIABLE_PREFIX.to_owned(),
            "the shared port".to_owned(),
        );
    }

    for upstream in &config.upstreams {
        let Some(prefix) = upstream.variable_prefix() else {
            continue;
        };
        let owner = format!("upstream {:?}", upstream.label());
        if let Some(other) = owners.insert(prefix.clone(), owner.clone()) {
            return Err(Error::Usage {
                message: format!("{other} and {owner} both have the variable {prefix}_PORT"),
                hint: Some("give the upstream another `name`".to_owned()),
            });
        }
    }
    Ok(())
}

/// Checks the names and the selection of one upstream.
fn check_upstream(upstream: &UpstreamConfig) -> Result<(), InvalidUpstream> {
    let selection = &upstream.selection;
    for (key, value) in [
        ("name", &upstream.name),
        ("tag", &selection.tag),
        ("instance", &selection.instance),
        ("filter", &selection.filter),
        ("query", &selection.query),
    ] {
        if value.as_ref().is_some_and(|value| value.trim().is_empty()) {
            return Err(InvalidUpstream::Empty(key));
        }
    }

    if let Some(port) = &selection.port {
        callboard_proto::ports::check_name(port).map_err(InvalidUpstream::PortName)?;
    }

    if upstream.tls.is_some() && upstream.calls.mesh == Some(true) {
        return Err(InvalidUpstream::TlsInMesh);
    }
    ServiceName::parse(&selection.source(&upstream.service))?;
    selection.condition(&upstream.service)?;
    check_keepalive(upstream.calls.keepalive)?;
    Ok(())
}

/// Linux accepts 1 to 32,767 seconds, which is a little more than nine hours.
fn check_keepalive(time: Option<Duration>) -> Result<(), InvalidKeepalive> {
    let Some(time) = time else { return Ok(()) };
    if time.is_zero() || (1..=9 * 3_600).contains(&time.as_secs()) {
        Ok(())
    } else {
        Err(InvalidKeepalive)
    }
}

/// Refuses two ports at one address. With several threads the kernel would divide the connections
/// among them.
fn check_addresses(config: &Config) -> Result<(), Error> {
    let mut ports: Vec<(String, ListenAddress)> = Vec::new();
    if let Some(outbound) = &config.outbound {
        ports.push(("outbound".to_owned(), outbound.listen.clone()));
    }
    for inbound in config.inbound.iter().chain(&config.further_inbounds()) {
        let address = inbound.listen.given();
        ports.extend(address.map(|address| (inbound.label("inbound"), address.into())));
    }
    if let Some(edge) = &config.edge {
        let named = [
            ("edge.listen", edge.listen),
            ("edge.listen_http", edge.listen_http),
        ];
        for (name, address) in named {
            ports.extend(address.map(|address| (name.to_owned(), address.into())));
        }
        for route in &edge.routes {
            if let RouteMatch::Tcp(address) = route.from {
                ports.push((format!("the route to {}", route.to.label()), address.into()));
            }
        }
    }
    for upstream in &config.upstreams {
        ports.push((
            format!("upstream {}", upstream.label()),
            upstream.listen.clone(),
        ));
    }

    for (index, (name, address)) in ports.iter().enumerate() {
        // For port 0, the kernel chooses another port each time.
        if address.is_any_port() {
            continue;
        }
        if let Some((other, _)) = ports[..index].iter().find(|(_, other)| other == address) {
            return Err(Error::usage(format!(
                "{other} and {name} both listen on {address}"
            )));
        }
    }
    Ok(())
}
