//! Applications that take turns with one lock, and the invariant that at most one of them may work.
//!
//! They follow the rules of the SDK, but do not watch the key. So a holder learns of a loss only
//! from its next renewal or from its own clock, as one does whose watch hangs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::Index;
use callboard_proto::session::{SessionBehavior, SessionRow};
use callboard_proto::text::Text;
use callboard_registry::{Command, KvCondition};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::site::Site;
use crate::node::Process;
use crate::system::{elapsed, millis};

pub(super) const KEY: &str = "lock";
/// As with the SDK's defaults, the lock delay is as long as the TTL.
const TTL: Duration = Duration::from_secs(9);
/// How long an application waits for a response.
const PATIENCE: Duration = Duration::from_millis(1500);
const APPLICATIONS: usize = 3;

/// The holders of the lock.
#[derive(Default)]
pub(super) struct Holders {
    /// Until when each may work, by its session.
    work_until: BTreeMap<Text, Duration>,
    /// Whether the operator is replacing servers that have lost the registry, and the lock with it.
    pub(super) is_data_lost: bool,
    /// When an application last got the lock.
    pub(super) last_taken: Duration,
}

impl Holders {
    /// Starts the applications.
    pub(super) fn start(site: &Arc<Site>) -> Arc<Mutex<Holders>> {
        let holders = Arc::<Mutex<Holders>>::default();
        for _ in 0..APPLICATIONS {
            let application = Application {
                site: site.clone(),
                holders: holders.clone(),
            };
            tokio::spawn(application.run());
        }
        holders
    }

    fn is_held(&self) -> bool {
        self.work_until.values().any(|until| *until > elapsed())
    }

    fn begin(&mut self, session: &Text, until: Duration) {
        assert!(
            self.is_data_lost || !self.is_held(),
            "a lock has a second holder, while the first may still work: {:?}",
            self.work_until
        );
        self.work_until.insert(session.clone(), until);
        self.last_taken = elapsed();
    }
}

struct Application {
    site: Arc<Site>,
    holders: Arc<Mutex<Holders>>,
}

/// A session, and until when its holder relies on it.
struct Lease {
    id: Text,
    until: Duration,
}

impl Application {
    async fn run(self) {
        loop {
            sleep(millis(200..1000)).await;
            let Some(mut lease) = self.create_session().await else {
                continue;
            };
            if self.acquire(&mut lease).await {
                self.work(&mut lease).await;
            }
            self.release(lease).await;
        }
    }

    fn any_server(&self) -> Option<Arc<Process>> {
        self.site.running().first()?.process()
    }

    async fn create_session(&self) -> Option<Lease> {
        let at = self.any_server()?;
        let id = Text::from(format!("{:016x}", fastrand::u64(..)));
        let session = SessionRow {
            id: id.clone(),
            name: Text::default(),
            node: at.identity.node_name.clone(),
            lock_delay: TTL,
            behavior: SessionBehavior::Release,
            ttl: format!("{TTL:?}").into(),
            node_checks: Vec::new(),
            service_checks: Vec::new(),
            created: Index::ZERO,
            modified: Index::ZERO,
        };

        let until = elapsed() + TTL;
        let create = Command::SessionCreate(Box::new(session));
        at.answer(PATIENCE, at.cluster.propose(create)).await?;
        Some(Lease { id, until })
    }

    /// Renews a lease if that is due. Returns whether it lasts.
    async fn keep(&self, lease: &mut Lease) -> bool {
        let sent = elapsed();
        if sent + TTL * 2 / 3 >= lease.until
            && let Some(at) = self.any_server()
        {
            match at.answer(PATIENCE, at.sessions.renew(&lease.id)).await {
                Some(Some(_)) if elapsed() < lease.until => lease.until = sent + TTL,
                Some(None) => return false,
                Some(Some(_)) | None => {}
            }
        }
        elapsed() < lease.until
    }

    /// Returns whether it got the lock before the session ended.
    async fn acquire(&self, lease: &mut Lease) -> bool {
        while self.keep(lease).await {
            if let Some(at) = self.any_server() {
                let session = lease.id.clone();
                let acquire = at.cluster.acquire(KEY.into(), Arc::default(), 0, session);
                if at.answer(PATIENCE, acquire).await == Some(true) {
                    return elapsed() < lease.until;
                }
            }
            sleep(millis(300..900)).await;
        }
        false
    }

    async fn work(&self, lease: &mut Lease) {
        self.holders.lock().begin(&lease.id, lease.until);
        let end = elapsed() + millis(2000..15_000);
        while self.keep(lease).await && elapsed() < end {
            let id = lease.id.clone();
            self.holders.lock().work_until.insert(id, lease.until);
            sleep(millis(100..300)).await;
        }
        self.holders.lock().work_until.remove(&lease.id);
    }

    /// If this fails, the TTL ends the session.
    async fn release(&self, Lease { id, .. }: Lease) {
        let Some(at) = self.any_server() else { return };
        let release = Command::KvSet {
            key: KEY.into(),
            value: Arc::default(),
            flags: 0,
            condition: KvCondition::Release(id.clone()),
        };
        for command in [release, Command::SessionDestroy { id }] {
            at.answer(PATIENCE, at.cluster.propose(command)).await;
        }
    }
}
