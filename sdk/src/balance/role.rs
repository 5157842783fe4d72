//! Remembers the instances whose role another has taken. Pure: the time is that of the snapshots.
//!
//! The *role* of a balancer is what its filter asks for, such as the tag `primary`. Without a filter,
//! it is being the service. The row of a lost primary keeps its tag, and the primary may still accept
//! writes, so neither the row nor a call shows that its time is over. The order of events does.
//!
//! A tag that several healthy instances share, such as a version, is no role. So only the *sole*
//! holder can be replaced, and only by an instance that gets the role anew:
//!
//! | The successor | The holder | Is |
//! | --- | --- | --- |
//! | was listed without the role | is critical, or turns critical soon after | [`Loss::Demoted`] |
//! | is a new instance, and no peer that returns | is silent already | [`Loss::Replaced`] |
//!
//! A balancer that has just begun has seen no events. It goes by the registry's indexes.

use std::sync::Arc;

use callboard_proto::condition::Phase;
use tracing::warn;

use super::settings::EndpointFilter;
use crate::endpoint::{Endpoint, Health, SILENCE_LAG_MS};
use crate::snapshot::Snapshot;

/// The holders of the role of one balancer.
#[derive(Debug, Default)]
pub(super) struct Role {
    first_snapshot_ms: Option<u64>,
    sole: Option<SoleHolder>,
    former: Vec<FormerHolder>,
    /// The last snapshot in which several instances shared the role.
    shared_in: Option<Arc<Snapshot>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Identity {
    id: Box<str>,
    node: Box<str>,
}

/// The last instance that had the role alone.
#[derive(Debug)]
struct SoleHolder {
    identity: Identity,
    /// Stays as it is when the instance is removed.
    is_silent: bool,
    /// The previous snapshot, which tells the instances that have the role anew.
    seen: Arc<Snapshot>,
    claim: Option<Claim>,
}

/// Another instance has got the role.
#[derive(Debug)]
struct Claim {
    by: Identity,
    at_ms: u64,
    loss: Loss,
}

#[derive(Debug)]
struct FormerHolder {
    identity: Identity,
    at_ms: u64,
    loss: Loss,
}

/// What follows for a former holder. Each includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Loss {
    /// It gets no calls while it is silent.
    Presumed,
    /// Its connections end.
    Replaced,
    /// It also gets no calls when it returns with the role, as long as a successor has that.
    Demoted,
}

/// A snapshot as the filter of a balancer sees it.
#[derive(Clone, Copy)]
struct Holders<'a> {
    snapshot: &'a Arc<Snapshot>,
    filter: Option<&'a EndpointFilter>,
}

impl Role {
    /// Reports whether an endpoint must get no calls.
    pub(super) fn excludes(&self, endpoint: &Endpoint) -> bool {
        self.loss_of(endpoint).is_some()
    }

    /// Reports whether the connections to an endpoint should end.
    pub(super) fn is_replaced(&self, endpoint: &Endpoint) -> bool {
        self.loss_of(endpoint) >= Some(Loss::Replaced)
    }

    fn loss_of(&self, endpoint: &Endpoint) -> Option<Loss> {
        let own = self.former.iter().filter(|it| it.identity.is(endpoint));
        own.map(|former| former.loss).max()
    }

    /// Takes the next snapshot.
    pub(super) fn follow(&mut self, snapshot: &Arc<Snapshot>, filter: Option<&EndpointFilter>) {
        if snapshot.generation() == 0 {
            return;
        }
        let holders = Holders { snapshot, filter };
        let now_ms = snapshot.ejections().clock().exact();
        let is_first = self.first_snapshot_ms.is_none();
        let age_ms = now_ms.saturating_sub(*self.first_snapshot_ms.get_or_insert(now_ms));

        self.forget_settled(holders, now_ms);
        self.follow_sole(holders, now_ms);
        if age_ms <= SILENCE_LAG_MS {
            self.presume_losses(holders, now_ms);
        }
        if self.sole.is_none() {
            self.sole = self.find_sole(holders, is_first);
        }
        if self.sole.is_none() && self.serving(holders).nth(1).is_some() {
            self.shared_in = Some(Arc::clone(snapshot));
        }
    }

    /// Forgets the former holders that have given the role up, or may have it again.
    fn forget_settled(&mut self, holders: Holders<'_>, now_ms: u64) {
        if self.former.is_empty() {
            return;
        }

        let has_successor = self.serving(holders).next().is_some();
        self.former.retain(|former| {
            let is_demoted = former.loss == Loss::Demoted && has_successor;
            match former.identity.find(holders.snapshot) {
                Some(row) => holders.has_role(row) && (row.is_silent() || is_demoted),
                // Its connections need a moment to learn of the loss.
                None => is_demoted || now_ms < former.at_ms + SILENCE_LAG_MS,
            }
        });
    }

    /// Ends the time of the sole holder if it has left, has got a peer, or has been replaced.
    fn follow_sole(&mut self, holders: Holders<'_>, now_ms: u64) {
        let Some(mut sole) = self.sole.take() else {
            return;
        };
        let is_critical = match sole.identity.find(holders.snapshot) {
            Some(row) if holders.has_role(row) => {
                sole.is_silent = row.is_silent();
                row.health() == Health::Critical
            }
            None if sole.is_silent => true,
            Some(_) | None => return,
        };

        // Two instances that have both been healthy with the role share it.
        let before = sole.identity.find(&sole.seen);
        let was_healthy = before.is_some_and(|row| row.health() != Health::Critical);
        let has_lapsed = |claim: &Claim| was_healthy && now_ms > claim.at_ms + SILENCE_LAG_MS;
        sole.claim
            .take_if(|claim| has_lapsed(claim) || holders.find(&claim.by).is_none());
        if sole.claim.is_none() {
            let is_returning = |row: &Endpoint| self.was_peer(holders, row);
            sole.claim = sole.new_claim(holders, is_returning, now_ms);
        }
        sole.seen = Arc::clone(holders.snapshot);

        let is_peer = |row: &Endpoint| !sole.identity.is(row);
        let loss = sole.claim.as_ref().and_then(|claim| {
            let serves = holders.find(&claim.by)?.health() != Health::Critical;
            (serves && is_critical).then_some(claim.loss)
        });
        if let Some(loss) = loss {
            self.add_former(holders, sole.identity, loss, now_ms);
        } else if sole.claim.is_some() || !self.serving(holders).any(is_peer) {
            self.sole = Some(sole);
        }
    }

    /// Reports whether an instance has shared the role before it restarted. Its id may have changed
    /// with its port, so its node stands for it.
    fn was_peer(&self, holders: Holders<'_>, row: &Endpoint) -> bool {
        self.shared_in.as_ref().is_some_and(|snapshot| {
            let earlier = Holders {
                snapshot,
                ..holders
            };
            earlier.all().any(|peer| peer.node() == row.node())
        })
    }

    /// Finds the silent holders that may have been replaced before this balancer began.
    fn presume_losses(&mut self, holders: Holders<'_>, now_ms: u64) {
        let snapshot = holders.snapshot;
        if snapshot.eligible_len() as usize == snapshot.members().len() {
            return;
        }

        // An instance that is starting has not had the role yet.
        let mut last_registered = 0;
        let mut last_promoted = 0;
        for row in holders.all().filter(|row| row.phase != Phase::Starting) {
            last_registered = last_registered.max(row.indexes.registered);
            if holders.filter.is_some() && row.indexes.changed > row.indexes.registered {
                last_promoted = last_promoted.max(row.indexes.changed);
            }
        }

        for row in holders.all().filter(|row| row.is_silent()) {
            let is_overtaken = last_promoted > row.indexes.changed
                || last_registered > row.indexes.failed.max(row.indexes.changed);
            if is_overtaken && !self.excludes(row) {
                self.add_former(holders, Identity::of(row), Loss::Presumed, now_ms);
            }
        }
    }

    /// An instance does not become the sole holder while it is silent: a peer may only be restarting.
    fn find_sole(&self, holders: Holders<'_>, is_first: bool) -> Option<SoleHolder> {
        let mut serving = self.serving(holders);
        let row = serving.next().filter(|row| is_first || !row.is_silent())?;
        serving.next().is_none().then(|| SoleHolder {
            identity: Identity::of(row),
            is_silent: row.is_silent(),
            seen: Arc::clone(holders.snapshot),
            claim: None,
        })
    }

    /// Returns the holders against which nothing is known.
    fn serving<'a>(&'a self, holders: Holders<'a>) -> impl Iterator<Item = &'a Endpoint> {
        holders.all().filter(|row| {
            let may_serve = row.health() != Health::Critical || row.is_busy || row.is_silent();
            may_serve && !self.excludes(row)
        })
    }

    fn add_former(&mut self, holders: Holders<'_>, identity: Identity, loss: Loss, at_ms: u64) {
        if loss >= Loss::Replaced {
            warn!(
                service = &**holders.snapshot.service(),
                instance = &*identity.id,
                role = holders.filter.map(EndpointFilter::name),
                "another instance has taken the role of this one; it gets no more calls"
            );
        }
        self.former.push(FormerHolder {
            identity,
            at_ms,
            loss,
        });
    }
}

impl SoleHolder {
    /// Returns the claim of an instance that did not have the role in the previous snapshot.
    fn new_claim(
        &self,
        holders: Holders<'_>,
        is_returning: impl Fn(&Endpoint) -> bool,
        at_ms: u64,
    ) -> Option<Claim> {
        let mut others = holders.all().filter(|row| !self.identity.is(row));
        others.find_map(|row| {
            let loss = match self.seen.find(row.id(), row.node()) {
                Some(before) if !holders.has_role(before.endpoint()) => Loss::Demoted,
                None if self.is_silent && !is_returning(row) => Loss::Replaced,
                Some(_) | None => return None,
            };
            Some(Claim {
                by: Identity::of(row),
                at_ms,
                loss,
            })
        })
    }
}

impl<'a> Holders<'a> {
    fn all(self) -> impl Iterator<Item = &'a Endpoint> {
        let members = self.snapshot.members().iter();
        let rows = members.map(|member| member.endpoint());
        rows.filter(move |row| self.has_role(row))
    }

    fn find(self, identity: &Identity) -> Option<&'a Endpoint> {
        let row = identity.find(self.snapshot);
        row.filter(|row| self.has_role(row))
    }

    /// A filter may ask for health, which is no role.
    fn has_role(self, row: &Endpoint) -> bool {
        self.filter.is_none_or(|filter| {
            filter.meets(row)
                || (row.health() != Health::Passing
                    && filter.meets(&row.clone().with_health(Health::Passing)))
        })
    }
}

impl Identity {
    fn of(row: &Endpoint) -> Self {
        Self {
            id: row.id().into(),
            node: row.node().into(),
        }
    }

    fn is(&self, row: &Endpoint) -> bool {
        row.identity() == (&*self.id, &*self.node)
    }

    fn find<'a>(&self, snapshot: &'a Snapshot) -> Option<&'a Endpoint> {
        Some(snapshot.find(&self.id, &self.node)?.endpoint())
    }
}
