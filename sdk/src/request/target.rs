//! Chooses the HTTP client for a request. The default policy ignores hash keys, so calls with one
//! get a hash policy.

use std::fmt;
use std::sync::OnceLock;

use super::body::Body;
use crate::call::HttpService;
use crate::error::Error;

type Make = Box<dyn Fn() -> Result<HttpService<Body>, Error> + Send + Sync>;

/// The HTTP clients of one service.
pub(crate) struct Target {
    pub(super) http: HttpService<Body>,
    /// Built by the first call with a hash key.
    hashed: OnceLock<HttpService<Body>>,
    make_hashed: Option<Make>,
}

impl Target {
    /// Without `make_hashed`, all calls use `http`.
    pub(crate) fn new(http: HttpService<Body>, make_hashed: Option<Make>) -> Self {
        Self {
            http,
            hashed: OnceLock::new(),
            make_hashed,
        }
    }

    /// Returns the client for calls with a hash key.
    pub(super) fn hashed(&self) -> Result<&HttpService<Body>, Error> {
        if let Some(hashed) = self.hashed.get() {
            return Ok(hashed);
        }
        let Some(make_hashed) = &self.make_hashed else {
            return Ok(&self.http);
        };

        // Concurrent first calls may each build a client. All of them use the one that is stored.
        let hashed = make_hashed()?;
        Ok(self.hashed.get_or_init(|| hashed))
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.http.fmt(f)
    }
}
