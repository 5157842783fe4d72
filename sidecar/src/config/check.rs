//! The checks across settings, made at the start and before a reload.

use std::time::Duration;

use callboard_proto::name::ServiceName;

use super::address::ListenAddress;
use super::settings::Config;
use super::upstream::{Protocol, UpstreamConfig};
use super::value::ProxyProtocol;
use crate::error::Error;

/// Checks complete settings.
pub(crate) fn check(config: &Config) -> Result<(), Error> {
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
    if config.service.is_none() && config.upstreams.is_empty() && config.outbound.is_none() {
        return Err(Error::Usage {
            message: "nothing to do: set a service, an upstream or an outbound port".to_owned(),
            hint: Some(
                "try --service web --port 8080, --upstream payments=127.0.0.1:9101 or --outbound \
                 9100"
                    .into(),
            ),
        });
    }
    if config.uses_mesh() && config.service.is_none() {
        return Err(Error::usage(
            "mesh needs an identity: set service.name and service.port",
        ));
    }
    let sends_header = |protocol: Protocol, header: Option<ProxyProtocol>| {
        header.is_some() && protocol != Protocol::Tcp
    };
    let upstream = config
        .upstreams
        .iter()
        .find(|it| sends_header(it.protocol, it.calls.send_proxy_protocol));
    let inbound = config
        .inbound
        .as_ref()
        .filter(|it| sends_header(it.protocol, it.send_proxy_protocol));
    if let Some(place) = upstream
        .map(|it| it.service.as_str())
        .or(inbound.map(|_| "inbound"))
    {
        return Err(Error::usage(format!(
            "{place}: send_proxy_protocol needs protocol = \"tcp\""
        )));
    }
    let timeouts = &config.timeouts;
    for (name, value) in [
        ("connect", timeouts.connect),
        ("request_header", timeouts.request_header),
        ("response_header", timeouts.response_header),
        (
            "per_try",
            timeouts.per_try.unwrap_or(timeouts.response_header),
        ),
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
        .map_err(|reason| Error::usage(format!("timeouts.{reason}")))?;
    let shared = config
        .outbound
        .as_ref()
        .and_then(|outbound| outbound.calls.keepalive);
    check_keepalive(shared).map_err(|reason| Error::usage(format!("calls.{reason}")))?;
    for (index, upstream) in config.upstreams.iter().enumerate() {
        let label = upstream.label();
        check_upstream(upstream)
            .map_err(|reason| Error::usage(format!("upstream {label:?}: {reason}")))?;
        if config.upstreams[..index]
            .iter()
            .any(|other| other.label() == label)
        {
            return Err(Error::Usage {
                message: format!("upstream {label:?} is given twice"),
                hint: Some("give one of them another `name`".to_owned()),
            });
        }
    }
    check_addresses(config)
}

fn check_upstream(upstream: &UpstreamConfig) -> Result<(), String> {
    let UpstreamConfig {
        service,
        name,
        selection,
        ..
    } = upstream;
    for (key, value) in [
        ("name", name),
        ("tag", &selection.tag),
        ("filter", &selection.filter),
        ("query", &selection.query),
    ] {
        if value.as_ref().is_some_and(|value| value.trim().is_empty()) {
            return Err(format!("{key} must not be empty"));
        }
    }
    if let Some(port) = &selection.port {
        callboard_proto::ports::check_name(port)?;
        if upstream.calls.mesh == Some(true) {
            return Err(
                "port cannot be combined with mesh, because a proxy leads to one port".to_owned(),
            );
        }
    }
    ServiceName::parse(&selection.source(service)).map_err(|error| error.to_string())?;
    selection
        .condition(service)
        .map_err(|reason| format!("filter: {reason}"))?;
    check_keepalive(upstream.calls.keepalive)
}

/// Linux accepts 1 to 32,767 seconds.
fn check_keepalive(time: Option<Duration>) -> Result<(), String> {
    match time.is_none_or(|time| time.is_zero() || (1..=9 * 3_600).contains(&time.as_secs())) {
        true => Ok(()),
        false => Err("keepalive must be between 1s and 9h, or 0s for no probes".to_owned()),
    }
}

/// Refuses two ports at one address. With several threads the kernel would divide the connections
/// among them.
fn check_addresses(config: &Config) -> Result<(), Error> {
    let mut ports: Vec<(String, ListenAddress)> = Vec::new();
    ports.extend(
        config
            .outbound
            .iter()
            .map(|outbound| ("outbound".to_owned(), outbound.listen.clone())),
    );
    ports.extend(
        config
            .inbound
            .iter()
            .map(|inbound| ("inbound".to_owned(), inbound.listen.into())),
    );
    ports.extend(
        config
            .upstreams
            .iter()
            .map(|it| (format!("upstream {}", it.label()), it.listen.clone())),
    );
    for (index, (name, address)) in ports
        .iter()
        .enumerate()
        .filter(|(_, (_, address))| !address.is_any_port())
    {
        if let Some((other, _)) = ports[..index].iter().find(|(_, other)| other == address) {
            return Err(Error::usage(format!(
                "{other} and {name} both listen on {address}"
            )));
        }
    }
    Ok(())
}
