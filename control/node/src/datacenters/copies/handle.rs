//! The copies of this server, and what a token may see of them.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use callboard_cluster::Cluster;
use callboard_cluster::acl::{Access, AccessRules, Acl, Secret};
use callboard_cluster::links::Links;
use callboard_proto::ServiceName;
use callboard_proto::acl::{Level, Resource};
use callboard_registry::Registry;
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::copy::ServiceCopy;
use super::follow::follow;
use super::stored;

/// The maximum number of copies.
const COPIES_MAX: usize = 4096;
/// The size of all encoded rows, in bytes, from which on a new copy has to replace others.
const BYTES_MAX: usize = 256 * 1024 * 1024;

/// The copies of this server; clones share them.
#[derive(Clone)]
pub struct Copies(pub(super) Arc<Shared>);

pub(super) struct Shared {
    pub(super) cluster: Cluster,
    links: Links,
    acl: Arc<Acl>,
    folder: Option<PathBuf>,
    pub(super) stop: CancellationToken,
    pub(super) entries: Mutex<Entries>,
    /// Signals that a reader of this server has begun a copy.
    pub(super) begun: tokio::sync::Notify,
    /// Access control as each origin has it.
    origins: Mutex<HashMap<(String, AccessRules), Arc<Acl>>>,
}

pub(super) type Entries = BTreeMap<(String, ServiceName), Entry>;

pub(super) struct Entry {
    pub(super) copy: Arc<ServiceCopy>,
    _task: DropGuard,
}

impl Entry {
    /// Whether anything but this entry and its task holds the copy.
    pub(super) fn is_held(&self) -> bool {
        Arc::strong_count(&self.copy) > 2
    }
}

/// One state of a copy, for one reader.
pub struct CopyView {
    /// The origin.
    pub datacenter: String,
    /// The instances and proxies of the service, with the origin's indexes.
    pub registry: Arc<Registry>,
    /// Grows with each change, also when the indexes do not.
    pub version: u64,
    /// The reader's permissions at the origin.
    pub access: Access,
    /// Whether changes arrive.
    pub is_live: bool,
    /// For how long changes may have been missed.
    pub age: Duration,
}

impl Copies {
    /// Reads the saved copies, and follows them until stopped.
    #[must_use]
    pub fn open(
        cluster: Cluster,
        links: Links,
        acl: Arc<Acl>,
        folder: Option<PathBuf>,
        stop: CancellationToken,
    ) -> Self {
        let saved = folder.as_deref().map(stored::load).unwrap_or_default();
        let copies = Self(Arc::new(Shared {
            cluster,
            links,
            acl,
            folder,
            stop,
            entries: Mutex::default(),
            begun: tokio::sync::Notify::new(),
            origins: Mutex::default(),
        }));
        for copy in saved {
            copies.start(&mut copies.0.entries.lock(), copy);
        }
        copies
    }

    /// The links that the copies come over.
    #[must_use]
    pub fn links(&self) -> &Links {
        &self.0.links
    }

    /// The names of the other datacenters, the nearest first.
    #[must_use]
    pub fn datacenters(&self) -> Vec<String> {
        self.0
            .links
            .all()
            .into_iter()
            .map(|link| link.datacenter)
            .collect()
    }

    /// The copies from one datacenter.
    #[must_use]
    pub fn of_datacenter(&self, datacenter: &str) -> Vec<Arc<ServiceCopy>> {
        let entries = self.0.entries.lock();
        entries
            .values()
            .filter(|entry| entry.copy.datacenter == datacenter)
            .map(|entry| entry.copy.clone())
            .collect()
    }

    /// The copy of a service, which is begun if there is none. `None` if the datacenter is unknown,
    /// or if there is no room.
    #[must_use]
    pub fn follow(&self, datacenter: &str, service: &ServiceName) -> Option<Arc<ServiceCopy>> {
        self.get(datacenter, service, || true)
    }

    /// As [`Self::follow`], but a copy is begun only for a token that may read the service.
    #[must_use]
    pub fn follow_for(
        &self,
        datacenter: &str,
        service: &ServiceName,
        token: &Secret,
    ) -> Option<Arc<ServiceCopy>> {
        let may_read =
            |access: Access| access.may(Resource::Service, service.as_str(), Level::Read);
        self.get(datacenter, service, || {
            self.access(datacenter, self.0.acl.rules(), token)
                .is_some_and(may_read)
        })
    }

    fn get(
        &self,
        datacenter: &str,
        service: &ServiceName,
        may_begin: impl FnOnce() -> bool,
    ) -> Option<Arc<ServiceCopy>> {
        self.0.links.status(datacenter)?;
        let mut entries = self.0.entries.lock();
        if let Some(Entry { copy, .. }) = entries.get(&(datacenter.to_owned(), service.folded())) {
            *copy.last_read.lock() = SystemTime::now();
            return Some(copy.clone());
        }
        (may_begin() && self.make_room(&mut entries))
            .then(|| self.start(&mut entries, ServiceCopy::new(datacenter, service)))
            .inspect(|_| self.0.begun.notify_one())
    }

    /// Keeps a copy that was last read at another server at this time.
    pub(super) fn adopt(&self, datacenter: &str, service: &ServiceName, read: SystemTime) {
        let mut entries = self.0.entries.lock();
        if let Some(Entry { copy, .. }) = entries.get(&(datacenter.to_owned(), service.folded())) {
            let mut last_read = copy.last_read.lock();
            *last_read = read.max(*last_read);
        } else if self.0.links.status(datacenter).is_some() && self.make_room(&mut entries) {
            *self
                .start(&mut entries, ServiceCopy::new(datacenter, service))
                .last_read
                .lock() = read;
        }
    }

    /// Discards copies that no reader holds until one more fits; false if that is not possible.
    /// Empty copies go first, so that lookups of invented names displace no service, and then those
    /// that were read longest ago.
    fn make_room(&self, entries: &mut Entries) -> bool {
        let bytes = |entry: &Entry| {
            let state = entry.copy.state.borrow();
            state.content.as_ref().map_or(0, |content| content.bytes)
        };

        let mut total: usize = entries.values().map(bytes).sum();
        while entries.len() >= COPIES_MAX || total >= BYTES_MAX {
            let unused = entries.iter().filter(|(_, entry)| !entry.is_held());
            let least = unused.min_by_key(|(_, entry)| {
                (
                    entry.copy.state.borrow().instances() > 0,
                    *entry.copy.last_read.lock(),
                )
            });
            let Some(entry) = least
                .map(|(key, _)| key.clone())
                .and_then(|key| entries.remove(&key))
            else {
                return false;
            };
            total = total.saturating_sub(bytes(&entry));
            self.discard(&entry);
        }
        true
    }

    /// Lists a copy, and starts the task that updates and saves it until its entry is dropped.
    fn start(&self, entries: &mut Entries, copy: ServiceCopy) -> Arc<ServiceCopy> {
        let copy = Arc::new(copy);
        let end = self.0.stop.child_token();
        let own = copy.clone();
        let links = self.0.links.clone();
        let folder = self.0.folder.clone();

        self.0.cluster.tasks().job(
            "copy of a service",
            end.clone().run_until_cancelled_owned(async move {
                let saving = futures_util::future::OptionFuture::from(
                    folder
                        .as_deref()
                        .map(|folder| stored::keep_saved(&own, folder)),
                );
                tokio::join!(follow(&own, &links), saving);
            }),
        );

        entries.insert(
            (copy.datacenter.clone(), copy.service.clone()),
            Entry {
                copy: copy.clone(),
                _task: end.drop_guard(),
            },
        );
        copy
    }

    /// Ends the reads of a copy that is no longer listed, and removes its file.
    pub(super) fn discard(&self, Entry { copy, .. }: &Entry) {
        copy.state.send_modify(|state| {
            state.content = None;
            state.is_live = false;
        });
        if let Some(folder) = &self.0.folder {
            stored::remove(folder, copy);
        }
    }

    /// What a token sees of a copy. `None` without content, or if only the origin can judge the
    /// token.
    #[must_use]
    pub fn view(&self, copy: &ServiceCopy, token: &Secret) -> Option<CopyView> {
        let state = copy.state.borrow().clone();
        let content = state.content.as_ref()?;
        Some(CopyView {
            datacenter: copy.datacenter.clone(),
            registry: content.registry.clone(),
            version: content.version,
            access: self.access(&copy.datacenter, content.head.rules, token)?,
            is_live: state.is_live,
            age: state.age(),
        })
    }

    /// The fingerprint of a token's permissions in each other datacenter. Tokens with equal results
    /// get equal views.
    #[must_use]
    pub fn fingerprints(&self, token: &Secret) -> BTreeMap<String, Option<String>> {
        let of = |datacenter: String| {
            let access = self.access(&datacenter, self.0.acl.rules(), token);
            (
                datacenter,
                access.map(|access| access.fingerprint().unwrap_or_default().to_owned()),
            )
        };
        self.datacenters().into_iter().map(of).collect()
    }

    /// Follows a service and returns its view. Only the first read of a service waits.
    pub async fn read(
        &self,
        datacenter: &str,
        service: &ServiceName,
        token: &Secret,
    ) -> Option<CopyView> {
        let copy = self.follow_for(datacenter, service, token)?;
        copy.settled(self.patience(datacenter)).await;
        self.view(&copy, token)
    }

    /// How long a working datacenter takes at most for a simple read.
    #[must_use]
    pub fn patience(&self, datacenter: &str) -> Duration {
        let round_trip = self
            .0
            .links
            .status(datacenter)
            .and_then(|link| link.round_trip);
        Duration::from_millis(500) + 3 * round_trip.unwrap_or_default().min(Duration::from_secs(1))
    }

    /// The permissions that a token has at the origin; none if only the origin can tell. Local
    /// tokens of this datacenter mean nothing there, and its own are unknown here.
    fn access(&self, datacenter: &str, rules: AccessRules, token: &Secret) -> Option<Access> {
        let new = || Arc::new(Acl::of_datacenter(datacenter, rules));
        let acl = self
            .0
            .origins
            .lock()
            .entry((datacenter.to_owned(), rules))
            .or_insert_with(new)
            .clone();
        let access = acl.access(&self.0.cluster.registry(), Some(token)).ok()?;

        // A copy from the time before access control was turned on is not shown.
        (rules.enabled == self.0.acl.is_enabled()
            && access.token().is_none_or(|token| !token.local))
        .then_some(access)
    }
}
