//! A route of an edge that redirects, and its text `www.example.com=example.com`.

use std::fmt;
use std::str::FromStr;

use http::uri::{Authority, PathAndQuery, Scheme};

use super::route::{HostPattern, RouteMatch, is_host_name};

/// Sends the clients of a host or a path elsewhere.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RedirectConfig {
    pub(crate) host: HostPattern,
    /// As that of a route.
    pub(crate) path: String,
    pub(crate) to: RedirectTarget,
}

/// What a redirect changes in the URL of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RedirectTarget {
    pub(crate) scheme: Option<Scheme>,
    pub(crate) authority: Option<Authority>,
    /// Replaces the path that has matched.
    pub(crate) path: String,
}

impl RedirectConfig {
    /// Returns the requests that it takes.
    pub(super) fn taken(&self) -> RouteMatch {
        RouteMatch::Http {
            host: self.host.clone(),
            path: self.path.clone(),
        }
    }

    fn leads_to_itself(&self) -> bool {
        let keeps_host = self
            .to
            .authority
            .as_ref()
            .is_none_or(|to| *to == self.host.to_string());
        keeps_host && self.to.path.trim_end_matches('/') == self.path
    }
}

impl FromStr for RedirectConfig {
    type Err = String;

    fn from_str(text: &str) -> Result<RedirectConfig, String> {
        let invalid =
            || format!("{text:?}: expected HOST[/PATH]=[https://][HOST][/PATH], without a query");
        let (from, to) = text.split_once('=').ok_or_else(invalid)?;
        let RouteMatch::Http { host, path } = from.parse()? else {
            return Err(invalid());
        };

        let to = RedirectTarget::parse(to).ok_or_else(invalid)?;
        let redirect = RedirectConfig { host, path, to };
        if redirect.leads_to_itself() {
            return Err(format!(
                "{text:?} leads to itself; with certificates, plain HTTP is redirected anyway"
            ));
        }
        Ok(redirect)
    }
}

impl RedirectTarget {
    fn parse(text: &str) -> Option<RedirectTarget> {
        let (scheme, rest) = match text.split_once("://") {
            Some(("https", rest)) => (Some(Scheme::HTTPS), rest),
            Some(("http", rest)) => (Some(Scheme::HTTP), rest),
            Some(_) => return None,
            None => (None, text),
        };
        if rest.is_empty() || rest.contains(['?', '#', '@', '*']) {
            return None;
        }

        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let authority = match authority {
            "" if scheme.is_none() => None,
            text => Some(text.parse::<Authority>().ok()?),
        };
        let is_valid = authority.as_ref().is_none_or(|it| is_host_name(it.host()))
            && (path.is_empty() || path.parse::<PathAndQuery>().is_ok());
        is_valid.then(|| RedirectTarget {
            scheme,
            authority,
            path: path.to_owned(),
        })
    }
}

impl fmt::Display for RedirectConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.taken(), self.to)
    }
}

impl fmt::Display for RedirectTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(scheme) = &self.scheme {
            write!(f, "{scheme}://")?;
        }
        let authority = self.authority.as_ref().map_or("", Authority::as_str);
        write!(f, "{authority}{}", self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_is_written_as_it_was_read() {
        for text in ["www.a=a", "a/old=/new/", "*.a=https://b:8443/c"] {
            assert_eq!(text.parse::<RedirectConfig>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn loops_and_other_targets_are_refused() {
        for text in [
            "a",
            "a=",
            "a=A",
            "a=https://a/",
            "/b=/b",
            ":80=a",
            "a=ftp://b",
            "a=b?c",
        ] {
            assert!(text.parse::<RedirectConfig>().is_err(), "{text}");
        }
    }
}
