//! The task that takes part in the group of a service's clients, while its session lives.
//!
//! It claims a number for this client (`client_ordinal`). Without the registry, balancers keep the
//! last number.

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
    /// Runs until it is dropped. The session ends then, and its keys are deleted.
    pub(crate) async fn run(self) {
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
                    tokio::select! {
                        lost = session.lost() => debug!(
                            service = self.service,
                            reason = ?lost,
                            "session of the client group lost"
                        ),
                        () = self.claim_ordinal(&session) => {}
                    }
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
            sleep(self.registry.backoff(failures.max(1))).await;
        }
    }

    /// Claims a number for this client and passes it to the balancers. Never returns.
    async fn claim_ordinal(&self, session: &Session) {
        let prefix = format!("callboard/clients/{}/", self.service);
        let mut query = self.query(&prefix);
        let mut claims = OrdinalClaims::default();
        let mut full = false;
        loop {
            match query.next().await {
                Update::Changed(keys) => {
                    let number = |key: &String| key.strip_prefix(&prefix)?.parse().ok();
                    let keys = keys.unwrap_or_default();
                    claims.update(
                        keys.iter()
                            .filter_map(number)
                            .filter(|n| *n < CLIENTS_MAX)
                            .collect(),
                    );
                }
                Update::Unchanged => {}
                Update::Failed(_) => continue,
            }
            while let Some(number) = claims.next_claim(fastrand::u32(..)) {
                let name = Bytes::from(std::process::id().to_string());
                match self
                    .registry
                    .api()
                    .kv_put(&format!("{prefix}{number}"), name, &acquire(session))
                    .await
                {
                    Ok(won) => {
                        if let Some(old) = claims.record(number, won) {
                            self.delete(&format!("{prefix}{old}")).await;
                        }
                    }
                    Err(error) => {
                        debug!(
                            service = self.service,
                            number,
                            error = chain(&error),
                            "could not claim a client number"
                        );
                        sleep(self.registry.backoff(1)).await;
                        // If this session did acquire the key, the next update shows it as taken.
                        break;
                    }
                }
            }
            match claims.ordinal() {
                Some(ordinal) => self.shared.set_ordinal(ordinal),
                None if !full && claims.clients() == CLIENTS_MAX => {
                    full = true;
                    warn!(
                        service = self.service,
                        max = CLIENTS_MAX,
                        "too many clients; using a random client number"
                    );
                }
                None => {}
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
        let read = |response: &ApiResponse| {
            let keys: Vec<String> = from_json(response)?;
            if keys.len() > KEYS_MAX {
                return Err(Error::Bound {
                    what: "keys of the clients of one service",
                    max: KEYS_MAX,
                });
            }
            Ok(Some(keys))
        };
        // A list that is older than this client's own write would make the write look undone.
        let query = BlockingQuery::new(leader_only(&self.registry));
        QueryLoop::new(
            &self.registry,
            format!("{}?keys", kv_path(prefix)),
            query,
            read,
        )
    }
}

fn acquire(session: &Session) -> KvPut {
    KvPut {
        acquire: Some(session.id().to_owned()),
        ..KvPut::default()
    }
}
