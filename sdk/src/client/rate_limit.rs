//! The rate limits of an instance: see [`crate::server::rate_limit`].

use super::handle::Client;
use crate::error::Error;
use crate::rate_limit::RateLimiter;
use crate::registration::Service;
use crate::watch::last_good_file::Store;

impl Client {
    /// Follows the rate limits that the registry sets for each instance of a service. The paths of
    /// the service's HTTP checks are exempt. [`crate::server::rate_limit`] has an example.
    ///
    /// Call it before [`Self::register`], which then tells the registry that the limits are applied.
    ///
    /// # Errors
    /// As [`super::KvApi::watch`].
    pub fn rate_limiter(&self, service: &Service) -> Result<RateLimiter, Error> {
        let config = &self.base.config;
        let name = service.name();
        self.started
            .rate_limited
            .lock()
            .insert(name.to_ascii_lowercase());

        // A scope of its own keeps the file apart from that of the service's instances.
        let scope = format!(
            "{}/rate-limits",
            config.datacenter.as_deref().unwrap_or_default()
        );
        let store = config
            .cache_dir
            .as_deref()
            .map(|directory| Store::new(directory, &scope, name));

        let mut limiter = RateLimiter::start(&self.registry(), name, store, self.clone())?;
        for url in service.checked_urls() {
            limiter = limiter.health_path(url.path());
        }
        Ok(limiter)
    }
}
