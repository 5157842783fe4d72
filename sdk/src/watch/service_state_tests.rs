//! Tests of how the state of a service updates its balancers.

use super::*;
use crate::balance::{EndpointFilter, EndpointSet, PickContext, PickRequest, Picker, Policy};
use crate::endpoint::Endpoint;

fn rows(ports: std::ops::Range<u16>) -> impl Iterator<Item = Endpoint> {
    ports.map(|port| Endpoint::new(&format!("{port}"), "10.0.0.1", port))
}

struct First;

impl Picker for First {
    fn pick(
        &self,
        set: &EndpointSet,
        _: &PickRequest<'_>,
        _: &mut PickContext<'_>,
    ) -> Option<usize> {
        Some(set.at(0))
    }
}

#[test]
fn removed_endpoints_are_not_picked_before_new_pickers_are_built() {
    let state = ServiceState::new(Snapshot::empty("web").next(rows(1000..1100), 1), None);
    let balancers = [Policy::Maglev, Policy::RoundRobin, Policy::RING_HASH]
        .map(|policy| state.balancer(policy.into()));
    let mut subscriber = state.snapshot.subscribe();
    assert!(state.publish(state.newest().next(rows(1001..1101), 2), Origin::Registry));
    let ports = |balancer: &Balancer| -> std::collections::BTreeSet<u16> {
        let pick = |n: u16| {
            balancer
                .choose(&PickRequest::key(&n.to_le_bytes()), |m| m.endpoint().port())
                .unwrap()
        };
        (0..3000).map(pick).collect()
    };
    assert!(
        balancers
            .iter()
            .all(|balancer| !ports(balancer).contains(&1000))
    );
    assert!(!subscriber.has_changed().unwrap());
    state.build_pickers();
    state.notify();
    assert!(
        balancers
            .iter()
            .all(|balancer| ports(balancer).contains(&1100))
    );
    assert_eq!(subscriber.borrow_and_update().index(), 2);
    state.notify();
    assert!(
        !subscriber.has_changed().unwrap(),
        "the same snapshot again"
    );
}

#[test]
fn a_subset_keeps_its_endpoints_until_its_successor_has_some() {
    let state = ServiceState::new(Snapshot::empty("web").next(rows(1000..1001), 1), None);
    let subset = |port: u16, policy: Policy| {
        let filter = EndpointFilter::new(&port.to_string(), move |row| row.port() == port);
        state.balancer(BalancerSettings::from(policy).narrowed(filter))
    };
    let can_pick = |balancer: &Balancer| balancer.pick(&PickRequest::key(b"key")).is_ok();

    let old = subset(1000, Policy::RoundRobin);
    let (built, could_pick) = std::sync::mpsc::channel();
    let observed = old.clone();
    let observing = Policy::custom("observing", move |_| {
        built.send(can_pick(&observed)).unwrap();
        First
    });
    let new = subset(1001, observing);

    state.publish(state.newest().next(rows(1001..1002), 2), Origin::Registry);
    state.build_pickers();
    assert_eq!(could_pick.try_recv(), Ok(true));
    assert!(can_pick(&new) && !can_pick(&old));
}

#[test]
fn a_picker_that_cannot_be_built_does_not_affect_other_balancers() {
    let state = ServiceState::new(Snapshot::empty("web").next(rows(1000..1009), 1), None);
    let policy = Policy::custom("bad", |set| {
        assert_eq!(set.len(), 9, "only the first one can be built");
        First
    });
    let bad = state.balancer(policy.into());
    let good = state.balancer(Policy::Maglev.into());
    state.publish(state.newest().next(rows(1001..1010), 2), Origin::Registry);
    state.build_pickers();
    assert_eq!(good.snapshot().index(), 2);
    assert_eq!(bad.snapshot().index(), 2);
    state.publish(state.newest().next(rows(1001..1012), 3), Origin::Registry);
    state.build_pickers();
    assert_eq!((good.snapshot().index(), bad.snapshot().index()), (3, 3));
    assert_eq!(
        bad.pick(&PickRequest::any()).unwrap().endpoint().id(),
        "1001",
        "the previous picker stays"
    );
}
