//! Applies `no_proxy` to the name of a service. reqwest would apply it to the address of the
//! endpoint.

use std::sync::OnceLock;

use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use reqwest::{Client, Url};

/// The proxies that the environment sets, and a client that uses none.
pub(super) struct Proxies {
    matcher: Matcher,
    /// The application's, or else one with default settings from its first use on.
    direct: OnceLock<Client>,
}

impl Proxies {
    pub(super) fn from_env(direct: Option<Client>) -> Self {
        Self {
            matcher: Matcher::from_env(),
            direct: direct.map(OnceLock::from).unwrap_or_default(),
        }
    }

    /// Returns whether requests for a URI go through a proxy.
    pub(super) fn apply_to(&self, uri: &Uri) -> bool {
        self.matcher.intercept(uri).is_some()
    }

    /// Returns the client that reaches an endpoint without a proxy; none if every client does.
    pub(super) fn bypass(&self, endpoint: &Url) -> reqwest::Result<Option<&Client>> {
        let uri = endpoint.as_str().parse();
        let is_proxied = uri.is_ok_and(|uri| self.apply_to(&uri));
        if !is_proxied {
            return Ok(None);
        }

        // Of concurrent first calls, only the one whose client is stored warns.
        if self.direct.get().is_none() {
            let client = Client::builder().no_proxy().build()?;
            if self.direct.set(client).is_ok() {
                tracing::warn!(
                    address = endpoint.host_str(),
                    "no_proxy names a service but not its addresses, so it is called without the \
                     default headers and other settings of the reqwest client, and without later \
                     middlewares; add the addresses, or set Balance::direct_client"
                );
            }
        }
        Ok(self.direct.get())
    }
}
