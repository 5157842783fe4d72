//! The handle of the local state: clients' writes go through it to the registry.
//!
//! With a leader, a write is stored here once the registry has it. Without one, it is stored for
//! `sync`, which writes it as soon as there is a leader. Both refuse what does not fit the state.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use callboard_cluster::acl::{Acl, Secret};
use callboard_cluster::identity::Identity;
use callboard_cluster::{Cluster, Error};
use callboard_proto::api::check::NewCheck;
use callboard_proto::api::query::Consistency;
use callboard_proto::instance::STARTED_META;
use callboard_proto::text::Text;
use callboard_proto::{CheckId, Instance, InstanceId};
use callboard_registry::{ChangedTopics, Command, Outcome, Refusal, Registry};
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::{Notify, RwLock};
use tokio::task::JoinError;
use tracing::{debug, info, warn};

use super::attempt::{Attempt, AttemptId};
use super::effect::{Effect, added, after};
use super::entries::Entries;
use super::entry::{Entry, Key, Registered, Writer, same_check, same_service};
use super::files::Files;
use super::full_disk::{Unstored, needs_space};
use super::journal::{Space, Survives};
use super::record::Record;
use super::stored::registered_on;

/// How long a leader must have been silent before a client gets a response without it.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// How often a waiting write checks whether the leader is silent.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long a leaving node waits for running writes.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Where a write has been stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Written {
    /// In the registry, visible on this node.
    Registry,
    /// On this node only; the registry gets it as soon as there is a leader.
    Locally,
}

/// Why a write failed.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The registry refuses it. Nothing was written.
    #[error(transparent)]
    Cluster(#[from] Error),
    /// The data directory cannot be written. Nothing was registered.
    #[error("local state was not stored, so nothing was registered: {0}")]
    Store(#[from] std::io::Error),
}

/// Where the local state is stored.
#[derive(Debug)]
pub struct Folder {
    /// The directory.
    pub path: PathBuf,
    /// Whether a release without local state ran since it was written.
    pub outdated: bool,
}

/// The handle; clones share one state.
#[derive(Clone)]
pub struct LocalState {
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    pub(super) cluster: Cluster,
    pub(super) identity: Arc<Identity>,
    acl: Arc<Acl>,
    pub(super) entries: Mutex<Entries>,
    /// `None` keeps the state in memory, like the registry in `-dev` mode.
    files: Option<Files>,
    unstored: Mutex<Unstored>,
    /// Shared by the writes of clients, and exclusive for `sync`, which must not compare while one
    /// of them is under way.
    pub(super) write_lock: Arc<RwLock<()>>,
    /// Writes whose clients got a response before they completed. They may still take effect.
    unsettled: AtomicUsize,
    /// Whether the local state may be ahead of the registry.
    pub(super) ahead: AtomicBool,
    /// Whether the registry may have newer writes: the agent was killed before this start, or kept
    /// no local state.
    pub(super) killed: bool,
    /// Writes that were under way when the agent was killed, until the registry is known.
    interrupted: Mutex<BTreeMap<AttemptId, Attempt>>,
    /// Whether the local state lacks entries that the registry may have.
    pub(super) incomplete: AtomicBool,
    /// Wakes `sync`.
    pub(super) wake: Notify,
}

impl LocalState {
    /// Opens the local state: the services and checks that are registered with this agent, as
    /// stored in `folder`.
    ///
    /// Entries may be missing there: the first time, after damage, or after a Callboard version
    /// without local state ran. They are then adopted from this node's copy of the registry. That
    /// copy may lack the last writes, which the first sync with the leader adds.
    ///
    /// # Errors
    /// If the directory cannot be created or read.
    pub async fn open(
        cluster: Cluster,
        acl: Arc<Acl>,
        identity: Arc<Identity>,
        folder: Option<Folder>,
    ) -> std::io::Result<LocalState> {
        let node = identity.node_name.clone();
        let outdated = folder.as_ref().is_some_and(|folder| folder.outdated);
        let (files, stored) = folder
            .map(|folder| Files::open(folder.path))
            .transpose()?
            .unzip();

        // Without a directory, the state begins empty and complete.
        let mut entries = Entries::new(node.clone(), BTreeMap::new());
        let mut killed = false;
        let mut incomplete = false;
        let mut interrupted = BTreeMap::new();
        if let (Some(files), Some(stored)) = (&files, stored) {
            killed = stored.killed || outdated;
            interrupted = stored.interrupted;
            entries = Entries::new(node.clone(), stored.entries);

            if stored.incomplete || outdated {
                // This is recorded on disk first, so that the next start adopts again if the agent
                // is killed before the state is complete.
                files.set_incomplete()?;

                let registry = cluster.registry();
                // The leader may have more entries, unless the data directory is new: it had no
                // entries, and its copy of the registry lacks this node. Nothing was registered
                // with this agent then.
                incomplete = stored.used || registry.node(&node).is_some();
                let adopted = entries.adopt(registered_on(&registry, &node));
                files
                    .journal
                    .append(
                        records(&entries, &adopted),
                        Survives::PowerFailure,
                        Space::Reserve,
                    )
                    .await?;
                if !incomplete {
                    files.set_complete()?;
                }
            }
        }

        let shared = Shared {
            cluster,
            identity,
            acl,
            entries: Mutex::new(entries),
            files,
            unstored: Mutex::default(),
            write_lock: Arc::default(),
            unsettled: AtomicUsize::new(0),
            ahead: AtomicBool::new(true),
            killed,
            interrupted: Mutex::new(interrupted),
            incomplete: AtomicBool::new(incomplete),
            wake: Notify::new(),
        };
        Ok(LocalState {
            shared: Arc::new(shared),
        })
    }

    /// Adopts this node's rows from the leader's registry, if the local state lacks entries.
    pub(super) async fn complete(&self, registry: &Registry) -> std::io::Result<()> {
        if !self.shared.incomplete.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        let found = registered_on(registry, &self.shared.identity.node_name);
        let adopted = self.shared.entries.lock().adopt(found);
        self.append(&adopted, &[], Space::Reserve).await?;
        self.shared
            .files
            .as_ref()
            .map_or(Ok(()), Files::set_complete)
    }

    /// Adopts from the leader's registry the results of writes that a kill interrupted.
    pub(super) async fn take_over_interrupted(&self, registry: &Registry) {
        let (ids, attempts): (Vec<_>, Vec<_>) =
            std::mem::take(&mut *self.shared.interrupted.lock())
                .into_iter()
                .unzip();
        let changed = self.shared.entries.lock().take_over(&attempts, registry);
        self.store(&changed, &ids, Space::Reserve).await;
    }

    /// The registry as it will be when everything on this node is written to it.
    #[must_use]
    pub fn view(&self) -> Arc<Registry> {
        let registry = self.shared.cluster.registry();
        if !self.shared.ahead.load(Ordering::Acquire) {
            return registry;
        }
        let missing = self
            .shared
            .entries
            .lock()
            .missing_in(&registry, || self.shared.identity.node());
        if missing.is_empty() {
            return registry;
        }
        let mut view = (*registry).clone();
        for command in missing.into_iter().flat_map(|(_, commands)| commands) {
            view.apply(command, &mut ChangedTopics::default());
        }
        Arc::new(view)
    }

    /// Writes a registration, a deregistration or the status of a check of this node to the
    /// registry, and records it in the agent's local state. Without a leader, it is stored only
    /// locally, and reaches the registry later.
    ///
    /// # Errors
    /// If the registry refuses it, or it is a registration and the data directory cannot be
    /// written.
    pub async fn write(&self, writer: Writer, command: Command) -> Result<Written, WriteError> {
        let command = Arc::new(command);
        // The start of the write is stored before it is proposed. If the agent is killed before it
        // has stored the result, the next start knows to look for that in the registry. `answer` is
        // the right to respond to the client, which `attempt` takes away if the leader stays
        // silent.
        let write = {
            let local = self.clone();
            let writer = writer.clone();
            let command = command.clone();
            async move |answer: Answer| {
                let mut begun = match local.begin(&writer, &command).await {
                    Ok(begun) => begun,
                    Err(error) => return answer.take().then_some(Err(error)),
                };
                let done = local
                    .write_to_registry(&writer, &command, &answer, &mut begun)
                    .await;
                if let Some(id) = begun {
                    local.end(id);
                }
                done
            }
        };

        // Without a leader, or after a failure that may pass, the write is left to `sync`.
        match self.attempt(write).await {
            Some(Err(WriteError::Cluster(error))) if !is_final(&error) => {
                debug!(
                    error = &error as &dyn std::error::Error,
                    "keeping a write on this node until it succeeds"
                );
            }
            Some(done) => return done,
            None => {}
        }
        self.keep(writer, Arc::unwrap_or_clone(command)).await
    }

    /// Records that a write begins, for the case that the agent is killed before its end is stored.
    /// After a power failure, an interrupted registration may be removed again.
    async fn begin(
        &self,
        writer: &Writer,
        command: &Command,
    ) -> Result<Option<AttemptId>, WriteError> {
        let Some(files) = &self.shared.files else {
            return Ok(None);
        };
        let Some(attempt) = Attempt::of(command, writer) else {
            return Ok(None);
        };
        let id = AttemptId::random();
        let space = if needs_space(command) {
            Space::Spare
        } else {
            Space::Reserve
        };
        match files
            .journal
            .append(vec![Record::Begin(id, attempt)], Survives::Kill, space)
            .await
        {
            Ok(()) => Ok(Some(id)),
            Err(error) if space == Space::Spare => Err(error.into()),
            // The write goes on. If the disk stays full, storing its result reports that.
            Err(_) => Ok(None),
        }
    }

    /// Records that a write has ended. If that is lost, the next start compares entries needlessly.
    fn end(&self, id: AttemptId) {
        if let Some(files) = &self.shared.files {
            drop(
                files
                    .journal
                    .append(vec![Record::End(id)], Survives::Kill, Space::Reserve),
            );
        }
    }

    /// Proposes a client's command, and records its effect in the agent's local state and on disk.
    ///
    /// `answer` is the right to respond to the client. If it is gone, the client got a response
    /// while this waited for the leader: nothing is recorded then, and the result is `None`.
    ///
    /// `begun` identifies the journal record of the write's start. It is taken if the write's end
    /// is stored here, together with the changed entries.
    async fn write_to_registry(
        &self,
        writer: &Writer,
        command: &Command,
        answer: &Answer,
        begun: &mut Option<AttemptId>,
    ) -> Option<Result<Written, WriteError>> {
        // Include the entries that the registry has lost, because the command may add to them.
        let before = self.view();
        let outcome = self.propose(writer, command.clone()).await;
        if !answer.take() {
            return None;
        }

        if let Err(error) = outcome {
            return Some(Err(error.into()));
        }

        // An earlier write whose client got a response without the leader may still take effect,
        // and bring back what this one removes. The registry shows the final result only if there
        // is no such write.
        let settled = self.shared.unsettled.load(Ordering::Acquire) == 0;
        let registry = self.shared.cluster.registry();

        // The effect of a command is found by applying it to `before`. A new service, the usual
        // case, is instead taken from the registry as it is.
        let added = added(&before, command, &registry);
        let is_added = added.is_some();
        let changed = if let Some(key) = added.and_then(|rows| self.add(rows, writer, settled)) {
            vec![key]
        } else {
            let after = if is_added {
                None
            } else {
                after(&before, command).ok()
            };
            let effect = Effect {
                before: &before,
                after: after.as_ref().unwrap_or(&registry),
                written: settled.then_some(&*registry),
            };
            self.record(command, &effect, writer)
        };

        // These versions of the registry are freed before the wait for the disk.
        drop((before, registry));
        let ended = begun.take_if(|_| !changed.is_empty());
        self.store(&changed, ended.as_slice(), Space::Reserve).await;
        Some(Ok(Written::Registry))
    }

    /// Stores a write for `sync`, without waiting for a leader.
    ///
    /// # Errors
    /// If it does not fit what this node knows, or it is a registration and the data directory
    /// cannot be written.
    pub async fn keep(&self, writer: Writer, command: Command) -> Result<Written, WriteError> {
        // An empty append tests for space, so that a registration is refused before its effect.
        if let Some(files) = self.shared.files.as_ref().filter(|_| needs_space(&command)) {
            files
                .journal
                .append(Vec::new(), Survives::Kill, Space::Spare)
                .await?;
        }

        let before = self.view();
        let after = after(&before, &command).map_err(Error::Refused)?;
        let effect = Effect {
            before: &before,
            after: &after,
            written: None,
        };

        // The reserve is for changes that take instances out of use, and not for heartbeats.
        let space = if matches!(command, Command::UpdateCheck { .. }) {
            Space::Spare
        } else {
            Space::Reserve
        };
        self.store(&self.record(&command, &effect, &writer), &[], space)
            .await;
        self.shared.wake.notify_one();
        Ok(Written::Locally)
    }

    /// Forgets the entries of a registration: its application keeps them registered.
    pub async fn disown(&self, instance: Option<&InstanceId>, checks: &[CheckId]) {
        let services = instance.cloned().map(Key::Service).into_iter();
        let keys: Vec<Key> = services
            .chain(checks.iter().cloned().map(Key::Check))
            .collect();
        let known: Vec<Key> = {
            let mut entries = self.shared.entries.lock();
            keys.into_iter().filter(|key| entries.remove(key)).collect()
        };
        self.store(&known, &[], Space::Reserve).await;
    }

    /// Whether a check was registered with this agent.
    #[must_use]
    pub fn has_check(&self, id: &CheckId) -> bool {
        let view = self.view();
        let row = view.check(&self.shared.identity.node_name, id.as_str());
        row.is_some_and(|row| {
            self.shared
                .entries
                .lock()
                .check(&row.instance, id)
                .is_some()
        })
    }

    /// Whether a service and checks are registered with this agent as given.
    #[must_use]
    pub fn holds(&self, instance: Option<&Instance>, checks: &[NewCheck]) -> bool {
        let entries = self.shared.entries.lock();
        let has_service = |wanted: &Instance| {
            let known = entries.service(&wanted.id);
            known.is_some_and(|known| same_service(&wanted.clone().into(), known))
        };
        let has_check = |new: &NewCheck| {
            let known = entries.check(&new.check.instance, &new.check.id);
            known.is_some_and(|known| same_check(&new.check.clone().into(), known))
        };
        instance.is_none_or(has_service) && checks.iter().all(has_check)
    }

    /// Has the entries of a definition that this node [holds](Self::holds) written with these
    /// permissions from now on.
    pub async fn set_writer(
        &self,
        instance: Option<&Instance>,
        checks: &[NewCheck],
        writer: &Writer,
    ) {
        let service = instance.map(|instance| Key::Service(instance.id.clone()));
        let checks = checks.iter().map(|new| Key::Check(new.check.id.clone()));
        let mut keys: Vec<Key> = service.into_iter().chain(checks).collect();
        keys.retain(|key| self.shared.entries.lock().set_writer(key, writer));
        if !keys.is_empty() {
            self.store(&keys, &[], Space::Spare).await;
        }
    }

    /// Runs a write of the registry to its end, also if the client is gone, but waits for it only
    /// while there is a leader. Returns `None` when there is none: the write may still take effect,
    /// and `sync` writes nothing before its end is known.
    ///
    /// The write and this function race for the right to respond to the client. So `write` must
    /// call [`Answer::take`] before it uses its result, and return `None` if that fails.
    pub async fn attempt<T, F>(&self, write: impl FnOnce(Answer) -> F) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = Option<T>> + Send + 'static,
    {
        let write_lock = tokio::select! {
            biased;
            write_lock = self.shared.write_lock.clone().read_owned() => write_lock,
            () = self.leaderless() => return None,
        };

        let answer = Answer(Arc::default());
        let shared = self.shared.clone();
        let write = write(answer.clone());

        // In a task, so that the write reaches its end even if the client leaves.
        let task = tokio::spawn(async move {
            let done = write.await;
            if done.is_none() {
                shared.unsettled.fetch_sub(1, Ordering::AcqRel);
            }
            drop(write_lock);
            done
        });
        let mut task = task.map(|joined| match joined.map_err(JoinError::try_into_panic) {
            Ok(done) => done,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is stopping.
            Err(Err(_)) => None,
        });

        tokio::select! {
            biased;
            done = &mut task => return done,
            () = self.leaderless() => {}
        }

        // `unsettled` counts the writes that go on after their client got a response. It is raised
        // before the right to respond is taken, because the task lowers it as soon as it finds the
        // right gone.
        self.shared.unsettled.fetch_add(1, Ordering::AcqRel);
        if answer.take() {
            return None;
        }

        // The task was faster, and is about to finish.
        self.shared.unsettled.fetch_sub(1, Ordering::AcqRel);
        task.await
    }

    /// Waits until no leader has responded for a while.
    async fn leaderless(&self) {
        loop {
            let stale = self.shared.cluster.query(Consistency::Stale).await;
            if stale.is_ok_and(|view| !view.known_leader && view.last_contact > SILENCE_MAX) {
                return;
            }
            tokio::time::sleep(LEADER_POLL_INTERVAL).await;
        }
    }

    /// The permissions that a definition of a configuration file is registered with: those of its
    /// own token, of the token for configuration files, or of the node.
    #[must_use]
    pub fn writer_of_definition(&self, own: Option<&Text>) -> Writer {
        let token = own.cloned().or_else(|| self.shared.acl.definitions_token());
        token.map_or(Writer::Node, Writer::Token)
    }

    /// Fails for the registration of an SDK or a sidecar whose token has been deleted since, as when
    /// the site has moved its service. The leader checks only the tokens of client agents.
    pub(super) fn check_not_revoked(
        &self,
        writer: &Writer,
        command: &Command,
    ) -> Result<(), Error> {
        let (Writer::Token(token), Command::Register(registration)) = (writer, command) else {
            return Ok(());
        };
        let instance = registration.instance.as_ref();
        let is_of_sdk = instance.is_some_and(|it| it.meta.get(STARTED_META).is_some());
        if !is_of_sdk || !self.shared.cluster.is_server() {
            return Ok(());
        }

        let registry = self.shared.cluster.registry();
        match self.shared.acl.access(&registry, Some(&Secret::new(token))) {
            Ok(_) => Ok(()),
            Err(unknown) => Err(Error::Denied(unknown.to_string().into())),
        }
    }

    pub(super) async fn propose(
        &self,
        writer: &Writer,
        command: Command,
    ) -> Result<Outcome, Error> {
        let token = match writer {
            Writer::Node => return self.shared.cluster.propose(command).await,
            Writer::Client => self.shared.acl.token_of(None),
            Writer::Token(text) => Secret::new(text),
        };
        self.shared.cluster.propose_for(token, command).await
    }

    /// As [`Self::record`] for a new service, in the usual case. Returns `None` in others.
    fn add(&self, rows: Registered, writer: &Writer, settled: bool) -> Option<Key> {
        let is_usual = settled && self.shared.interrupted.lock().is_empty();
        if !is_usual {
            return None;
        }
        let writer = writer.clone();
        self.shared
            .entries
            .lock()
            .add(Registered { writer, ..rows })
    }

    /// Records the effect of a command. Returns the keys to store.
    fn record(&self, command: &Command, effect: &Effect<'_>, writer: &Writer) -> Vec<Key> {
        let changed = {
            let mut entries = self.shared.entries.lock();
            let changed = entries.record(command, effect, writer);
            let removed = |key| matches!(entries.get(key), Some(Entry::Deregistered(_)));
            if effect.written.is_none() || changed.iter().any(removed) {
                self.shared.ahead.store(true, Ordering::Release);
            }
            changed
        };

        // This write supersedes any write of these entries that was interrupted before the start.
        self.shared.interrupted.lock().retain(|id, attempt| {
            let outdated = attempt.keys.iter().any(|key| changed.contains(key));
            if outdated {
                self.end(*id);
            }
            !outdated
        });
        changed
    }

    /// Writes the present state of entries to disk, with the end of the writes that caused it. The
    /// change is in effect already, so after a failure it is left to [`Self::store_again`].
    pub(super) async fn store(&self, keys: &[Key], ended: &[AttemptId], space: Space) {
        let Err(error) = self.append(keys, ended, space).await else {
            return;
        };
        if self.shared.unstored.lock().add(keys, ended) {
            let error = &error as &dyn std::error::Error;
            warn!(
                error,
                "could not store a change of this agent's services; retrying, but a restart would \
                 lose it"
            );
            self.shared.wake.notify_one();
        }
    }

    /// Stores what could not be stored before. Returns whether nothing is left.
    pub(super) async fn store_again(&self) -> bool {
        let Unstored { keys, ended } = std::mem::take(&mut *self.shared.unstored.lock());
        let keys = Vec::from_iter(keys);
        if let Err(error) = self.append(&keys, &ended, Space::Spare).await {
            debug!(
                error = &error as &dyn std::error::Error,
                "the local state still cannot be stored"
            );
            self.shared.unstored.lock().add(&keys, &ended);
            return false;
        }
        if !keys.is_empty() {
            info!("the changes of this agent's services are stored again");
        }
        true
    }

    async fn append(&self, keys: &[Key], ended: &[AttemptId], space: Space) -> std::io::Result<()> {
        let Some(files) = &self.shared.files else {
            return Ok(());
        };
        if keys.is_empty() && ended.is_empty() {
            return Ok(());
        }

        let stored = {
            // Within the lock, so that the newest state of an entry is the last in the journal.
            let entries = self.shared.entries.lock();
            let mut records = records(&entries, keys);
            records.extend(ended.iter().copied().map(Record::End));
            files.journal.append(records, Survives::PowerFailure, space)
        };
        stored.await
    }

    /// Lets running writes end, and allows no others while the result exists. For a node that
    /// leaves: a late registration would bring it back.
    pub async fn pause(&self) -> Option<impl Drop + use<>> {
        tokio::time::timeout(PAUSE_MAX, self.shared.write_lock.clone().write_owned())
            .await
            .ok()
    }

    /// Records that the agent stops gracefully. Heartbeats received until now count after a quick
    /// restart.
    pub fn stopped(&self) {
        if let Some(Err(error)) = self.shared.files.as_ref().map(Files::set_stopped) {
            warn!(
                error = &error as &dyn std::error::Error,
                "could not store the time of the stop; TTL checks will start as critical"
            );
        }
    }
}

/// The present state of entries, for the journal.
fn records(entries: &Entries, keys: &[Key]) -> Vec<Record> {
    keys.iter()
        .map(|key| Record::Entry(key.clone(), entries.get(key).cloned()))
        .collect()
}

/// The right to respond to the client of a write, which only one of two tasks gets.
#[derive(Clone)]
pub struct Answer(Arc<AtomicBool>);

impl Answer {
    /// Takes the right; false if it is gone.
    #[must_use]
    pub fn take(&self) -> bool {
        !self.0.swap(true, Ordering::AcqRel)
    }
}

/// Whether a later attempt would fail too. This node may know a service or check that the registry
/// lost.
#[must_use]
pub fn is_final(error: &Error) -> bool {
    match error {
        Error::Refused(refusal) => !matches!(
            refusal,
            Refusal::UnknownInstance(_) | Refusal::UnknownCheck(_) | Refusal::NoSuchInstance(_)
        ),
        Error::Denied(_) | Error::Stopping => true,
        Error::NoLeader
        | Error::Propose(_)
        | Error::Forwarded(_)
        | Error::NeedsUpgrade(_)
        | Error::Behind
        | Error::Diverged
        | Error::Displaced(_) => false,
    }
}
