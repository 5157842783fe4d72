//! The task that takes part in the group of a service's clients, while its session lives.
//!
//! It claims a number for this client (`client_ordinal`). Without the registry, balancers keep the
//! last number.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard_proto::session::SessionBehavior;
use tokio::time::sleep;
use tracing::{debug, warn};

use super::client_ordinal::{CLIENTS_MAX, OrdinalClaims};
use crate::error::{Error, chain};
use crate::lock::{Session, SessionSettings};
use crate::registry::{ApiResponse, KvPut, KvRemove, RegistryHandle, kv_path};
use crate::watch::{BlockingQuery, QueryLoop, ServiceState, Update, from_json, leader_only};

/// Maximum number of keys that are read.
const KEYS_MAX: usize = 1 << 17;

pub(crate) struct ClientGroup {
    pub(crate) registry: RegistryHandle,
    /// The lower-case name.
    pub(crate) service: String,
    pub(crate) shared: Arc<ServiceState>,
}

impl ClientGroup {
    /// Gives this client a number that is unique among the clients of the service, so that
    /// subsetting spreads them evenly. The number is a KV key locked by a session; a lost session
    /// is replaced.
    ///
    /// Runs until the client shuts down or the future is dropped. The session then ends, which
    /// deletes its keys.
    pub(crate) async fn run(self) {
        // No lock delay, so that another client can take the number as soon as this one has left.
        let settings = SessionSettings {
            name: format!("client of {}", self.service),
            lock_delay: Duration::ZERO,
            behavior: SessionBehavior::Delete,
            ..SessionSettings::default()
        };

        let mut failures = 0u32;
        loop {
            match Session::create(self.registry.clone(), &settings).await {
                Ok(session) => {
                    failures = 0;
                    self.take_part(&session).await;
                }
                Err(Error::Closed) => return,
                Err(error) => {
                    if failures == 0 {
                        warn!(
                            service = self.service,
                            error = chain(&error),
                            "could not join the client group; retrying"
                        );
                    }
                    failures = failures.saturating_add(1);
                }
            }

            // `failures` is 0 after a lost session. Back off in that case too.
            sleep(self.registry.backoff(failures.max(1))).await;
        }
    }

    /// Holds a number for this client until the session is lost.
    async fn take_part(&self, session: &Session) {
        tokio::select! {
            lost = session.lost() => debug!(
                service = self.service,
                reason = ?lost,
                "session of the client group lost"
            ),
            () = self.maintain_ordinal(session) => {}
        }
    }

    /// Follows the numbers of all clients, claims one for this client and passes it to the
    /// balancers. Never returns.
    async fn maintain_ordinal(&self, session: &Session) {
        let prefix = format!("callboard/clients/{}/", self.service);
        let mut query = self.query(&prefix);
        let mut claims = OrdinalClaims::default();
        let mut has_warned = false;

        loop {
            match query.next().await {
                Update::Changed(keys) => {
                    claims.update(taken_numbers(&keys.unwrap_or_default(), &prefix));
                }
                // A claim that failed is repeated even if the list is the same.
                Update::Unchanged => {}
                Update::Failed(_) => continue,
            }
            self.claim_if_needed(&mut claims, &prefix, session).await;

            // Even with the same number, the number of clients may have changed.
            if let Some(ordinal) = claims.ordinal() {
                self.shared.set_ordinal(ordinal);
            } else if claims.clients() == CLIENTS_MAX && !has_warned {
                has_warned = true;
                warn!(
                    service = self.service,
                    max = CLIENTS_MAX,
                    "too many clients; using a random client number"
                );
            }
        }
    }

    /// Claims numbers until this client needs no other one, or a request fails.
    async fn claim_if_needed(&self, claims: &mut OrdinalClaims, prefix: &str, session: &Session) {
        let api = self.registry.api();
        while let Some(number) = claims.next_claim(fastrand::u32(..)) {
            let key = format!("{prefix}{number}");
            let process_id = Bytes::from(std::process::id().to_string());
            let won = match api.kv_put(&key, process_id, &acquire(session)).await {
                Ok(won) => won,
                Err(error) => {
                    debug!(
                        service = self.service,
                        number,
                        error = chain(&error),
                        "could not claim a client number"
                    );
                    sleep(self.registry.backoff(1)).await;
                    // If this session did acquire the key, the next update shows it as taken.
                    return;
                }
            };

            // The old number is released last, so that the client is never without one.
            if let Some(old) = claims.record(number, won) {
                self.delete(&format!("{prefix}{old}")).await;
            }
        }
    }

    async fn delete(&self, key: &str) {
        let deleted = self.registry.api().kv_delete(key, KvRemove::One).await;
        if let Err(error) = &deleted {
            debug!(
                key,
                error = chain(error),
                "could not delete a key; it is deleted with the session"
            );
        }
    }

    fn query(&self, prefix: &str) -> QueryLoop<Vec<String>> {
        // A list that is older than this client's own write would make the write look undone.
        let query = BlockingQuery::new(leader_only(&self.registry));
        let path = format!("{}?keys", kv_path(prefix));
        QueryLoop::new(&self.registry, path, query, decode_keys)
    }
}

fn decode_keys(response: &ApiResponse) -> Result<Option<Vec<String>>, Error> {
    let keys: Vec<String> = from_json(response)?;
    if keys.len() > KEYS_MAX {
        return Err(Error::Bound {
            what: "keys of the clients of one service",
            max: KEYS_MAX,
        });
    }
    Ok(Some(keys))
}

/// Returns the numbers that the keys stand for. Other keys below the prefix are ignored.
fn taken_numbers(keys: &[String], prefix: &str) -> BTreeSet<u32> {
    keys.iter()
        .filter_map(|key| key.strip_prefix(prefix)?.parse().ok())
        .filter(|number| *number < CLIENTS_MAX)
        .collect()
}

fn acquire(session: &Session) -> KvPut {
    KvPut {
        acquire: Some(session.id().to_owned()),
        ..KvPut::default()
    }
}
