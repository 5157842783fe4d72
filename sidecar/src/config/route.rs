//! One route of an edge, and its short text form `shop.example.com/api=api,strip`.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use callboard_proto::enforce::normal_path;
use serde::Serialize;

use super::address::ListenAddress;
use super::shown;
use super::upstream::UpstreamConfig;

/// Leads some of the traffic of an edge to a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct RouteConfig {
    /// The traffic that it takes.
    #[serde(serialize_with = "shown::text")]
    pub(crate) from: RouteMatch,
    /// Whether the path that has matched is removed from requests.
    pub(crate) strip: bool,
    /// The service, and how it is called. It has no port of its own.
    pub(crate) to: UpstreamConfig,
}

/// The traffic that a route takes. Its text is `[HOST][/PATH]`, or `[ADDRESS]:PORT` for TCP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RouteMatch {
    /// HTTP requests.
    Http {
        /// Their host.
        host: HostPattern,
        /// The segments with which their path begins, without a slash at the end. Empty for all.
        path: String,
    },
    /// All connections to this address.
    Tcp(SocketAddr),
}

/// The hosts that a route takes, in lower case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HostPattern {
    /// One host.
    Exact(String),
    /// The hosts with this end, which begins with a dot: `*.example.com`.
    Suffix(String),
    /// The hosts with this beginning, which ends with a dot: `web.ingress.*`.
    Prefix(String),
    /// Every host: `*`.
    Any,
}

/// Returns whether a text has only the characters of a DNS name or of an IP address in a URL.
pub(crate) fn is_host_name(text: &str) -> bool {
    let in_brackets = text.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    match in_brackets {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte)),
    }
}

impl FromStr for HostPattern {
    type Err = String;

    fn from_str(text: &str) -> Result<HostPattern, String> {
        let lower = text.trim_end_matches('.').to_ascii_lowercase();
        if lower.is_empty() || lower == "*" {
            return Ok(HostPattern::Any);
        }

        let (pattern, name) = if let Some(name) = lower.strip_prefix("*.") {
            (HostPattern::Suffix(format!(".{name}")), name)
        } else if let Some(name) = lower.strip_suffix(".*") {
            (HostPattern::Prefix(format!("{name}.")), name)
        } else {
            (HostPattern::Exact(lower.clone()), &*lower)
        };
        if !is_host_name(name) || name.split('.').any(str::is_empty) {
            return Err(format!(
                "{text:?} is not a host such as shop.example.com or *.example.com; it has no \
                 scheme and no port, and other letters than ASCII are written as xn--"
            ));
        }
        Ok(pattern)
    }
}

impl fmt::Display for HostPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HostPattern::Exact(host) => f.write_str(host),
            HostPattern::Suffix(suffix) => write!(f, "*{suffix}"),
            HostPattern::Prefix(prefix) => write!(f, "{prefix}*"),
            HostPattern::Any => f.write_str("*"),
        }
    }
}

impl FromStr for RouteMatch {
    type Err = String;

    fn from_str(text: &str) -> Result<RouteMatch, String> {
        match text.parse() {
            Ok(ListenAddress::Tcp(address)) if text.contains(':') => {
                return Ok(RouteMatch::Tcp(address));
            }
            // A number alone would pass for a host, at which no request arrives.
            Ok(ListenAddress::Tcp(_)) if text != "auto" => {
                return Err(format!("{text:?}: for a TCP port, write :{text}"));
            }
            _ => {}
        }

        let (host, path) = text.split_at(text.find('/').unwrap_or(text.len()));
        let prefix = path.strip_suffix("/*").unwrap_or(path);
        if prefix.contains(['?', '#', '*', ';']) {
            return Err(format!(
                "{path:?} is not the beginning of a path, such as /api; it has no query and no \
                 wildcard"
            ));
        }

        // Requests are compared in the same form.
        let merges_slashes = true;
        let prefix = normal_path(prefix, merges_slashes);
        Ok(RouteMatch::Http {
            host: host.parse()?,
            path: prefix.trim_end_matches('/').to_owned(),
        })
    }
}

impl fmt::Display for RouteMatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RouteMatch::Http { host, path } => write!(f, "{host}{path}"),
            RouteMatch::Tcp(address) => address.fmt(f),
        }
    }
}

impl FromStr for RouteConfig {
    type Err = String;

    /// Parses the short form, as `--route` takes it. The service may have the settings of an
    /// upstream: `shop.example.com/api=api,strip,policy=round-robin`.
    fn from_str(text: &str) -> Result<RouteConfig, String> {
        let Some((from, to)) = text.split_once('=').filter(|(from, _)| !from.contains(',')) else {
            return Err(format!(
                "{text:?}: expected HOST[/PATH]=SERVICE[,strip], or :PORT=SERVICE for TCP"
            ));
        };

        let parts: Vec<&str> = to.split(',').collect();
        let (service, settings) = parts.split_at(1);
        let upstream = service
            .iter()
            .chain(settings.iter().filter(|it| **it != "strip"));
        let upstream: Vec<&str> = upstream.copied().collect();
        if service[0].is_empty() || service[0].contains([':', '/', '=']) {
            return Err(format!(
                "{text:?}: a route leads to the name of a service, such as web, and not to an \
                 address; to send clients elsewhere, use --redirect"
            ));
        }

        Ok(RouteConfig {
            from: from.parse()?,
            strip: settings.contains(&"strip"),
            to: upstream.join(",").parse()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_match_is_read_in_its_normal_form() {
        for (text, normal) in [
            ("Shop.Example.com.", "shop.example.com"),
            ("*.example.com/", "*.example.com"),
            ("/api/*", "*/api"),
            ("*//a/../%61pi/", "*/api"),
            ("[::1]/a", "[::1]/a"),
            ("127.0.0.1:5432", "127.0.0.1:5432"),
        ] {
            assert_eq!(text.parse::<RouteMatch>().unwrap().to_string(), normal);
        }
    }

    #[test]
    fn a_route_has_the_settings_of_an_upstream() {
        let route: RouteConfig = "a/b=api,tag=v2,strip,policy=hash:header=x".parse().unwrap();
        assert!(route.strip);
        assert_eq!(route.to.label(), "v2.api");
    }

    #[test]
    fn an_error_names_the_invalid_part() {
        for (text, named) in [
            ("web", "HOST[/PATH]=SERVICE"),
            ("web,tag=a", "HOST[/PATH]=SERVICE"),
            ("https://example.com=web", "no scheme"),
            ("example.com:8443=web", "no port"),
            ("a.*.com=web", "not a host"),
            ("5432=db", "write :5432"),
            ("example.com/a?b=web", "no query"),
            ("example.com=10.0.0.1:80", "name of a service"),
            ("example.com=web,colour", "\"colour\""),
        ] {
            let error = text.parse::<RouteConfig>().unwrap_err();
            assert!(error.contains(named), "{text}: {error}");
        }
    }
}
