//! A semaphore: a limited number of holders in the whole cluster.
//!
//! Each contender locks its own key, enters the shared document when there is a free slot, and
//! monitors that it stays in it. `semaphore_slots` decides. The keys are those of Consul's own
//! clients. For the guarantees and their limits see [`super::guide`].

use std::time::Duration;

use bytes::Bytes;
use callboard_proto::Index;
use callboard_proto::api::kv::KvShown;
use callboard_proto::api::query::{Consistency, ReadOptions};
use callboard_proto::session::SessionBehavior;
use tokio_util::sync::DropGuard;
use tracing::debug;

use super::contend::{self, Mode};
use super::fencing_token::FencingToken;
use super::read_failures::ReadFailures;
use super::semaphore_slots::{
    SEMAPHORE_FLAGS, SlotState, document_key, slot_state, without_session,
};
use super::session::{HeldKey, Lost, Session, SessionSettings};
use crate::error::{Error, chain};
use crate::registry::{KvPut, KvRemove, RegistryHandle, kv_path};
use crate::watch::{BlockingQuery, BlockingQuerySettings, QueryLoop, Update, leader_only};

/// How often leaving is tried when other clients change the document at the same time.
const LEAVE_ATTEMPTS: usize = 16;
/// The pause between two looks at a lock delay, whose end changes no key.
const DELAY_POLL: Duration = Duration::from_millis(500);

/// A number of slots below a key prefix. Clones compete with one another.
#[derive(Debug, Clone)]
#[must_use]
pub struct Semaphore {
    registry: RegistryHandle,
    prefix: String,
    limit: u32,
    value: Bytes,
    settings: SessionSettings,
    read_failures: ReadFailures,
}

impl Semaphore {
    pub(crate) fn new(registry: RegistryHandle, prefix: &str, limit: u32) -> Self {
        let prefix = format!("{}/", prefix.trim_end_matches('/'));
        // A contender's key is deleted with its session, so that no key is left behind.
        let settings = SessionSettings {
            behavior: SessionBehavior::Delete,
            ..SessionSettings::default()
        };
        Self {
            registry,
            prefix,
            limit,
            value: Bytes::new(),
            settings,
            read_failures: ReadFailures::new(None),
        }
    }

    /// Sets the value of the contender's key, such as the name of the process.
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.value = value.into();
        self
    }

    /// Sets the TTL of the session: how long a slot stays taken after its holder has stopped.
    pub fn ttl(mut self, time: Duration) -> Self {
        self.settings.ttl = time;
        self
    }

    /// Sets the lock delay: how long a slot stays taken after the registry has ended the session of
    /// its holder, which may still be at work. Default: 15 s.
    pub fn lock_delay(mut self, time: Duration) -> Self {
        self.settings.lock_delay = time;
        self
    }

    /// Sets the name of the session of each hold, for operators.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.settings.name = name.into();
        self
    }

    /// Gives a slot up when the semaphore cannot be read more than `failures` times in a row, half
    /// a second to a second apart, similar to Consul's clients. The holder is notified, and the
    /// slot stays taken until the guard is dropped. By default only the TTL of the session
    /// counts; it always counts.
    pub fn monitor_failures_max(mut self, failures: u32) -> Self {
        self.read_failures = ReadFailures::new(Some(failures));
        self
    }

    /// Waits for a slot, and retries after failures. Dropping the future cancels the attempt.
    ///
    /// # Errors
    /// [`Error::LockConflict`] when the keys are in use for another purpose or with another limit,
    /// [`Error::Closed`] when the client was shut down, and any error that waiting does not
    /// cure.
    pub async fn acquire(&self) -> Result<Permit, Error> {
        contend::acquire(&self.registry, &self.prefix, move || {
            self.attempt(Mode::Wait)
        })
        .await
    }

    /// Takes a slot if one is free; none when all are taken.
    ///
    /// # Errors
    /// As [`Self::acquire`], and when the registry cannot be reached; nothing is held then.
    pub async fn try_acquire(&self) -> Result<Option<Permit>, Error> {
        self.attempt(Mode::TryOnce).await
    }

    /// Tries to take a slot with a new session.
    async fn attempt(&self, mode: Mode) -> Result<Option<Permit>, Error> {
        contend::with_session(&self.registry, &self.settings, |session| {
            self.contend(session, mode)
        })
        .await
    }

    /// Competes for a slot of the distributed semaphore with `session`, by Consul's protocol. Each
    /// contender locks a key of its own to show that it is alive. It then adds itself to the list
    /// of holders, a shared JSON document, by compare-and-swap.
    ///
    /// Each round of the loop reads the semaphore's keys, takes a slot if one is free, and then
    /// confirms the slot with the leader. If all slots are taken, [`Mode::Wait`] blocks in the
    /// next read until a key changes.
    ///
    /// Returns `None` if the session has ended, or with [`Mode::TryOnce`] if all slots are taken.
    async fn contend(&self, session: Session, mode: Mode) -> Result<Option<Permit>, Error> {
        // Lock the own key first, because other clients remove a holder that has none. If that
        // fails, the next read shows the session as gone.
        let own_key = format!("{}{}", self.prefix, session.id());
        session.release_at_end(Some(HeldKey::Contender(own_key)));
        self.lock_key_of(session.id(), &session).await?;

        let settings = leader_only(&self.registry);
        let mut query = self.query(settings);
        let mut stopped = Vec::new();
        loop {
            let rows = match query.next().await {
                Update::Changed(rows) => rows.unwrap_or_default(),
                Update::Unchanged => continue,
                Update::Failed(error) if mode.retries(&error) => continue,
                Update::Failed(error) => return Err(error),
            };

            match slot_state(&rows, &self.prefix, session.id(), self.limit, &stopped) {
                // An earlier write succeeded, but its response was lost.
                SlotState::Held => {}
                SlotState::Free { document, cas } => match self.swap(document, cas).await {
                    Ok(true) => {}
                    // Another client changed the document first. The query returns the new one.
                    Ok(false) => continue,
                    Err(error) if mode.retries(&error) => {
                        debug!(
                            prefix = self.prefix,
                            error = chain(&error),
                            "no response to taking a slot; reading the semaphore"
                        );
                        // The write may have succeeded. Start a new query, whose first read does
                        // not block, to find out.
                        query = self.query(settings);
                        continue;
                    }
                    Err(error) => return Err(error),
                },
                SlotState::Abandoned(ended) => {
                    match self.find_stopped(&session, ended).await? {
                        Some(holder) => stopped.push(holder),
                        None if mode == Mode::Wait => tokio::time::sleep(DELAY_POLL).await,
                        None => return Ok(None),
                    }
                    query = self.query(settings);
                    continue;
                }
                SlotState::Full if mode == Mode::Wait => continue,
                SlotState::Full | SlotState::SessionEnded => return Ok(None),
                SlotState::Conflict => {
                    let key = document_key(&self.prefix);
                    return Err(Error::LockConflict { key });
                }
            }

            // The session should hold a slot now. Read the document back for the fencing token,
            // which is valid only if the session holds the slot at that read.
            if let Some(token) = self.read_token(&session).await? {
                return Ok(Some(self.hold(session, token)));
            }
        }
    }

    /// Locks the key of a contender with a session, and returns whether that succeeded. A
    /// session's own key shows to other clients that it is alive.
    async fn lock_key_of(&self, contender: &str, session: &Session) -> Result<bool, Error> {
        let acquire = KvPut {
            flags: SEMAPHORE_FLAGS,
            acquire: Some(session.id().to_owned()),
            ..KvPut::default()
        };
        let key = format!("{}{contender}", self.prefix);
        let api = self.registry.api();
        api.kv_put(&key, self.value.clone(), &acquire).await
    }

    /// Finds a holder whose session has `ended`, and which has had its time to stop. The registry
    /// lets no other session lock its key before that.
    async fn find_stopped(
        &self,
        session: &Session,
        ended: Vec<String>,
    ) -> Result<Option<String>, Error> {
        for holder in ended {
            if self.lock_key_of(&holder, session).await? {
                let key = format!("{}{holder}", self.prefix);
                self.registry.api().kv_delete(&key, KvRemove::One).await?;
                return Ok(Some(holder));
            }
        }
        Ok(None)
    }

    /// Replaces the document if it was last modified at the index `cas`. Returns whether it was.
    async fn swap(&self, document: Vec<u8>, cas: Index) -> Result<bool, Error> {
        let swap = KvPut {
            flags: SEMAPHORE_FLAGS,
            cas: Some(cas),
            ..KvPut::default()
        };
        let key = document_key(&self.prefix);
        let api = self.registry.api();
        api.kv_put(&key, document.into(), &swap).await
    }

    /// Reads the fencing token from a confirmed leader; none when the session holds no slot.
    async fn read_token(&self, session: &Session) -> Result<Option<FencingToken>, Error> {
        let rows = self.rows().await?;
        if slot_state(&rows, &self.prefix, session.id(), self.limit, &[]) != SlotState::Held {
            return Ok(None);
        }

        let key = document_key(&self.prefix);
        let document = rows.iter().find(|row| *row.key == *key);
        Ok(document.map(FencingToken::of))
    }

    /// Reads all keys of the semaphore from a confirmed leader.
    async fn rows(&self) -> Result<Vec<KvShown>, Error> {
        let options = ReadOptions {
            consistency: Consistency::Consistent,
            ..ReadOptions::default()
        };
        self.registry
            .api()
            .kv_list(&self.prefix, &options)
            .await
            .map(|read| read.value)
    }

    fn query(&self, settings: BlockingQuerySettings) -> QueryLoop<Vec<KvShown>> {
        QueryLoop::json(
            &self.registry,
            format!("{}?recurse", kv_path(&self.prefix)),
            BlockingQuery::new(settings),
        )
    }

    /// Builds the guard of a slot, and starts to monitor that the session keeps it.
    fn hold(&self, session: Session, token: FencingToken) -> Permit {
        debug!(
            prefix = self.prefix,
            session = session.id(),
            token = token.as_u64(),
            "slot acquired"
        );

        let query = self.query(self.read_failures.settings(leader_only(&self.registry)));
        let prefix = self.prefix.clone();
        let id = session.id().to_owned();
        let limit = self.limit;
        let is_held = move |rows: Option<Vec<KvShown>>| {
            slot_state(&rows.unwrap_or_default(), &prefix, &id, limit, &[]) == SlotState::Held
        };
        let monitor = session.monitor(self.prefix.clone(), query, self.read_failures, is_held);

        Permit {
            semaphore: self.clone(),
            session,
            token,
            _monitor: monitor,
        }
    }

    /// Removes a session from the document. Returns whether it held a slot.
    async fn leave(&self, session: &str) -> Result<bool, Error> {
        for _ in 0..LEAVE_ATTEMPTS {
            let rows = self.rows().await?;
            let Some((document, cas)) = without_session(&rows, &self.prefix, session) else {
                return Ok(false);
            };
            if self.swap(document, cas).await? {
                return Ok(true);
            }
        }

        // The session ends next and deletes the contender's key, which frees the slot as well.
        Ok(true)
    }
}

/// A held slot. [`Self::release`] releases it; dropping it does so in the background.
#[derive(Debug)]
#[must_use = "dropping it releases the slot"]
pub struct Permit {
    semaphore: Semaphore,
    session: Session,
    token: FencingToken,
    _monitor: DropGuard,
}

impl Permit {
    /// Returns the token of this hold, which is higher than that of every earlier holder.
    #[must_use]
    pub fn token(&self) -> FencingToken {
        self.token
    }

    /// Returns whether the slot is held, by the current time.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.session.is_alive()
    }

    /// Waits until the slot is lost, and returns the reason.
    pub async fn lost(&self) -> Lost {
        self.session.lost().await
    }

    /// Releases the slot. Returns whether it was held until then.
    ///
    /// # Errors
    /// When the registry cannot be reached; the slot becomes free after the session's TTL and the
    /// lock delay.
    pub async fn release(self) -> Result<bool, Error> {
        let was_held = self.session.is_alive();
        let left = self.semaphore.leave(self.session.id()).await;
        // The contender's key is deleted with the session.
        self.session.end().await;
        Ok(left? && was_held)
    }

    /// Releases the slot as [`Self::release`], and deletes the semaphore's document if no other
    /// client uses it.
    ///
    /// # Errors
    /// As [`Self::release`]. If only the deletion fails, the slot is free and the document is left
    /// behind.
    pub async fn release_and_delete(self) -> Result<bool, Error> {
        let semaphore = self.semaphore.clone();
        let released = self.release().await?;

        // Every contender has a key of its own beside the document.
        let rows = semaphore.rows().await?;
        if let [row] = rows.as_slice()
            && *row.key == *document_key(&semaphore.prefix)
            && row.flags == SEMAPHORE_FLAGS
        {
            // False when another client has just entered, which then keeps the document.
            let _deleted = semaphore
                .registry
                .api()
                .kv_delete(&row.key, KvRemove::Cas(row.modify_index))
                .await?;
        }
        Ok(released)
    }
}
