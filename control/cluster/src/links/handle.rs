//! The handle of a server's links: their state, and requests to other datacenters.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard_proto::text::Text;
use callboard_registry::{FactKey, PrimaryRow};
use http::{Request, Response};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::Incoming;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tracing::warn;

use super::directory::{Directory, Record, WanServer};
use super::greeting::Greeting;
use super::primary::{Claim, Progress};
use crate::acl::digest;
use crate::gossip::MemberStatus;
use crate::handle::Cluster;
use crate::http2::{Body, Sender};
use crate::rpc::caller::Role;
use crate::sockets::Dialer;
use crate::tls::Tls;

/// The maximum number of requests that wait for a response on one link, blocked reads included.
pub(super) const REQUESTS_MAX: usize = 4096;
/// The largest response that is read as a whole, in bytes.
const RESPONSE_MAX: usize = 256 * 1024 * 1024;
/// How long a server may take to connect, and may be silent after a greeting.
pub(super) const SILENCE_MAX: Duration = Duration::from_millis(2500);

/// The settings of links.
pub struct LinkOptions {
    /// Why this node has no links, if it has none.
    pub disabled: Option<String>,
    /// Opens connections.
    pub dialer: Arc<dyn Dialer>,
    /// The certificates between nodes. Both sides need one for `server.DATACENTER.DOMAIN`.
    pub tls: Option<Arc<Tls>>,
    /// The domain in that name.
    pub domain: String,
    /// The address at which other datacenters reach this server.
    pub advertise: IpAddr,
    /// Whether access control is on.
    pub access_control: bool,
    /// The primary datacenter, until the registry names one.
    pub primary: String,
    /// The file with the known datacenters.
    pub file: Option<PathBuf>,
    /// Servers that are joined whenever their datacenter has no link.
    pub retry_join: Vec<String>,
    /// The longest pause between two attempts to join.
    pub retry_interval: Duration,
}

/// Why a request to another datacenter failed. The texts begin as Consul's do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// The datacenter is unknown.
    #[error("No path to datacenter")]
    Unknown,
    /// The link is down, and the request was not sent.
    #[error("Remote DC has no server currently reachable")]
    Down,
    /// The request was not sent, because too many wait.
    #[error("more than {REQUESTS_MAX} requests wait for that datacenter")]
    Busy,
    /// The request may have taken effect.
    #[error("rpc error making call: the link failed before the response: {0}")]
    Lost(String),
    /// The request has taken effect, but its response was not read.
    #[error("the response of that datacenter exceeds {RESPONSE_MAX} bytes")]
    TooLarge,
}

/// Another datacenter, as this server sees it.
#[derive(Debug, Clone)]
pub struct LinkStatus {
    /// Its name.
    pub datacenter: String,
    /// The id of its cluster; empty until it has had a leader.
    pub cluster: String,
    /// Its servers.
    pub servers: Vec<WanServer>,
    /// The server to which this one is connected; none while the link is down.
    pub connected: Option<SocketAddr>,
    /// The smoothed round trip, if one was ever measured.
    pub round_trip: Option<Duration>,
    /// The time since the last response, if there was one since this server's start.
    pub last_contact: Option<Duration>,
    /// For how long it has been without a leader.
    pub leaderless: Option<Duration>,
    /// Why the link is down.
    pub error: Option<String>,
    /// Whether it replicates the primary, or why not, if the link is up and it tells.
    pub following: Option<Result<(), String>>,
    /// Whether it has replicated more of the primary's entries than this datacenter, as far as it
    /// has told.
    pub is_ahead: bool,
}

/// The state of one link. Without a sender and an error, it is being connected.
pub(super) struct Link {
    pub(super) sender: Option<Sender>,
    pub(super) error: Option<String>,
    pub(super) round_trip: Option<Duration>,
    pub(super) heard: Option<Instant>,
    pub(super) leaderless_since: Option<Instant>,
    pub(super) following: Option<Result<(), String>>,
    pub(super) progress: Option<Progress>,
    requests: Arc<Semaphore>,
}

impl Default for Link {
    fn default() -> Self {
        let requests = Arc::new(Semaphore::new(REQUESTS_MAX));
        Self {
            sender: None,
            error: None,
            round_trip: None,
            heard: None,
            leaderless_since: None,
            following: None,
            progress: None,
            requests,
        }
    }
}

/// The links of this server; clones share them. A client agent has none.
#[derive(Clone)]
pub struct Links(pub(super) Arc<Shared>);

pub(super) struct Shared {
    pub(super) cluster: Cluster,
    pub(super) options: LinkOptions,
    pub(super) directory: watch::Sender<Directory>,
    pub(super) links: Mutex<BTreeMap<String, Link>>,
    pub(super) changed: watch::Sender<()>,
    /// The addresses that the servers of this datacenter advertise, by their names.
    advertised: Mutex<BTreeMap<String, IpAddr>>,
    /// The latest promotion that another server has told of.
    promotion: Mutex<Option<PrimaryRow>>,
    following: Mutex<Option<Result<(), String>>>,
}

impl Links {
    /// Creates the handle for the links to other datacenters, with the datacenters that an earlier
    /// run has stored. Nothing is connected before [`Self::run`].
    #[must_use]
    pub fn new(cluster: Cluster, options: LinkOptions) -> Self {
        let file = options
            .file
            .as_ref()
            .filter(|file| options.disabled.is_none() && file.exists());

        // An unreadable file does not stop the start, because other servers name the datacenters
        // again in their greetings.
        let directory = file.and_then(|file| {
            let read = std::fs::read(file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
            read.inspect_err(|error| {
                warn!(
                    file = %file.display(),
                    %error,
                    "could not read the known datacenters"
                );
            })
            .ok()
        });

        let advertised =
            Mutex::new([(cluster.local_member().name.clone(), options.advertise)].into());
        let directory = watch::Sender::new(directory.unwrap_or_default());
        let changed = watch::Sender::default();
        Self(Arc::new(Shared {
            cluster,
            options,
            directory,
            links: Mutex::default(),
            changed,
            advertised,
            promotion: Mutex::default(),
            following: Mutex::default(),
        }))
    }

    /// The name of this datacenter.
    #[must_use]
    pub fn own(&self) -> &str {
        &self.0.cluster.local_member().datacenter
    }

    /// The name of the primary datacenter.
    #[must_use]
    pub fn primary(&self) -> Text {
        self.primary_row().map_or_else(
            || self.0.options.primary.as_str().into(),
            |row| row.datacenter,
        )
    }

    /// The registry's row of the primary, or that of a later promotion which it does not have yet.
    #[must_use]
    pub fn primary_row(&self) -> Option<PrimaryRow> {
        let stored = self.0.cluster.registry().primary()?.clone();
        Some(
            self.0
                .promotion
                .lock()
                .clone()
                .filter(|heard| heard.outranks(&stored) && !self.is_expelled(&heard.datacenter))
                .unwrap_or(stored),
        )
    }

    /// Whether an operator has expelled another datacenter.
    #[must_use]
    pub fn is_expelled(&self, datacenter: &str) -> bool {
        datacenter != self.own()
            && self
                .0
                .cluster
                .registry()
                .federation()
                .holds(&FactKey::Expelled(datacenter.into()))
    }

    /// Tells other datacenters whether this one replicates the primary.
    pub fn announce_replication(&self, following: Option<Result<(), String>>) {
        *self.0.following.lock() = following;
    }

    /// The servers of this datacenter.
    #[must_use]
    pub fn own_servers(&self) -> Vec<WanServer> {
        let members = self.0.cluster.members();
        let advertised = self.0.advertised.lock();
        let servers = members
            .iter()
            .filter(|member| member.info.is_server() && member.status != MemberStatus::Left);
        let servers = servers.map(|member| {
            let ip = advertised
                .get(&member.info.name)
                .copied()
                .unwrap_or(member.info.gossip.ip());
            let name = member.info.name.clone();
            let id = member.info.node_id.clone();
            WanServer {
                name,
                id,
                address: SocketAddr::new(ip, member.info.wan_port),
                is_up: member.is_up(),
            }
        });
        servers.collect()
    }

    /// The other datacenters, the nearest first.
    #[must_use]
    pub fn all(&self) -> Vec<LinkStatus> {
        let names: Vec<String> = self
            .0
            .directory
            .borrow()
            .present()
            .map(|(name, _)| name.clone())
            .collect();
        let mut all: Vec<LinkStatus> = names.iter().filter_map(|name| self.status(name)).collect();
        all.sort_by_key(|status| status.round_trip.unwrap_or(Duration::MAX));
        all
    }

    /// Another datacenter by its lower-case name; none if it is unknown.
    #[must_use]
    pub fn status(&self, datacenter: &str) -> Option<LinkStatus> {
        let Record {
            cluster, servers, ..
        } = self
            .0
            .directory
            .borrow()
            .get(datacenter)
            .filter(|_| !self.is_expelled(datacenter))?
            .clone();
        let own_progress = Progress::of(&self.0.cluster.registry());
        Some(self.with_link(datacenter, |link| LinkStatus {
            datacenter: datacenter.to_owned(),
            cluster,
            servers,
            connected: link.sender.as_ref().map(|sender| sender.address),
            round_trip: link.round_trip,
            last_contact: link.heard.map(|at| at.elapsed()),
            leaderless: link.leaderless_since.map(|at| at.elapsed()),
            error: link.error.clone(),
            following: link.sender.as_ref().and(link.following.clone()),
            is_ahead: link.progress > own_progress,
        }))
    }

    /// Signals that a datacenter was added, removed or promoted, or that a link went up or down.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.0.changed.subscribe()
    }

    /// Sends a request to a server of a datacenter, once. If the link goes silent, the request and
    /// the body of its response fail within 3.5 s.
    ///
    /// # Errors
    /// See [`LinkError`] for whether the request was sent.
    pub async fn send(
        &self,
        datacenter: &str,
        request: Request<Body>,
    ) -> Result<Response<Incoming>, LinkError> {
        let mut changed = self.subscribe();
        let deadline = Instant::now() + SILENCE_MAX;
        // A link without a sender and without an error is being connected, which is worth a wait.
        let (sender, permits) = loop {
            self.0
                .directory
                .borrow()
                .get(datacenter)
                .filter(|_| !self.is_expelled(datacenter))
                .ok_or(LinkError::Unknown)?;
            let state = |link: &mut Link| {
                (
                    link.sender.clone(),
                    link.error.is_some(),
                    link.requests.clone(),
                )
            };
            match self.with_link(datacenter, state) {
                (Some(sender), _, permits) => break (sender, permits),
                (None, true, _) => return Err(LinkError::Down),
                (None, false, _) => {
                    // The channel stays open as long as `self`, so only the timeout can fail.
                    _ = tokio::time::timeout_at(deadline, changed.changed())
                        .await
                        .map_err(|_elapsed| LinkError::Down)?;
                }
            }
        };

        // A slow datacenter must not collect waiting requests without a limit.
        let _permit = permits
            .try_acquire()
            .map_err(|_no_permit| LinkError::Busy)?;
        sender
            .send(request)
            .await
            .map_err(|error| LinkError::Lost(error.to_string()))
    }

    /// As [`Self::send`], and reads the whole response.
    pub async fn fetch(
        &self,
        datacenter: &str,
        request: Request<Body>,
    ) -> Result<Response<Bytes>, LinkError> {
        let (head, body) = self.send(datacenter, request).await?.into_parts();
        match Limited::new(body, RESPONSE_MAX).collect().await {
            Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
            Err(error) if error.is::<LengthLimitError>() => Err(LinkError::TooLarge),
            Err(error) => Err(LinkError::Lost(error.to_string())),
        }
    }

    /// Forgets a server of another datacenter, everywhere, until its datacenter names it again. A
    /// datacenter is removed with its last server. Returns whether the server was known.
    #[must_use]
    pub fn force_leave(&self, datacenter: &str, node: &str) -> bool {
        self.0
            .directory
            .send_if_modified(|directory| directory.remove(datacenter, node))
    }

    pub(super) fn with_link<T>(&self, datacenter: &str, act: impl FnOnce(&mut Link) -> T) -> T {
        act(self
            .0
            .links
            .lock()
            .entry(datacenter.to_owned())
            .or_default())
    }

    pub(super) fn greeting(&self) -> Greeting {
        let cluster = &self.0.cluster;
        Greeting {
            datacenter: self.own().to_owned(),
            node: cluster.local_member().name.clone(),
            own: Record {
                cluster: cluster.id(),
                servers: self.own_servers(),
                version: 0,
                proves_key: true,
            },
            key_proofs: self.key_proofs(self.own(), &cluster.local_member().name),
            following: self.0.following.lock().clone(),
            progress: Progress::of(&cluster.registry()),
            has_leader: !cluster.leader_address().is_empty(),
            access_control: self.0.options.access_control,
            primary: self.primary_row().map_or_else(
                || Claim::configured(&self.0.options.primary),
                |row| Claim::of(&row),
            ),
            others: self.0.directory.borrow().clone(),
        }
    }

    /// With TLS, the certificates show who may link, and each datacenter can have a gossip key of
    /// its own.
    fn key_proofs(&self, datacenter: &str, node: &str) -> Vec<Text> {
        let keys = self
            .0
            .cluster
            .gossip()
            .keyring()
            .list()
            .into_iter()
            .filter(|_| self.0.options.tls.is_none());
        keys.map(|key| digest(&("link", datacenter, node, key)))
            .collect()
    }

    /// Returns whether a greeting proves a gossip key. A datacenter that is stored as linked
    /// without a key needs none.
    fn check_key(&self, theirs: &Greeting) -> Result<bool, String> {
        let expected = self.key_proofs(&theirs.datacenter, &theirs.node);
        let is_proven = expected
            .iter()
            .any(|proof| theirs.key_proofs.contains(proof));
        let is_exempt = || {
            let directory = self.0.directory.borrow();
            directory
                .get(&theirs.datacenter)
                .is_some_and(|known| !known.proves_key && known.cluster == theirs.own.cluster)
        };
        let is_remote = theirs.datacenter != self.own();
        if is_proven || expected.is_empty() || (is_remote && is_exempt()) {
            return Ok(is_proven);
        }
        Err(format!(
            "{:?} has no gossip key of {}; a link needs a common key, or TLS",
            theirs.node,
            self.own()
        ))
    }

    /// With TLS, only a server of the datacenter that it names may link.
    fn check_certificate(
        &self,
        theirs: &Greeting,
        certificate: Option<&CertificateDer<'_>>,
    ) -> Result<(), String> {
        let name = format!("server.{}.{}", theirs.datacenter, self.0.options.domain);
        let is_server = || {
            ServerName::try_from(&*name)
                .is_ok_and(|name| Role::of(certificate, &name) == Role::Server)
        };
        if self.0.options.tls.is_some() && !is_server() {
            return Err(format!("{:?} has no certificate for {name:?}", theirs.node));
        }
        Ok(())
    }

    /// Notes the address that another server of this datacenter advertises to other datacenters.
    fn note_sibling(&self, theirs: &Greeting) -> Result<(), String> {
        if self.0.cluster.members().get(&theirs.node).is_none() {
            return Err(format!(
                "{:?} is in {} too, but no member of this cluster",
                theirs.node,
                self.own()
            ));
        }

        let sender = theirs
            .own
            .servers
            .iter()
            .find(|server| server.name == theirs.node);
        self.0
            .advertised
            .lock()
            .extend(sender.map(|server| (server.name.clone(), server.address.ip())));
        Ok(())
    }

    /// Checks the greeting by which a server of this or another datacenter introduces itself, and
    /// records what it tells: its servers, further datacenters, and a newly promoted primary. An
    /// error is the reason for refusing the link.
    pub(super) fn hear(
        &self,
        theirs: &Greeting,
        certificate: Option<&CertificateDer<'_>>,
    ) -> Result<(), String> {
        self.check_certificate(theirs, certificate)?;
        if self.is_expelled(&theirs.datacenter) {
            let name = &theirs.datacenter;
            return Err(format!(
                "{name} is expelled; to undo that, run in {}: callboard operator datacenter admit \
                 {name}",
                self.own()
            ));
        }

        // The record says that the sender's servers prove the gossip key only if this greeting has
        // proved it. The sender's claim alone is not enough.
        let stated = Record {
            proves_key: self.check_key(theirs)? && theirs.own.proves_key,
            ..theirs.own.clone()
        };

        // Their claim of a primary counts only if it proves the secret of this federation.
        let primaries = self
            .primary_row()
            .and_then(|own| Some((theirs.primary.verified(&own)?, own)));
        self.greeting().admits(theirs, primaries.is_some())?;
        if let Some((claimed, own)) = primaries
            && claimed.outranks(&own)
            && !self.is_expelled(&claimed.datacenter)
        {
            *self.0.promotion.lock() = Some(claimed);
            self.0.changed.send_replace(());
        }

        // A sibling is another server of this datacenter.
        let is_sibling = theirs.datacenter == self.own();
        if is_sibling {
            self.note_sibling(theirs)?;
        }

        // What they know of third datacenters is taken over only if they were accepted themselves.
        let mut accepted = Ok(());
        self.0.directory.send_if_modified(|directory| {
            let before = directory.clone();
            accepted = if is_sibling {
                Ok(())
            } else {
                directory.meet(&theirs.datacenter, &stated)
            };
            if accepted.is_ok() {
                directory.merge(&theirs.others, self.own());
            }
            *directory != before
        });
        accepted
    }
}
