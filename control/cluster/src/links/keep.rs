//! Opens links and keeps them up.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use callboard_common::private_files;
use callboard_proto::backoff;
use callboard_registry::Topic;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use http::Request;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::connection::Connection;
use super::greeting::Greeting;
use super::handle::{Links, SILENCE_MAX};
use crate::gossip::join::resolve;
use crate::http2::{Cause, whole_body};
use crate::join_command;

/// The port of an address that names none.
const DEFAULT_PORT: u16 = 8302;
/// The pause between two greetings, and between two attempts to connect.
const INTERVAL: Duration = Duration::from_secs(1);
/// The head start of a server before the next one is tried too.
const STAGGER: Duration = Duration::from_millis(200);
/// The longest pause between two greetings among the servers of one datacenter.
const SIBLING_INTERVAL: Duration = Duration::from_secs(10);

impl Links {
    /// Keeps a link to every known datacenter, until stopped.
    pub fn run(self, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if self.0.options.disabled.is_none() {
                let joins = join_all(
                    self.0
                        .options
                        .retry_join
                        .iter()
                        .map(|entry| self.keep_joined(entry)),
                );
                let all =
                    async { tokio::join!(self.follow_directory(), self.inform_siblings(), joins) };
                stop.run_until_cancelled(Box::pin(all)).await;
            }
        })
    }

    /// Links this datacenter with that of a server, `host` or `host:port`, and returns the name of
    /// that datacenter.
    ///
    /// # Errors
    /// Says why the server cannot be reached, or why one side refuses the link.
    pub async fn join(&self, address: &str) -> Result<String, String> {
        if let Some(reason) = &self.0.options.disabled {
            return Err(reason.clone());
        }
        let addresses = resolve(address, DEFAULT_PORT)
            .await
            .map_err(|error| error.to_string())?;
        // One name may stand for the servers of several datacenters.
        let results = join_all(addresses.into_iter().map(|address| self.connect(address))).await;
        let names = results
            .into_iter()
            .map(|result| result.map(|(_, theirs)| theirs.datacenter));
        self.best_join(names)
            .unwrap_or_else(|| Err(format!("{address} has no address")))
    }

    /// Joins the addresses that an entry of `retry_join_wan` stands for.
    async fn join_entry(&self, entry: &str) -> Result<String, String> {
        let addresses = join_command::addresses(entry)
            .await
            .map_err(|error| error.to_string())?;
        let names = join_all(addresses.iter().map(|address| self.join(address))).await;
        self.best_join(names)
            .expect("an entry stands for at least one address")
    }

    /// Prefers another datacenter to this one, and any to a failure.
    fn best_join(
        &self,
        names: impl IntoIterator<Item = Result<String, String>>,
    ) -> Option<Result<String, String>> {
        names
            .into_iter()
            .max_by_key(|name| name.as_ref().ok().map(|name| name != self.own()))
    }

    /// The entry is resolved again for each attempt, which also finds a datacenter whose servers
    /// have all moved.
    async fn keep_joined(&self, entry: &str) {
        let mut joined = None::<String>;
        for attempt in 1..=u32::MAX {
            let is_up = joined
                .as_ref()
                .and_then(|name| self.status(name)?.connected)
                .is_some();
            if !is_up {
                match self.join_entry(entry).await {
                    Ok(name) => joined = Some(name),
                    Err(reason) if joined.is_none() => {
                        warn!(reason, "could not join another datacenter; retrying");
                    }
                    // The link has logged it.
                    Err(_) => {}
                }
            }
            sleep(backoff::doubling(
                INTERVAL,
                self.0.options.retry_interval,
                attempt,
            ))
            .await;
        }
    }

    /// Keeps one link task running for each known datacenter that is not expelled. Stores the
    /// directory, which is the list of known datacenters, so that the next start finds them again.
    async fn follow_directory(&self) {
        let mut changes = self.0.directory.subscribe();
        let mut tasks = BTreeMap::new();
        loop {
            let directory = changes.borrow_and_update().clone();
            let names = || {
                directory
                    .present()
                    .map(|(name, _)| name)
                    .filter(|name| !self.is_expelled(name))
            };
            let linked: Vec<&String> = names().collect();

            // Dropping the guard of a task cancels it.
            tasks.retain(|name: &String, _| linked.contains(&name));
            self.0.links.lock().retain(|name, _| linked.contains(&name));
            for &name in &linked {
                tasks.entry(name.clone()).or_insert_with(|| {
                    let removed = CancellationToken::new();
                    self.0.cluster.tasks().job(
                        "link to a datacenter",
                        removed
                            .clone()
                            .run_until_cancelled_owned(self.clone().keep(name.clone())),
                    );
                    removed.drop_guard()
                });
            }
            self.0.changed.send_replace(());

            if let Some(file) = &self.0.options.file
                && let Err(error) = private_files::replace_aside(
                    file,
                    serde_json::json!(directory).to_string().into(),
                )
                .await
            {
                warn!(file = %file.display(), %error, "could not store the known datacenters");
            }

            // An expulsion changes the registry and not the directory, so it needs its own wait.
            // `self` keeps the channel open.
            tokio::select! {
                _ = changes.changed() => {}
                () = self.until_facts(|| names().ne(linked.iter().copied())) => {}
            }
        }
    }

    /// Waits for a condition that depends on which datacenters are expelled.
    pub(super) async fn until_facts(&self, holds: impl Fn() -> bool) {
        let mut facts = self.0.cluster.hub().subscribe(&[Topic::Primary]);
        while !holds() {
            facts.changed().await;
        }
    }

    fn siblings(&self) -> Vec<SocketAddr> {
        let members = self.0.cluster.members();
        let servers = members
            .iter()
            .filter(|member| member.is_up() && member.info.is_server());
        let others = servers.filter(|member| member.info.raft_id != self.0.cluster.node_id());
        others
            .map(|member| SocketAddr::new(member.info.gossip.ip(), member.info.wan_port))
            .collect()
    }

    /// Sends a message once to the other servers of this datacenter. The caller repeats it from
    /// time to time.
    pub async fn tell_siblings(&self, path: &str, body: Bytes) {
        let body = &body;
        let tell = |address| async move {
            let (connection, _) = self.connect(address).await?;
            let request = Request::post(path)
                .body(whole_body(body.clone()))
                .map_err(|error| error.to_string())?;
            in_time(address, connection.sender.send(request))
                .await
                .map(drop)
        };
        for reason in join_all(self.siblings().into_iter().map(tell))
            .await
            .into_iter()
            .filter_map(Result::err)
        {
            debug!(path, reason, "could not reach a server of this datacenter");
        }
    }

    async fn inform_siblings(&self) {
        let mut directory = self.0.directory.subscribe();
        let mut members = self.0.cluster.gossip().subscribe();
        // A single datacenter sleeps here.
        // `self` keeps the channel open.
        let _ = directory
            .wait_for(|directory| directory.present().next().is_some())
            .await;
        loop {
            members.mark_unchanged();
            let greeted = self
                .siblings()
                .into_iter()
                .map(|address| self.connect(address));
            for reason in join_all(greeted).await.into_iter().filter_map(Result::err) {
                debug!(
                    reason,
                    "could not tell a server of this datacenter about the others"
                );
            }
            sleep(INTERVAL).await;
            tokio::select! {
                _ = timeout(SIBLING_INTERVAL, directory.changed()) => {}
                Ok(()) = members.changed() => {}
            }
        }
    }

    async fn keep(self, datacenter: String) {
        let mut failed = None;
        loop {
            let begun = Instant::now();
            let reason = match self.connect_any(&datacenter, failed).await {
                Ok((connection, _)) => {
                    let (address, reason) = self.hold(&datacenter, connection).await;
                    failed = Some(address);
                    // Requests wait for the next server, if there is one.
                    (self.addresses(&datacenter).len() < 2).then_some(reason)
                }
                Err(reason) => Some(reason),
            };
            self.with_link(&datacenter, |link| {
                if reason.is_some() && link.error != reason {
                    warn!(datacenter, reason, "the link to another datacenter is down");
                }
                link.sender = None;
                link.error = reason;
            });
            self.0.changed.send_replace(());
            tokio::time::sleep_until(begun + INTERVAL).await;
        }
    }

    fn addresses(&self, datacenter: &str) -> Vec<SocketAddr> {
        let directory = self.0.directory.borrow();
        directory
            .get(datacenter)
            .iter()
            .flat_map(|record| &record.servers)
            .map(|server| server.address)
            .collect()
    }

    /// Connects to the first server that responds and has a leader, or else to any that responds.
    /// The flag tells whether it has a leader. The server `last` is tried last.
    async fn connect_any(
        &self,
        datacenter: &str,
        last: Option<SocketAddr>,
    ) -> Result<(Connection, bool), String> {
        let mut addresses = self.addresses(datacenter);
        fastrand::shuffle(&mut addresses);
        addresses.sort_by_key(|address| Some(*address) == last);

        // The attempts overlap, so that a server that hangs delays the next one only briefly.
        let attempt = |(place, address)| async move {
            sleep(STAGGER * place).await;
            self.connect(address).await
        };
        let mut attempts: FuturesUnordered<_> = (0_u32..).zip(addresses).map(attempt).collect();

        let mut leaderless = None;
        let mut reasons = Vec::new();
        while let Some(result) = attempts.next().await {
            match result {
                Ok((connection, theirs)) if theirs.datacenter != datacenter => {
                    reasons.push(format!(
                        "{} is a server of {}",
                        connection.sender.address, theirs.datacenter
                    ));
                }
                Ok((connection, theirs)) if theirs.has_leader => return Ok((connection, true)),
                Ok((connection, _)) => leaderless = Some((connection, false)),
                Err(reason) => reasons.push(reason),
            }
        }

        reasons.sort_unstable();
        leaderless.ok_or_else(|| reasons.join("; "))
    }

    /// Uses a connection until it fails, or a better one instead. Returns the address that failed,
    /// and why.
    async fn hold(&self, datacenter: &str, mut connection: Connection) -> (SocketAddr, String) {
        loop {
            info!(
                datacenter,
                server = %connection.sender.address,
                "linked with another datacenter"
            );
            self.with_link(datacenter, |link| {
                link.sender = Some(connection.sender.clone());
                link.error = None;
            });
            self.0.changed.send_replace(());
            connection = tokio::select! {
                reason = self.greet_regularly(datacenter, &connection) => {
                    return (connection.sender.address, reason);
                }
                better = self.find_leader(datacenter, connection.sender.address) => better,
            };
        }
    }

    /// Returns a connection to another server, once that has a leader and the present one has none.
    async fn find_leader(&self, datacenter: &str, present: SocketAddr) -> Connection {
        loop {
            sleep(INTERVAL).await;
            if self.with_link(datacenter, |link| {
                link.leaderless_since
                    .is_some_and(|since| since.elapsed() > INTERVAL)
            }) && let Ok((other, true)) = self.connect_any(datacenter, Some(present)).await
                && other.sender.address != present
            {
                return other;
            }
        }
    }

    /// Exchanges greetings, the heartbeats of a link, with a server of another datacenter, and
    /// records the state of the link from each. Returns the reason when the connection fails.
    async fn greet_regularly(&self, datacenter: &str, connection: &Connection) -> String {
        loop {
            let begun = Instant::now();

            // The limit is on silence, not on the greeting, which may wait behind a large body.
            let greeted = tokio::select! {
                biased;
                greeted = self.exchange(connection) => greeted,
                () = connection.silent_for(SILENCE_MAX) => {
                    Err(format!("no response within {SILENCE_MAX:?}").into())
                }
            };
            let theirs = match greeted {
                Ok(theirs) => theirs,
                Err(error) => return format!("{}: {error}", connection.sender.address),
            };

            self.with_link(datacenter, |link| {
                // A moving average, in which the new measurement has a weight of one eighth.
                link.round_trip =
                    Some((link.round_trip.unwrap_or(begun.elapsed()) * 7 + begun.elapsed()) / 8);
                link.heard = Some(Instant::now());
                link.following = theirs.following;
                link.progress = theirs.progress;
                // The time of the first greeting without a leader, until one has a leader again.
                link.leaderless_since = link
                    .leaderless_since
                    .or(link.heard)
                    .filter(|_| !theirs.has_leader);
            });

            // The pause until the next greeting ends early if the connection closes.
            if tokio::time::timeout_at(begun + INTERVAL, connection.sender.closed.cancelled())
                .await
                .is_ok()
            {
                return format!("{} closed the connection", connection.sender.address);
            }
        }
    }

    async fn connect(&self, address: SocketAddr) -> Result<(Connection, Greeting), String> {
        let options = &self.0.options;
        let keyring = self.0.cluster.gossip().keyring();
        let opening = Connection::open(&*options.dialer, options.tls.as_ref(), keyring, address);
        let connection = in_time(address, Box::pin(opening)).await?;
        let greeted = async {
            self.exchange(&connection).await.map_err(|error| {
                if error.is::<hyper::Error>() {
                    format!(
                        "{error}; a link needs Callboard on both sides, not Consul, TLS on both \
                         or neither, and without TLS a common gossip key"
                    )
                    .into()
                } else {
                    error
                }
            })
        };
        let theirs = in_time(address, greeted).await?;
        Ok((connection, theirs))
    }

    async fn exchange(&self, connection: &Connection) -> Result<Greeting, Cause> {
        let theirs = connection.greet(&self.greeting()).await?;
        self.hear(&theirs, connection.certificate.as_ref())?;
        Ok(theirs)
    }
}

async fn in_time<T>(
    address: SocketAddr,
    step: impl Future<Output = Result<T, Cause>>,
) -> Result<T, String> {
    match timeout(SILENCE_MAX, step).await {
        Ok(result) => result.map_err(|error| format!("{address}: {error}")),
        Err(_) => Err(format!("{address}: no response within {SILENCE_MAX:?}")),
    }
}
