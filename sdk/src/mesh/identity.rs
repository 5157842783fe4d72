//! The identity of a service in the mesh: obtains its certificate, follows renewals, and presents
//! it in calls.

use std::sync::Arc;
use std::time::Duration;

use super::credentials::Certificate;
use super::intentions::Intentions;
use super::renewal::Renewals;
use super::settings::Settings;
use crate::error::Error;
use crate::name::Selector;
use crate::net::Tls;
use crate::registry::RegistryHandle;
use crate::watch::last_good_file::Store;

/// The identity of a service. Its certificate is renewed before it expires, without dropping a
/// connection; clones share it. Created by [`crate::Client::mesh`].
///
/// ```no_run
/// # async fn example(client: &callboard::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use callboard::balance::Policy;
/// use callboard::call::HttpSettings;
///
/// let mesh = client.mesh("web").await?;
/// let settings = HttpSettings::default().tls(mesh.calls_to("users")?);
/// let users = client.service_with("users", Policy::default(), settings)?;
/// println!("{}", users.get("/users/7").send().await?.text().await?);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Mesh {
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    pub(super) service: String,
    registry: RegistryHandle,
    pub(super) settings: Arc<Settings>,
    pub(super) intentions: Intentions,
    _renewals: Renewals,
}

impl Mesh {
    /// Waits until the certificate, the roots and the settings are known. `store` returns the cache
    /// file with a name.
    pub(crate) async fn start(
        registry: RegistryHandle,
        service: &str,
        store: impl Fn(&str) -> Option<Store>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let settings = Arc::default();
        let store = |name: &str| store(name).and_then(Store::for_private_data);

        // Watched from the start, because the first caller may come during a registry outage.
        let intentions_file = store(&format!("mesh/intentions/{service}"));
        let intentions = Intentions::follow(&registry, service, intentions_file)?;
        let renewals = Renewals::start(&registry, service, &settings, store, timeout).await?;

        // Missing intentions are no error here: a service that only makes calls needs none.
        intentions.wait_for_first_attempt(timeout).await;

        Ok(Self {
            shared: Arc::new(Shared {
                service: service.to_owned(),
                registry,
                settings,
                intentions,
                _renewals: renewals,
            }),
        })
    }

    /// Returns TLS for calls to a service, which must present a certificate for this name. Where
    /// the registry's rules lead calls to another service, that one must present a certificate
    /// for its own name.
    ///
    /// Calls with it go to the endpoints of [`crate::Client::watch_mesh`], if their balancer is
    /// from [`crate::Client::balancer`].
    ///
    /// # Errors
    /// For a name that cannot be called. TLS settings of the mesh that cannot be met fail each
    /// connection instead.
    pub fn calls_to(&self, service: &str) -> Result<Tls, Error> {
        // The handle keeps the certificate renewed for as long as calls use it.
        let mesh = self.clone();
        Ok(Tls::in_mesh(
            &Selector::parse(service)?.service,
            move |service| mesh.shared.settings.client_config(service),
        ))
    }

    /// Returns the certificate of the service, followed by the trusted roots.
    #[must_use]
    pub fn certificates(&self) -> Vec<Certificate> {
        self.shared.settings.credentials.summaries()
    }

    /// Waits until the intentions for the service are known, from the registry or the cache, and
    /// returns them.
    ///
    /// # Errors
    /// [`Error::Answer`] when the registry refuses to list them or does not respond in time.
    pub async fn intentions(&self) -> Result<Intentions, Error> {
        let Shared {
            service,
            registry,
            intentions,
            ..
        } = &*self.shared;
        let timeout = registry.api().request_timeout;
        intentions.wait_until_known(service, timeout).await?;
        Ok(intentions.clone())
    }
}

impl std::fmt::Debug for Mesh {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mesh")
            .field("service", &self.shared.service)
            .finish_non_exhaustive()
    }
}
