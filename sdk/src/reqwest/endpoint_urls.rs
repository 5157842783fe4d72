//! The URLs of the endpoints that a middleware has called. Parsing the host of a URL costs more than
//! picking its endpoint.

use std::collections::HashMap;
use std::io;

use parking_lot::RwLock;
use reqwest::Url;

/// At this number all URLs are dropped, and with them those of endpoints that are gone.
const URLS_MAX: usize = 4096;

/// By `host:port`.
#[derive(Default)]
pub(super) struct EndpointUrls(RwLock<HashMap<Box<str>, Url>>);

impl EndpointUrls {
    /// Returns the URL of the root path at an endpoint.
    pub(super) fn of(&self, authority: &str) -> io::Result<Url> {
        if let Some(url) = self.0.read().get(authority) {
            return Ok(url.clone());
        }

        let url = Url::parse(&format!("http://{authority}"))
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let mut urls = self.0.write();
        if urls.len() >= URLS_MAX {
            urls.clear();
        }
        urls.insert(authority.into(), url.clone());
        Ok(url)
    }
}
