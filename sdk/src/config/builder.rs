//! The settings of a client.

use std::collections::BTreeMap;
#[cfg(feature = "dns")]
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::{NodeName, ServiceName};

use crate::endpoint::{Clock, Ejection, Endpoint};
use crate::error::Error;
use crate::net::{Address, Dialer, TlsOptions, TokenFile};
use crate::retry::Backoff;
use crate::watch::MassRemovalSettings;

/// The server that is used when none is configured.
pub(crate) const SERVER_DEFAULT: &str = "http://127.0.0.1:8500";

/// The file in which a Kubernetes pod finds the token of its service account.
pub const SERVICE_ACCOUNT_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

/// The settings of a [`crate::Client`].
#[derive(Clone)]
#[must_use]
pub struct ClientBuilder {
    pub(crate) servers: Vec<String>,
    pub(crate) token: Option<String>,
    /// Takes precedence over `token` once it has a token.
    pub(crate) token_file: Option<Arc<TokenFile>>,
    /// The auth method and the file with the bearer token. Takes precedence over both.
    pub(crate) login: Option<(String, PathBuf)>,
    pub(crate) authorization: Option<String>,
    pub(crate) datacenter: Option<String>,
    pub(crate) node: Option<(String, String)>,
    pub(crate) cache_dir: Option<PathBuf>,
    /// The prefixes of the keys that may be saved there.
    pub(crate) cache_keys: Vec<String>,
    pub(crate) stale_reads: bool,
    pub(crate) session_presence: bool,
    pub(crate) follow_rules: bool,
    pub(crate) report_traffic: Option<bool>,
    pub(crate) caller: Option<String>,
    pub(crate) connect_timeout: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) wait: Duration,
    pub(crate) backoff: Backoff,
    pub(crate) audit_every: Duration,
    pub(crate) watches_max: usize,
    pub(crate) discover_timeout: Duration,
    pub(crate) ejection: Ejection,
    pub(crate) http2_ping: Option<Duration>,
    /// Times calls and ejections.
    pub(crate) clock: Clock,
    pub(crate) zone: Option<String>,
    pub(crate) dialer: Dialer,
    pub(crate) tls: TlsOptions,
    pub(crate) multiplex_waits: bool,
    pub(crate) beat_thread: Option<bool>,
    pub(crate) watch_thread: Option<bool>,
    pub(crate) statics: BTreeMap<String, Vec<Endpoint>>,
    #[cfg(feature = "dns")]
    pub(crate) dns: Option<(String, Option<SocketAddr>)>,
    #[cfg(feature = "dns")]
    pub(crate) name_server: Option<SocketAddr>,
    pub(crate) mass_removal: MassRemovalSettings,
    pub(crate) mass_removal_dialer: Option<Dialer>,
    /// Why the environment variables cannot be used.
    pub(crate) environment: Option<String>,
}

impl std::fmt::Debug for ClientBuilder {
    // A derived implementation would write the token to logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientBuilder")
            .field("servers", &self.servers)
            .field("datacenter", &self.datacenter)
            .field("node", &self.node)
            .field("cache_dir", &self.cache_dir)
            .field("stale_reads", &self.stale_reads)
            .finish_non_exhaustive()
    }
}

impl Default for ClientBuilder {
    fn default() -> Self {
        Self {
            // How the servers are reached.
            servers: Vec::new(),
            dialer: Dialer::Tcp,
            tls: TlsOptions::default(),
            #[cfg(feature = "dns")]
            name_server: None,
            connect_timeout: Duration::from_secs(2),
            request_timeout: Duration::from_secs(10),
            backoff: Backoff::default(),

            // Who the client is.
            token: None,
            token_file: None,
            login: None,
            authorization: None,
            datacenter: None,
            node: None,
            zone: None,
            caller: None,

            // Watches, and their fallbacks while no server responds.
            stale_reads: true,
            wait: Duration::from_secs(60),
            multiplex_waits: true,
            watches_max: 1024,
            mass_removal: MassRemovalSettings::default(),
            mass_removal_dialer: None,
            cache_dir: None,
            cache_keys: Vec::new(),
            #[cfg(feature = "dns")]
            dns: None,
            statics: BTreeMap::new(),

            // Calls.
            follow_rules: true,
            discover_timeout: Duration::from_secs(2),
            ejection: Ejection::default(),
            http2_ping: None,
            clock: Clock::process(),

            // Registrations and sessions.
            audit_every: Duration::from_secs(30),
            session_presence: true,

            // Unset means on, except with the in-memory dialer.
            report_traffic: None,
            beat_thread: None,
            watch_thread: None,

            environment: None,
        }
    }
}

impl ClientBuilder {
    /// Sets the TLS options for servers that are configured as `https://host:port`. Needs the
    /// feature `tls`.
    pub fn tls(mut self, options: TlsOptions) -> Self {
        self.tls = options;
        self
    }

    /// Adds a server: `http://host:port`, `https://host:port`, `host:port` or `unix:///path`. A
    /// name stands for all its addresses. The first server is used until another is clearly faster,
    /// and the others while it does not respond.
    pub fn server(mut self, address: impl Into<String>) -> Self {
        self.servers.push(address.into());
        self
    }

    /// Adds several servers.
    pub fn servers(mut self, addresses: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.servers.extend(addresses.into_iter().map(Into::into));
        self
    }

    /// Sets the ACL token of each request.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(token.into());
        self.token_file = None;
        self.login = None;
        self
    }

    /// Obtains the token by a login with an auth method. In a pod, the file is
    /// `/var/run/secrets/kubernetes.io/serviceaccount/token`.
    ///
    /// The client logs in again when the file changes or the token ends.
    /// [`crate::Client::shutdown`] logs out.
    pub fn login(
        mut self,
        auth_method: impl Into<String>,
        bearer_token_file: impl Into<PathBuf>,
    ) -> Self {
        self.login = Some((auth_method.into(), bearer_token_file.into()));
        self
    }

    /// Sets the `Authorization` header, such as `Basic …`, for a proxy in front of the servers.
    pub fn authorization(mut self, value: impl Into<String>) -> Self {
        self.authorization = Some(value.into());
        self
    }

    /// Sets the datacenter of each request; the server's own when unset.
    pub fn datacenter(mut self, name: impl Into<String>) -> Self {
        self.datacenter = Some(name.into());
        self
    }

    /// Sets the node on which this process registers, with the address at which callers reach it.
    /// Agent routes receive it as `?node=&node-address=`; a Consul agent ignores both and uses
    /// its own node.
    pub fn node(mut self, name: impl Into<String>, address: impl Into<String>) -> Self {
        self.node = Some((name.into(), address.into()));
        self
    }

    /// Sets the directory for cache files. They contain the last good response of each watched
    /// service, for a start while no server responds. When unset, nothing is saved.
    pub fn cache_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.cache_dir = Some(path.into());
        self
    }

    /// Also saves watched keys in [`Self::cache_dir`], if they begin with `prefix`. By default no
    /// key is saved, because keys may be secret. Call it once for each prefix; `""` allows all keys.
    ///
    /// The watch of a prefix is saved only if its own prefix begins with `prefix`. The files are not
    /// encrypted, and only their owner can read them.
    pub fn cache_keys(mut self, prefix: impl Into<String>) -> Self {
        self.cache_keys.push(prefix.into());
        self
    }

    /// Sets whether any server may serve watches instead of the leader. On by default, which
    /// relieves the leader and works without one.
    pub fn stale_reads(mut self, on: bool) -> Self {
        self.stale_reads = on;
        self
    }

    /// Sets whether the registry ends the sessions of locks and semaphores as soon as this process
    /// has ended. On by default; otherwise only their TTL counts. [`crate::lock`] says when to
    /// switch it off.
    pub fn session_presence(mut self, on: bool) -> Self {
        self.session_presence = on;
        self
    }

    /// Sets whether HTTP calls follow the registry's config entries, on by default: see
    /// [`crate::call::route`].
    pub fn follow_rules(mut self, on: bool) -> Self {
        self.follow_rules = on;
        self
    }

    /// Sets whether a summary of the calls is sent to Callboard's control nodes every five seconds,
    /// for the console and `callboard top`. On by default; off with [`Dialer::Memory`].
    pub fn report_traffic(mut self, on: bool) -> Self {
        self.report_traffic = Some(on);
        self
    }

    /// Sets the name of this program in traffic summaries. By default it is the first service that
    /// the client registers, or `unnamed`.
    pub fn caller(mut self, name: impl Into<String>) -> Self {
        self.caller = Some(name.into());
        self
    }

    /// Sets the timeout for connecting to a server, 2 s by default.
    pub fn connect_timeout(mut self, time: Duration) -> Self {
        self.connect_timeout = time;
        self
    }

    /// Sets the timeout of a non-blocking request, 10 s by default.
    pub fn request_timeout(mut self, time: Duration) -> Self {
        self.request_timeout = time;
        self
    }

    /// Sets how long a server may wait before it responds to a blocking query, 60 s by default, at
    /// most 10 minutes. A connection that broke silently is noticed after this time.
    pub fn wait(mut self, time: Duration) -> Self {
        self.wait = time;
        self
    }

    /// Sets the wait between attempts after failures.
    pub fn backoff(mut self, backoff: Backoff) -> Self {
        self.backoff = backoff;
        self
    }

    /// Sets how often a registration is compared with the registry's data, 30 s by default.
    pub fn audit_every(mut self, time: Duration) -> Self {
        self.audit_every = time;
        self
    }

    /// Sets how many services may be watched at the same time, 1024 by default.
    pub fn watches_max(mut self, max: usize) -> Self {
        self.watches_max = max;
        self
    }

    /// Sets how long the first calls to a service wait for the registry's first response, 2 s by
    /// default.
    pub fn discover_timeout(mut self, time: Duration) -> Self {
        self.discover_timeout = time;
        self
    }

    /// Sets when and for how long a failing endpoint is ejected.
    pub fn ejection(mut self, ejection: Ejection) -> Self {
        self.ejection = ejection;
        self
    }

    /// Sets after which silence an HTTP/2 connection with a call sends a ping to its instance: 310 s
    /// by default. Without an acknowledgement in the same time, or in 20 s, its calls fail. gRPC
    /// servers close a connection that pings more often than they permit, usually every five minutes.
    pub fn http2_ping(mut self, interval: Duration) -> Self {
        self.http2_ping = Some(interval);
        self
    }

    /// Sets the zone of this process, for balancers whose settings name none.
    pub fn zone(mut self, name: impl Into<String>) -> Self {
        self.zone = Some(name.into()).filter(|name| !name.is_empty());
        self
    }

    /// Sets how connections to the servers are opened. Tests can run whole programs without
    /// sockets.
    pub fn dialer(mut self, dialer: Dialer) -> Self {
        self.dialer = dialer;
        self
    }

    /// Sets whether watches run on their own thread. On by default, except with [`Dialer::Memory`].
    /// Without it, a watch must be started within a tokio runtime, and stops with that runtime.
    pub fn watch_thread(mut self, on: bool) -> Self {
        self.watch_thread = Some(on);
        self
    }

    /// Sets whether heartbeats are sent from their own thread, so that they are not late while the
    /// application computes on its runtime, and report when that runtime is stuck. On by
    /// default. Off with [`Dialer::Memory`], because a test that pauses time pauses a single
    /// runtime.
    pub fn beat_thread(mut self, on: bool) -> Self {
        self.beat_thread = Some(on);
        self
    }

    /// Sets whether all blocking queries share one connection where a server supports HTTP/2 in
    /// clear text. On by default. Support is detected once per server, on a separate
    /// connection.
    pub fn multiplex_waits(mut self, on: bool) -> Self {
        self.multiplex_waits = on;
        self
    }

    /// Uses DNS for a service while no server has responded since the start and there is no cache
    /// file. The SRV records of `service.domain` (`service.consul` for Consul and Callboard)
    /// are requested from `server`, or from the system's DNS servers, every few seconds until
    /// the registry responds.
    #[cfg(feature = "dns")]
    pub fn dns_fallback(mut self, domain: impl Into<String>, server: Option<SocketAddr>) -> Self {
        self.dns = Some((domain.into(), server));
        self
    }

    /// Sets the DNS server that resolves the names of the registry's servers; the system's when
    /// unset.
    #[cfg(feature = "dns")]
    pub fn name_server(mut self, server: SocketAddr) -> Self {
        self.name_server = Some(server);
        self
    }

    /// Adds endpoints of a service that are used while neither a server, nor a cache file, nor DNS
    /// provides any.
    pub fn static_endpoints(
        mut self,
        service: &str,
        endpoints: impl IntoIterator<Item = Endpoint>,
    ) -> Self {
        self.statics
            .entry(service.to_ascii_lowercase())
            .or_default()
            .extend(endpoints);
        self
    }

    /// Sets when an update that removes nearly all endpoints of a service is withheld.
    pub fn mass_removal(mut self, settings: MassRemovalSettings) -> Self {
        self.mass_removal = settings;
        self
    }

    /// Sets how endpoints are dialed that the registry suddenly no longer lists. TCP by default.
    /// With [`Dialer::Memory`] they are not dialed, and the leader's response alone decides.
    pub fn mass_removal_dialer(mut self, dialer: Dialer) -> Self {
        self.mass_removal_dialer = Some(dialer);
        self
    }

    /// Performs a TLS handshake with a server and returns the certificates that it presents, in
    /// DER, its own first. They are not verified, and nothing else is sent.
    ///
    /// # Errors
    /// [`std::io::Error`] when there is no connection or no handshake, or a file of the options
    /// cannot be used.
    #[cfg(feature = "tls")]
    pub(crate) async fn presented_certificates(
        &self,
        server: &Address,
    ) -> std::io::Result<Vec<Vec<u8>>> {
        let unverified = TlsOptions {
            verify: false,
            ..self.tls.clone()
        };
        let tls = unverified.load().map_err(std::io::Error::other)?;

        let stream = tokio::net::TcpStream::connect(server.authority()).await?;
        tls.presented(stream, server.authority()).await
    }

    /// Returns how connections to the servers are opened.
    pub(crate) fn dialer_to(&self, servers: &[Address]) -> Result<Dialer, Error> {
        let needs_tls = servers.iter().any(Address::is_https) && matches!(self.dialer, Dialer::Tcp);
        if !needs_tls {
            return Ok(self.dialer.clone());
        }

        #[cfg(feature = "tls")]
        return Ok(Dialer::Tls(self.tls.load()?));
        // Without the feature, loading always fails.
        #[cfg(not(feature = "tls"))]
        match self.tls.load()? {}
    }

    /// Validates the settings and returns the addresses of the servers.
    pub(crate) fn check(&self) -> Result<Vec<Address>, Error> {
        // The methods of the builder cannot fail, so they have left their error here.
        if let Some(reason) = &self.environment {
            return Err(invalid("environment", reason));
        }

        if let Some((name, _)) = &self.node {
            NodeName::parse(name).map_err(|error| invalid("node", error))?;
        }
        if let Some(name) = &self.caller {
            ServiceName::parse(name).map_err(|error| invalid("caller", error))?;
        }

        self.check_durations()?;
        if !(0.0..=1.0).contains(&self.mass_removal.share) {
            return Err(invalid("mass_removal.share", "must be between 0 and 1"));
        }
        self.ejection
            .check()
            .map_err(|(setting, reason)| Error::Config { setting, reason })?;

        self.server_addresses()
    }

    fn check_durations(&self) -> Result<(), Error> {
        for (setting, duration) in [
            ("connect_timeout", self.connect_timeout),
            ("request_timeout", self.request_timeout),
            ("wait", self.wait),
            ("audit_every", self.audit_every),
            ("backoff.base", self.backoff.base),
        ] {
            if duration.is_zero() {
                return Err(invalid(setting, "must be more than 0"));
            }
        }

        if self.http2_ping == Some(Duration::ZERO) {
            return Err(invalid("http2_ping", "must be more than 0"));
        }
        if self.wait > callboard_proto::index::WAIT_MAX {
            return Err(invalid("wait", "must be at most 10m, the servers' maximum"));
        }
        Ok(())
    }

    fn server_addresses(&self) -> Result<Vec<Address>, Error> {
        if self.servers.is_empty() {
            return Ok(vec![Address::parse(SERVER_DEFAULT)?]);
        }

        let servers: Vec<Address> = self
            .servers
            .iter()
            .map(|text| Address::parse(text))
            .collect::<Result<_, _>>()?;

        // With a mix, the token could be sent unencrypted to one of the servers.
        if servers.iter().any(Address::is_https) && !servers.iter().all(Address::is_https) {
            return Err(invalid("servers", "either all or none must be https://"));
        }
        Ok(servers)
    }
}

fn invalid(setting: &'static str, reason: impl ToString) -> Error {
    Error::Config {
        setting,
        reason: reason.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_setting_is_named() {
        let check = |builder: ClientBuilder, part: &str| {
            let text = builder.check().unwrap_err().to_string();
            assert!(text.contains(part), "{text}");
        };
        check(ClientBuilder::default().server("ftp://a:1"), "ftp");
        check(
            ClientBuilder::default().server("https://a:1").server("b:1"),
            "https",
        );
        check(ClientBuilder::default().server("unix://x"), "unix");
        check(ClientBuilder::default().server("a:x"), "port");
        check(
            ClientBuilder::default().wait(Duration::from_secs(3600)),
            "wait",
        );
        check(ClientBuilder::default().node("", "x"), "node");
        assert_eq!(
            ClientBuilder::default().check().unwrap()[0].authority(),
            "127.0.0.1:8500"
        );
    }
}
