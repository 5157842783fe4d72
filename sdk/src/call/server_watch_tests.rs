//! When a connection to `db-a`, chosen as the primary, ends.

use super::*;
use crate::balance::{Balancer, BalancerSettings, EndpointFilter};
use crate::endpoint::{Clock, Ejection, Health, Silence};
use crate::snapshot::Snapshot;

/// The look at which nothing more is expected to happen, in seconds.
const FOREVER: u64 = 300;

fn row(id: &str, tag: &str) -> Endpoint {
    Endpoint::new(id, "::1", 5432).tagged(vec![tag.to_owned()])
}

fn failing() -> Endpoint {
    row("db-a", "primary").with_health(Health::Critical)
}

fn busy() -> Endpoint {
    let mut busy = failing();
    busy.is_busy = true;
    busy
}

fn lost() -> Endpoint {
    let mut lost = failing();
    lost.silence = Some(Silence::Node);
    lost
}

struct Connection {
    targets: [TargetView; 1],
    watch: ServerWatch,
    clock: Clock,
    grace: Duration,
    has_data: bool,
}

impl Connection {
    fn of(carried: Carried) -> Self {
        Self::selected_by(EndpointFilter::tag("primary"), carried)
    }

    fn selected_by(filter: EndpointFilter, carried: Carried) -> Self {
        let rows = [row("db-a", "primary"), row("db-b", "replica")];
        let clock = Clock::manual();
        let empty = Snapshot::empty_with("db", Ejection::default(), clock.clone());
        let snapshot = Arc::new(empty.next(rows, 1));
        let member = Arc::clone(snapshot.find("db-a", "").unwrap());
        let target = TargetView {
            service: "db".into(),
            subset: None,
            balancer: Balancer::new(BalancerSettings::default().narrowed(filter), snapshot),
            is_active: true,
        };
        Self {
            targets: [target],
            watch: ServerWatch::new(member, carried),
            clock,
            grace: REMOVED_GRACE,
            has_data: false,
        }
    }

    /// Lists these rows, and returns after how many seconds the connection ends, and why.
    async fn ends(&mut self, rows: &[Endpoint]) -> Option<(u64, Ending)> {
        let balancer = &self.targets[0].balancer;
        balancer.publish(Arc::new(balancer.snapshot().next(rows.to_vec(), 2)));

        for second in 0..FOREVER {
            if self.has_data {
                self.watch.heard();
            }
            if let Some(ending) = self.watch.look(Some(&self.targets), Some(self.grace)) {
                return Some((second, ending));
            }
            self.clock.advance(LOOK_EVERY);
            tokio::time::advance(LOOK_EVERY).await;
        }
        None
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_primary_keeps_its_connections_until_a_standby_is_promoted() {
    let mut pooled = Connection::of(Carried::Bytes);
    assert_eq!(pooled.ends(&[lost(), row("db-b", "replica")]).await, None);

    let promoted = [lost(), row("db-b", "primary")];
    assert_eq!(pooled.ends(&promoted).await, Some((0, Ending::LostRole)));
}

#[tokio::test(start_paused = true)]
async fn silence_alone_ends_no_connection() {
    let peer = row("db-b", "replica");
    for carried in [Carried::Bytes, Carried::Subscription, Carried::Response] {
        let any = EndpointFilter::new("any", |_| true);
        let mut connection = Connection::selected_by(any, carried);
        assert_eq!(connection.ends(&[lost(), peer.clone()]).await, None);
        assert_eq!(connection.ends(std::slice::from_ref(&peer)).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn the_removal_of_a_silent_instance_without_a_successor_is_a_decision() {
    let mut pooled = Connection::of(Carried::Bytes);
    assert_eq!(pooled.ends(&[lost()]).await, None);
    let after_grace = Some((30, Ending::Removed(REMOVED_GRACE)));
    assert_eq!(pooled.ends(&[]).await, after_grace);
}

#[tokio::test(start_paused = true)]
async fn a_busy_or_failing_instance_keeps_its_connections() {
    let other = row("db-b", "replica");
    let among_peers =
        |carried| Connection::selected_by(EndpointFilter::new("any", |_| true), carried);
    for carried in [Carried::Bytes, Carried::Response] {
        for own in [busy(), failing()] {
            assert_eq!(among_peers(carried).ends(&[own, other.clone()]).await, None);
        }
    }

    // A frozen application behind a sidecar looks the same, and a subscription can be opened again.
    let mut subscription = among_peers(Carried::Subscription);
    assert_eq!(subscription.ends(&[failing(), other.clone()]).await, None);
    assert_eq!(subscription.ends(&[busy()]).await, None);
    let frozen = subscription.ends(&[busy(), other]).await;
    assert_eq!(frozen, Some((30, Ending::Frozen)));
}

#[tokio::test(start_paused = true)]
async fn a_lost_role_ends_a_connection_once_another_instance_has_it() {
    let switched = [row("db-a", "replica"), row("db-b", "primary")];
    for carried in [Carried::Bytes, Carried::Subscription] {
        let mut connection = Connection::of(carried);
        connection.has_data = true;
        let ended = connection.ends(&switched).await;
        assert_eq!(ended, Some((0, Ending::LostRole)));
    }

    let after_grace = Some((30, Ending::Removed(REMOVED_GRACE)));
    let download = Connection::of(Carried::Response).ends(&switched).await;
    assert_eq!(download, after_grace);
    let no_primary = [row("db-a", "replica"), row("db-b", "replica")];
    let pooled = Connection::of(Carried::Bytes).ends(&no_primary).await;
    assert_eq!(pooled, after_grace);
}

#[tokio::test(start_paused = true)]
async fn a_chosen_grace_holds_for_a_lost_role() {
    let mut patient = Connection::of(Carried::Bytes);
    patient.grace = Duration::MAX;
    let switched = [row("db-a", "replica"), row("db-b", "primary")];
    assert_eq!(patient.ends(&switched).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_removal_and_a_warning_are_no_loss_of_a_role() {
    let after_grace = Some((30, Ending::Removed(REMOVED_GRACE)));
    let other = row("db-b", "primary");
    let mut pooled = Connection::of(Carried::Bytes);
    assert_eq!(pooled.ends(std::slice::from_ref(&other)).await, after_grace);

    let only_passing = EndpointFilter::new("passing", |it| it.health() == Health::Passing);
    let mut pooled = Connection::selected_by(only_passing, Carried::Bytes);
    let warning = row("db-a", "primary").with_health(Health::Warning);
    assert_eq!(pooled.ends(&[warning, other]).await, after_grace);
}
