//! Mutual TLS: see [`crate::mesh`].

use super::handle::Client;
use crate::error::Error;
use crate::mesh::Mesh;

impl Client {
    /// Obtains the identity of a service, for mutual TLS: a certificate from the registry's CA, which is renewed while
    /// there is a handle to it. Needs the right to register the service.
    ///
    /// ```no_run
    /// use callboard::balance::Policy;
    /// use callboard::call::HttpSettings;
    ///
    /// # async fn example(client: &callboard::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let mesh = client.mesh("web").await?;
    /// let settings = HttpSettings::default().tls(mesh.calls_to("users")?);
    /// let users = client.service_with("users", Policy::default(), settings)?;
    /// println!("{}", users.get("/users/7").send().await?.text().await?);
    ///
    /// // The other side, for instance of `users`:
    /// let (mesh, listener) = (client.mesh("users").await?, tokio::net::TcpListener::bind("0.0.0.0:0").await?);
    /// let stream = mesh.accept(listener.accept().await?.0).await?;
    /// println!("called by {}", stream.caller());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Answer`] when the registry refuses the certificate or does not respond in time.
    pub async fn mesh(&self, service: &str) -> Result<Mesh, Error> {
        Mesh::start(self.registry(), service, self.api().request_timeout).await
    }
}
