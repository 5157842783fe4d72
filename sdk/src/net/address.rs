//! The address of a server, parsed once: `host:port`, or the path of a Unix socket.

use std::net::{IpAddr, SocketAddr};

use crate::error::Error;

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
        let bad = |reason: String| Error::Config {
            setting: "server",
            reason,
        };
        let (rest, https) = match text.split_once("://") {
            None => (text, false),
            Some(("http", rest)) => (rest, false),
            Some(("https", rest)) => (rest, true),
            Some(("unix", path)) if path.starts_with('/') => {
                return Ok(Self {
                    authority: format!("{UNIX}{path}").into(),
                    socket: None,
                    https: false,
                    path: "".into(),
                });
            }
            Some(("unix", _)) => return Err(bad(format!("{text:?} is not unix:///path"))),
            Some((scheme, _)) => {
                return Err(bad(format!(
                    "scheme {scheme:?} of {text:?} is not supported; use http://host:port"
                )));
            }
        };
        let (rest, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let path = path.trim_end_matches('/');
        if path.contains(['?', '#'])
            || !path.is_empty() && path.parse::<http::uri::PathAndQuery>().is_err()
        {
            return Err(bad(format!("the path of {text:?} is not valid")));
        }
        let parsed: http::uri::Authority = rest
            .parse()
            .map_err(|_| bad(format!("{text:?} is not http://host:port")))?;
        if parsed.as_str().contains('@') || parsed.host().is_empty() {
            return Err(bad(format!("{text:?} is not http://host:port")));
        }
        let port = match parsed.port_u16() {
            Some(port) => port,
            None if parsed.as_str() == parsed.host() => 8500 + u16::from(https),
            None => {
                return Err(bad(format!(
                    "the port of {text:?} is not a number up to 65535"
                )));
            }
        };
        Ok(Self {
            https,
            path: path.into(),
            ..Self::new(parsed.host(), port)
        })
    }

    /// Builds an address from a port and a host, which is a name or an IP address.
    #[must_use]
    pub fn new(host: &str, port: u16) -> Self {
        let bare = host
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'))
            .unwrap_or(host);
        let socket = bare
            .parse::<IpAddr>()
            .ok()
            .map(|ip| SocketAddr::new(ip, port));
        let authority = match socket {
            Some(socket) => socket.to_string(),
            None => format!("{bare}:{port}"),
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
    #[doc(hidden)]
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
