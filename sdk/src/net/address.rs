//! The address of a server, parsed once: `host:port`, or the path of a Unix socket.

use std::net::{IpAddr, SocketAddr};

use http::uri::{Authority, PathAndQuery};

use crate::error::Error;

/// The default ports of the registry's API, without and with TLS.
const HTTP_PORT: u16 = 8500;
const HTTPS_PORT: u16 = 8501;

/// Prefix of an authority that is the path of a Unix socket.
pub(super) const UNIX: &str = "unix:";

/// Host and port of a server, or the path of its Unix socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    authority: Box<str>,
    socket: Option<SocketAddr>,
    https: bool,
    /// The prefix of every request path, for a server behind a reverse proxy; empty or `/path`.
    path: Box<str>,
}

impl Address {
    /// Parses `http://host:port`, `host:port` or `host`, with 8500 as the default port;
    /// `https://host:port` for TLS, with 8501 as the default port; and `unix:///path`. A path after
    /// the port becomes the prefix of every request path.
    ///
    /// # Errors
    /// [`Error::Config`] for other schemes and malformed text.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let (rest, https) = match text.split_once("://") {
            None => (text, false),
            Some(("http", rest)) => (rest, false),
            Some(("https", rest)) => (rest, true),
            Some(("unix", path)) if path.starts_with('/') => return Ok(Self::unix(path)),
            Some(("unix", _)) => return Err(invalid(format!("{text:?} is not unix:///path"))),
            Some((scheme, _)) => {
                return Err(invalid(format!(
                    "scheme {scheme:?} of {text:?} is not supported; use http://host:port"
                )));
            }
        };

        // The target of each request is appended to the path, so the path cannot end with a slash,
        // a query or a fragment.
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let path = path.trim_end_matches('/');
        let is_path = path.is_empty() || path.parse::<PathAndQuery>().is_ok();
        if !is_path || path.contains(['?', '#']) {
            return Err(invalid(format!("the path of {text:?} is not valid")));
        }

        // The parser also accepts `user@host` and an empty host.
        let authority = match authority.parse::<Authority>() {
            Ok(parsed) if !parsed.as_str().contains('@') && !parsed.host().is_empty() => parsed,
            _ => return Err(invalid(format!("{text:?} is not http://host:port"))),
        };

        // `port_u16` does not tell a missing port from an invalid one.
        let has_port = authority.as_str() != authority.host();
        let port = match authority.port_u16() {
            Some(port) => port,
            None if has_port => {
                let reason = format!("the port of {text:?} is not a number up to 65535");
                return Err(invalid(reason));
            }
            None if https => HTTPS_PORT,
            None => HTTP_PORT,
        };

        Ok(Self {
            https,
            path: path.into(),
            ..Self::new(authority.host(), port)
        })
    }

    fn unix(socket_path: &str) -> Self {
        Self {
            authority: format!("{UNIX}{socket_path}").into(),
            socket: None,
            https: false,
            path: "".into(),
        }
    }

    /// Builds an address from a port and a host, which is a name or an IP address.
    #[must_use]
    pub fn new(host: &str, port: u16) -> Self {
        let host = without_brackets(host);
        let ip = host.parse::<IpAddr>().ok();
        let socket = ip.map(|ip| SocketAddr::new(ip, port));

        // The text of a socket address has the brackets that IPv6 needs.
        let authority = match socket {
            Some(socket) => socket.to_string(),
            None => format!("{host}:{port}"),
        };
        Self {
            authority: authority.into(),
            socket,
            https: false,
            path: "".into(),
        }
    }

    /// Returns `host:port`, or `unix:/path`.
    #[must_use]
    pub fn authority(&self) -> &str {
        &self.authority
    }

    /// Returns the prefix of every request path: empty, or `/path`.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns whether this is a Unix socket.
    #[must_use]
    pub fn is_unix(&self) -> bool {
        self.authority.starts_with(UNIX)
    }

    /// Returns whether the server expects TLS.
    #[must_use]
    pub fn is_https(&self) -> bool {
        self.https
    }

    /// Returns the socket address when the host is an IP address.
    #[must_use]
    pub fn socket(&self) -> Option<SocketAddr> {
        self.socket
    }
}

/// Removes the brackets around an IPv6 address. Returns any other host as it is.
pub(super) fn without_brackets(host: &str) -> &str {
    host.strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .unwrap_or(host)
}

fn invalid(reason: String) -> Error {
    Error::Config {
        setting: "server",
        reason,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed_with_their_defaults() {
        for (text, authority) in [
            ("http://127.0.0.1:8500", "127.0.0.1:8500"),
            ("http://localhost:80/", "localhost:80"),
            ("localhost", "localhost:8500"),
            ("[::1]:1", "[::1]:1"),
            ("http://[::1]", "[::1]:8500"),
            ("unix:///run/a.sock", "unix:/run/a.sock"),
            ("https://a", "a:8501"),
            ("https://[::1]:1", "[::1]:1"),
        ] {
            assert_eq!(
                Address::parse(text).unwrap().authority(),
                authority,
                "{text}"
            );
        }
        for (text, path) in [
            ("http://a", ""),
            ("a:1/", ""),
            ("https://a/b/c/", "/b/c"),
            ("a:1/b", "/b"),
        ] {
            assert_eq!(Address::parse(text).unwrap().path(), path, "{text}");
        }
        for text in [
            "",
            "http://",
            "ftp://a",
            "https://",
            "a:b",
            "a:99999",
            "u@a:1",
            "http://a/b?c",
            "http://a/b c",
            "unix://",
            "unix://a",
        ] {
            assert!(Address::parse(text).is_err(), "{text}");
        }
    }
}
