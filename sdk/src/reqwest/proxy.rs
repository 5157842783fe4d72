//! Applies `no_proxy` to the name of a service. reqwest would apply it to the address of the
//! endpoint.

use std::env;

use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use reqwest::{Client, Url};

use crate::error::Error;

/// The variables that can name a proxy for `http://`.
const VARIABLES: [&str; 4] = ["http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"];

/// The proxies that the environment sets, and the application's client that uses none.
pub(super) struct Proxies {
    /// None if no proxy is set, which spares each request the look at its address.
    matcher: Option<Matcher>,
    direct: Option<Client>,
}

impl Proxies {
    pub(super) fn from_env(direct: Option<Client>) -> Self {
        let has_proxy = VARIABLES.iter().any(|name| env::var_os(name).is_some());
        Self {
            matcher: has_proxy.then(Matcher::from_env),
            direct,
        }
    }

    /// Returns whether requests for a URI go through a proxy.
    pub(super) fn apply_to(&self, uri: &Uri) -> bool {
        let matcher = self.matcher.as_ref();
        matcher.is_some_and(|matcher| matcher.intercept(uri).is_some())
    }

    /// Returns the client that reaches an endpoint without a proxy; none if every client does.
    pub(super) fn bypass(&self, endpoint: &Url) -> Result<Option<&Client>, Error> {
        let uri = || endpoint.as_str().parse();
        let is_proxied = self.matcher.is_some() && uri().is_ok_and(|uri| self.apply_to(&uri));
        if !is_proxied {
            return Ok(None);
        }

        // reqwest neither takes a proxy for one request nor reveals the settings of a client. A client
        // that is built here would lack the default headers, and the proxy must not see them.
        let direct = self.direct.as_ref().ok_or_else(|| Error::Config {
            setting: "no_proxy",
            reason: format!(
                "it names the service but not its address {}, so reqwest would send the request to \
                 the proxy; add the address or its network, or set Balance::direct_client",
                endpoint.host_str().unwrap_or_default()
            ),
        })?;
        Ok(Some(direct))
    }
}
