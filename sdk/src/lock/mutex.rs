//! A lock with one holder in the whole cluster, on a key and a session.
//!
//! Waits for the key with blocking queries, acquires it, reads the fencing token, and monitors that
//! the key stays locked by this session. `acquire` decides each step. Keys have the same form as
//! those of Consul's own clients, so both can compete for one lock. For the guarantees and their
//! limits see [`super::guide`].

use std::time::Duration;

use bytes::Bytes;
use callboard_proto::api::kv::KvShown;
use callboard_proto::api::query::{Consistency, ReadOptions};
use tokio_util::sync::DropGuard;
use tracing::debug;

use super::acquire::{Contender, KeyState, Step};
use super::contend::{self, Mode};
use super::fencing_token::FencingToken;
use super::read_failures::ReadFailures;
use super::session::{HeldKey, Lost, Session, SessionSettings};
use crate::error::{Error, chain};
use crate::registry::{KvPut, KvRemove, RegistryHandle, kv_path};
use crate::watch::{BlockingQuery, BlockingQuerySettings, QueryLoop, Update, leader_only};

/// The flags that mark a key as a lock, as Consul's Go client writes them.
pub const LOCK_FLAGS: u64 = callboard_proto::kv::LOCK_FLAGS;

/// A key that one process at a time can hold. Clones compete with one another.
///
/// ```no_run
/// # async fn example(client: &callboard::Client) -> Result<(), Box<dyn std::error::Error>> {
/// # async fn migrate(_: callboard::lock::FencingToken) {}
/// let held = client.lock("locks/migration").acquire().await?;
/// tokio::select! {
///     () = migrate(held.token()) => {}
///     reason = held.lost() => eprintln!("lost the lock: {reason:?}"),
/// }
/// held.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Lock {
    registry: RegistryHandle,
    key: String,
    value: Bytes,
    settings: SessionSettings,
    read_failures: ReadFailures,
}

impl Lock {
    pub(crate) fn new(registry: RegistryHandle, key: String) -> Self {
        Self {
            registry,
            key,
            value: Bytes::new(),
            settings: SessionSettings::default(),
            read_failures: ReadFailures::new(None),
        }
    }

    /// Sets the value of the key while it is held and afterwards, such as the name of the holder.
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.value = value.into();
        self
    }

    /// Sets the session settings of each hold.
    pub fn session(mut self, settings: SessionSettings) -> Self {
        self.settings = settings;
        self
    }

    /// Sets the TTL of the session: how long others wait when this process dies.
    pub fn ttl(mut self, time: Duration) -> Self {
        self.settings.ttl = time;
        self
    }

    /// Gives the lock up when its key cannot be read more than `failures` times in a row, half a
    /// second to a second apart, similar to Consul's clients. The holder is notified, and the
    /// key stays locked until the guard is dropped. By default only the TTL of the session
    /// counts; it always counts.
    pub fn monitor_failures_max(mut self, failures: u32) -> Self {
        self.read_failures = ReadFailures::new(Some(failures));
        self
    }

    /// Returns the key.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Waits until the lock is acquired, and retries after failures. Dropping the future cancels
    /// the attempt, and releases the lock if it was acquired.
    ///
    /// # Errors
    /// [`Error::LockConflict`] when the key is in use for another purpose, [`Error::Closed`] when
    /// the client was shut down, and any error that waiting does not cure, such as a refusal.
    pub async fn acquire(&self) -> Result<Locked, Error> {
        contend::acquire(&self.registry, &self.key, move || self.attempt(Mode::Wait)).await
    }

    /// Acquires the lock if it is free; none when another session holds it or a lock delay is
    /// running.
    ///
    /// # Errors
    /// As [`Self::acquire`], and when the registry cannot be reached; nothing is held then.
    pub async fn try_acquire(&self) -> Result<Option<Locked>, Error> {
        self.attempt(Mode::TryOnce).await
    }

    /// Waits for the lock as [`Self::acquire`], with a timeout.
    ///
    /// # Errors
    /// As [`Self::acquire`], and [`Error::NotLocked`] after the timeout; nothing is held then.
    pub async fn acquire_within(&self, time: Duration) -> Result<Locked, Error> {
        match tokio::time::timeout(time, self.acquire()).await {
            Ok(locked) => locked,
            Err(_elapsed) => Err(Error::NotLocked {
                key: self.key.clone(),
                after: time,
            }),
        }
    }

    /// Tries to acquire the lock with a new session. None when the session is lost meanwhile, or
    /// when a single try finds the lock taken.
    async fn attempt(&self, mode: Mode) -> Result<Option<Locked>, Error> {
        contend::with_session(&self.registry, &self.settings, |session| {
            self.contend(session, mode)
        })
        .await
    }

    /// Competes for the distributed lock with `session`, by Consul's lock protocol: waits until the
    /// key is free, tries to acquire it, and confirms the result. [`Contender`] decides each step,
    /// and this loop does the I/O.
    ///
    /// Returns `None` only with [`Mode::TryOnce`], when the lock is not free.
    async fn contend(&self, session: Session, mode: Mode) -> Result<Option<Locked>, Error> {
        let mut contender = Contender::default();
        let mut query = query_key(&self.registry, &self.key, leader_only(&self.registry));

        // The key is read before the first try, which would overwrite a key that is not a lock.
        let mut step = Step::Wait;
        loop {
            step = match step {
                Step::Wait => match query.next().await {
                    Update::Changed(row) => match contender.saw(key_state(row, session.id())) {
                        Step::Wait if mode == Mode::TryOnce => return Ok(None),
                        step => step,
                    },
                    Update::Failed(error) if !mode.retries(&error) => return Err(error),
                    Update::Unchanged | Update::Failed(_) => Step::Wait,
                },

                Step::Try => {
                    let acquired = self.put_acquire(&session, mode).await?;
                    match contender.tried(acquired, fastrand::u32(..)) {
                        Step::Pause(_) if mode == Mode::TryOnce => return Ok(None),
                        step => step,
                    }
                }

                // The key looked free but was not acquired, as during a lock delay. The end of that
                // delay does not change the key, so a blocking query would miss it: try again after
                // `time`.
                Step::Pause(time) => match tokio::time::timeout(time, query.next()).await {
                    Ok(Update::Changed(row)) => contender.saw(key_state(row, session.id())),
                    Ok(Update::Unchanged) => Step::Pause(time),
                    Ok(Update::Failed(error)) if !error.is_retryable() => return Err(error),
                    Ok(Update::Failed(_)) | Err(_) => Step::Try,
                },

                // Read the key back for the fencing token, which is valid only if the session holds
                // the key at that read.
                Step::Confirm => match self.read_held(&session).await? {
                    Some(row) => return Ok(Some(self.hold(session, &row))),
                    None => Step::Wait,
                },

                Step::Conflict => {
                    let key = self.key.clone();
                    return Err(Error::LockConflict { key });
                }
            };
        }
    }

    /// Tries to lock the key, and returns whether that succeeded; none if the response was lost.
    async fn put_acquire(&self, session: &Session, mode: Mode) -> Result<Option<bool>, Error> {
        // This comes before the request: from then on the session may hold the key, even if the
        // response is lost or this future is dropped.
        session.release_at_end(Some(HeldKey::Lock {
            key: self.key.clone(),
            value: self.value.clone(),
            flags: LOCK_FLAGS,
        }));

        let acquire = KvPut {
            flags: LOCK_FLAGS,
            acquire: Some(session.id().to_owned()),
            ..KvPut::default()
        };
        let api = self.registry.api();
        match api.kv_put(&self.key, self.value.clone(), &acquire).await {
            Ok(acquired) => Ok(Some(acquired)),
            Err(error) if mode.retries(&error) => {
                debug!(
                    key = self.key,
                    error = chain(&error),
                    "no response to acquiring the lock; reading it"
                );
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Reads the key from a confirmed leader; none when the session does not hold it.
    async fn read_held(&self, session: &Session) -> Result<Option<KvShown>, Error> {
        let options = ReadOptions {
            consistency: Consistency::Consistent,
            ..ReadOptions::default()
        };
        let row = self.registry.api().kv_get(&self.key, &options).await?.value;
        Ok(row.filter(|row| *row.session == *session.id()))
    }

    /// Builds the guard of an acquired lock, and starts to monitor its key.
    fn hold(&self, session: Session, row: &KvShown) -> Locked {
        let token = FencingToken::of(row);
        debug!(
            key = self.key,
            session = session.id(),
            token = token.as_u64(),
            "lock acquired"
        );

        // Another client can unlock or delete the key by force, while the session lives on.
        let settings = self.read_failures.settings(leader_only(&self.registry));
        let query = query_key(&self.registry, &self.key, settings);
        let id = session.id().to_owned();
        let is_held = move |row| key_state(row, &id) == KeyState::Mine;
        let monitor = session.monitor(self.key.clone(), query, self.read_failures, is_held);

        Locked {
            registry: self.registry.clone(),
            key: self.key.clone(),
            value: self.value.clone(),
            session,
            token,
            _monitor: monitor,
        }
    }
}

/// A held lock. [`Self::release`] releases it; dropping it does so in the background.
#[derive(Debug)]
#[must_use = "dropping it releases the lock"]
pub struct Locked {
    registry: RegistryHandle,
    key: String,
    value: Bytes,
    session: Session,
    token: FencingToken,
    _monitor: DropGuard,
}

impl Locked {
    /// Returns the key.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the token to send with every write to what the lock protects.
    #[must_use]
    pub fn token(&self) -> FencingToken {
        self.token
    }

    /// Returns the ID of the session that holds the key.
    #[must_use]
    pub fn session_id(&self) -> &str {
        self.session.id()
    }

    /// Returns whether the lock is held, by the current time. Check it right before each step that
    /// must not happen twice. The step itself may still be late; then only the token protects.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.session.is_alive()
    }

    /// Returns how long the lock is held for certain if the registry stops responding; zero once it
    /// is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.session.remaining()
    }

    /// Waits until the lock is lost, and returns the reason. Returns before any other client can
    /// acquire it, unless the key was unlocked by force.
    pub async fn lost(&self) -> Lost {
        self.session.lost().await
    }

    /// Releases the lock without a lock delay, and ends its session. Returns whether the lock was
    /// held until then.
    ///
    /// # Errors
    /// When the registry cannot be reached; the lock becomes free after the session's TTL and the
    /// lock delay.
    pub async fn release(self) -> Result<bool, Error> {
        let release = KvPut {
            flags: LOCK_FLAGS,
            release: Some(self.session.id().to_owned()),
            ..KvPut::default()
        };
        let was_held = self.session.is_alive();

        // The key is released before the session ends: a session that ends with a locked key starts
        // the lock delay.
        let api = self.registry.api();
        let released = api.kv_put(&self.key, self.value.clone(), &release).await;
        // After a failure the session's task tries the release again.
        if released.is_ok() {
            self.session.release_at_end(None);
        }

        self.session.end().await;
        Ok(released? && was_held)
    }

    /// Releases the lock as [`Self::release`], and deletes its key unless another client holds it
    /// by then.
    ///
    /// # Errors
    /// As [`Self::release`]. If only the deletion fails, the lock is free and its key is left
    /// behind.
    pub async fn release_and_delete(self) -> Result<bool, Error> {
        let registry = self.registry.clone();
        let key = self.key.clone();
        let released = self.release().await?;

        let options = ReadOptions {
            consistency: Consistency::Consistent,
            ..ReadOptions::default()
        };
        let row = registry.api().kv_get(&key, &options).await?.value;
        if let Some(row) = row
            && row.session.is_empty()
            && row.flags == LOCK_FLAGS
        {
            // False when another client has just acquired the lock, which then keeps its key.
            let _deleted = registry
                .api()
                .kv_delete(&key, KvRemove::Cas(row.modify_index))
                .await?;
        }
        Ok(released)
    }
}

fn key_state(row: Option<KvShown>, session: &str) -> KeyState {
    KeyState::of(row.as_ref(), session, LOCK_FLAGS)
}

/// Builds a query for one key.
pub(super) fn query_key(
    registry: &RegistryHandle,
    key: &str,
    settings: BlockingQuerySettings,
) -> QueryLoop<KvShown> {
    QueryLoop::row(registry, kv_path(key), BlockingQuery::new(settings))
}
