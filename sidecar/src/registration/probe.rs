//! Probes the local application, on whichever address of this host it has chosen.
//!
//! A program that listens on `localhost` often takes only `::1`. One that callers reach directly may
//! listen only on its registered address.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use callboard::internal::check::probe;
use callboard::internal::net::knock;
use callboard::internal::registration::Finding;
use callboard::server::check::Context;
use callboard_proto::condition::Cause;
use callboard_proto::definition::{CheckDefinition, HttpProbe, Limits, Probe, Thresholds, Tls};

use crate::config::{Config, ListenAddress, is_path};

/// The maximum length of a check's output, in bytes.
const OUTPUT_MAX: usize = 4_096;
/// The time limit for a connection to an address at which the application was not found last.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// Where the application listens.
pub(crate) struct ApplicationAddress {
    /// At least one, the usual one first.
    candidates: Vec<ListenAddress>,
    /// Where callers connect to it, once that is known. It follows the candidates.
    registered: OnceLock<ListenAddress>,
    current: AtomicUsize,
    on_move: Box<dyn Fn(&ListenAddress) + Send + Sync>,
}

impl ApplicationAddress {
    pub(crate) fn new(config: &Config, port: u16) -> ApplicationAddress {
        let ipv4 = SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into();
        let ipv6 = SocketAddr::from((Ipv6Addr::LOCALHOST, port)).into();
        let candidates = match config.inbound.as_ref().map(|it| &it.application) {
            Some(Some(given)) => vec![given.clone()],
            Some(None) => vec![ipv4, ipv6],
            // Without an inbound port, `::1` counts only if it is the registered address.
            None => vec![ipv4],
        };

        ApplicationAddress {
            candidates,
            registered: OnceLock::new(),
            current: AtomicUsize::new(0),
            on_move: Box::new(|_| {}),
        }
    }

    /// Calls `on_move` whenever a probe finds the application at another address.
    pub(crate) fn followed_by(
        self,
        on_move: impl Fn(&ListenAddress) + Send + Sync + 'static,
    ) -> Self {
        ApplicationAddress {
            on_move: Box::new(on_move),
            ..self
        }
    }

    pub(crate) fn current(&self) -> &ListenAddress {
        let current = self.all().nth(self.current.load(Relaxed));
        current.unwrap_or(&self.candidates[0])
    }

    fn all(&self) -> impl Iterator<Item = &ListenAddress> {
        self.candidates.iter().chain(self.registered.get())
    }

    /// Looks for the application at its other addresses. Returns whether it was found.
    async fn search(&self) -> bool {
        let refused = self.current.load(Relaxed);
        for (position, candidate) in self.all().enumerate() {
            let Some(address) = candidate.tcp().filter(|_| position != refused) else {
                continue;
            };
            let connected = tokio::time::timeout(SEARCH_TIMEOUT, knock(address));
            if matches!(connected.await, Ok(Ok(()))) {
                self.current.store(position, Relaxed);
                (self.on_move)(candidate);
                return true;
            }
        }
        false
    }
}

/// A request for a path or a URL, or else a connection.
pub(super) struct ApplicationProbe {
    application: Arc<ApplicationAddress>,
    target: Option<String>,
    timeout: Duration,
    follows_redirects: bool,
    context: Context,
}

impl ApplicationProbe {
    pub(super) fn new(
        application: Arc<ApplicationAddress>,
        target: Option<String>,
        timeout: Duration,
    ) -> Self {
        let context = match application.current() {
            ListenAddress::Unix(path) if target.as_deref().is_none_or(is_path) => {
                Context::new().unix_socket(path)
            }
            ListenAddress::Unix(_) | ListenAddress::Tcp(_) => Context::new(),
        };
        ApplicationProbe {
            application,
            target,
            timeout,
            follows_redirects: true,
            context,
        }
    }

    /// Makes a redirect a failure.
    pub(super) fn without_redirects(self) -> Self {
        ApplicationProbe {
            follows_redirects: false,
            ..self
        }
    }

    pub(super) async fn run(&self) -> Finding {
        let finding = self.run_at_current().await;
        if finding.condition.cause == Cause::NotListening
            && self.follows_application()
            && self.application.search().await
        {
            return self.run_at_current().await;
        }
        finding
    }

    /// Returns whether the probe lacks the address at which callers connect to the application.
    pub(super) fn lacks_registered_address(&self) -> bool {
        self.follows_application() && self.application.registered.get().is_none()
    }

    /// A URL has an address of its own, which says nothing about that of the application.
    fn follows_application(&self) -> bool {
        self.target.as_deref().is_none_or(is_path)
    }

    /// Makes later runs look for the application at that address too.
    pub(super) fn add_registered_address(&self, address: SocketAddr) {
        self.application.registered.get_or_init(|| address.into());
    }

    async fn run_at_current(&self) -> Finding {
        let address = self.application.current();
        let definition = CheckDefinition {
            probe: match &self.target {
                Some(target) => http_probe(url_of(target, address), self.follows_redirects),
                None => tcp_probe(address),
            },
            interval: self.timeout,
            timeout: self.timeout,
            thresholds: Thresholds::default(),
            reap_after: None,
            output_max: OUTPUT_MAX,
            limits: Limits::default(),
        };

        let report = probe(&definition, &self.context).await;
        Finding::of_probe(report.status, report.output, report.cause)
    }
}

fn url_of(target: &str, application: &ListenAddress) -> String {
    match application {
        _ if !is_path(target) => target.to_owned(),
        ListenAddress::Tcp(address) => format!("http://{address}{target}"),
        // A URL needs a host even if the check connects to a Unix socket.
        ListenAddress::Unix(_) => format!("http://localhost{target}"),
    }
}

fn http_probe(url: String, follow_redirects: bool) -> Probe {
    Probe::Http(HttpProbe {
        url: url.into(),
        method: "GET".into(),
        header: Vec::new(),
        body: "".into(),
        follow_redirects,
        tls: Tls::default(),
    })
}

fn tcp_probe(application: &ListenAddress) -> Probe {
    let address = application.to_string().into();
    Probe::Tcp { address, tls: None }
}

/// Returns the output of a probe without the body of the response.
pub(super) fn reason(output: &str) -> &str {
    output.split(" Output:").next().unwrap_or_default()
}
