//! Updates a balancer: a new snapshot takes effect at once, and its picker is built afterwards.
//!
//! Until the new picker is built, the current one stays in use, and each pick leaves out endpoints
//! that the newest snapshot no longer allows. Pickers are built one at a time, on the thread that
//! publishes and never on one that picks; changes that arrive meanwhile share the next picker.
//! Where no endpoint of the current picker is left, snapshot and picker are published together, so
//! that no call fails in between.

use std::sync::Arc;

use super::balancer::{Balancer, Current, Newest, Shared};
use super::candidates::{candidates, last_resort};
use super::localities::Localities;
use super::restart::DrainingInstance;
use super::subset::Ordinal;
use crate::endpoint::{Endpoint, EndpointKey};
use crate::snapshot::{Member, Snapshot};

impl Balancer {
    /// Returns whether its last instance restarts.
    pub(crate) fn is_restarting(&self) -> bool {
        let newest = self.shared.newest.lock();
        let now_ms = newest.snapshot.ejections().clock().exact();
        newest.outlook.is_restarting(now_ms)
    }

    /// Returns whether another instance has taken the role for which it has chosen an endpoint.
    pub(crate) fn is_replaced(&self, endpoint: &Endpoint) -> bool {
        self.shared.role.lock().is_replaced(endpoint)
    }

    /// Returns a busy or silent endpoint that a call has not `tried`, if no healthy one can be reached.
    pub(crate) fn last_resort(&self, tried: &[EndpointKey]) -> Option<Arc<Member>> {
        loop {
            let newest = self.shared.newest.lock().clone();
            let role = self.shared.role.lock();
            let member = last_resort(self.settings(), &newest.snapshot, &role, tried)?;
            drop(role);
            if newest.is_built {
                return Some(member);
            }

            // Only the build tells the role of a promotion in this snapshot.
            self.build_picker();
        }
    }

    /// Returns its last instance, if that still drains.
    pub(crate) fn draining_instance(&self) -> Option<DrainingInstance> {
        let newest = self.shared.newest.lock().clone();
        let draining = newest.outlook.draining(&newest.snapshot, self.settings());

        // A former primary must take no write while it drains, either.
        let role = self.shared.role.lock();
        draining.filter(|instance| !role.excludes(instance.member.endpoint()))
    }

    /// Notes that this instance has refused a call.
    pub(crate) fn note_refusal_in_drain(&self) {
        let mut newest = self.shared.newest.lock();
        let now_ms = newest.snapshot.ejections().clock().exact();
        newest.outlook.note_refusal(now_ms);
    }

    /// Counts a call that waits for the restart, until the result is dropped.
    pub(crate) fn count_waiter(&self) -> Arc<()> {
        Arc::clone(&self.shared.waiters)
    }

    /// Publishes a newer snapshot, builds its picker on the calling thread, and confirms it. On
    /// return picks use this snapshot or a newer one. An older snapshot is ignored; returns
    /// whether it was taken.
    pub fn publish(&self, snapshot: Arc<Snapshot>) -> bool {
        let taken = self.update(snapshot);
        if taken {
            self.build_picker();
        }
        taken
    }

    /// Publishes a newer snapshot, and leaves its picker to [`Self::build_picker`]. An older
    /// snapshot is ignored; returns whether it was taken.
    pub(crate) fn update(&self, snapshot: Arc<Snapshot>) -> bool {
        let mut newest = self.shared.newest.lock();
        if snapshot.generation() < newest.snapshot.generation() {
            return false;
        }

        newest.snapshot = snapshot;
        newest.is_built = false;
        let localities = self.shared.current.load().localities.clone();
        self.shared.publish_with_old_pickers(&newest, localities);
        self.confirm();
        true
    }

    /// Returns whether it had an endpoint to pick when its pickers were last built.
    pub(crate) fn has_pickers(&self) -> bool {
        self.shared.current.load().localities.is_some()
    }

    /// Builds and publishes the pickers for the newest snapshot, unless that is already done.
    /// Repeats if another update arrives during the build. May take milliseconds, or seconds for a
    /// large hash ring.
    pub(crate) fn build_picker(&self) {
        let shared = &self.shared;
        // This lock allows one build at a time. It also holds the state of subsetting between
        // builds.
        let mut subset = shared.building.lock();
        loop {
            // The inputs are copied, so that updates need not wait for the build.
            let inputs = shared.newest.lock().clone();
            if inputs.is_built {
                return;
            }

            let mut role = shared.role.lock();
            role.follow(&inputs.snapshot, shared.settings.only.as_ref());
            let candidates = candidates(
                &shared.settings,
                &inputs.snapshot,
                &role,
                &mut subset,
                inputs.client,
            );
            drop(role);

            let previous = shared.current.load_full();
            let localities = Localities::build(
                &shared.settings,
                candidates,
                shared.seed,
                previous.localities.as_deref(),
            )
            .map(Arc::new);

            // If the inputs have changed during the build, the new pickers are already outdated.
            // They are still offered for use with the newest snapshot while the loop builds again.
            let mut newest = shared.newest.lock();
            newest.is_built =
                Arc::ptr_eq(&newest.snapshot, &inputs.snapshot) && newest.client == inputs.client;
            if newest.is_built {
                let has_candidates = localities.is_some();
                newest.outlook =
                    newest
                        .outlook
                        .after(&inputs.snapshot, &shared.settings, has_candidates);
                shared.current.store(Arc::new(Current {
                    snapshot: inputs.snapshot,
                    localities,
                }));
            } else {
                shared.publish_with_old_pickers(&newest, localities);
            }
        }
    }

    /// Sets this client's ordinal among the clients of the service, so that
    /// [`subset`](super::BalancerSettings::subset) spreads them evenly. Until then a balancer
    /// takes a random place.
    pub fn set_ordinal(&self, client: Ordinal) {
        let mut newest = self.shared.newest.lock();
        if newest.client != client {
            newest.client = client;
            // Only a subset depends on the ordinal.
            if self.shared.settings.subset.is_some() {
                newest.is_built = false;
            }
        }
        drop(newest);

        self.build_picker();
    }
}

impl Shared {
    /// Publishes the newest snapshot with the pickers of an earlier one. If these have no endpoint
    /// left that may be called, the snapshot waits for its own pickers instead.
    fn publish_with_old_pickers(&self, newest: &Newest, localities: Option<Arc<Localities>>) {
        let Some(localities) = localities else {
            return;
        };
        if localities.serves(&newest.snapshot) {
            self.current.store(Arc::new(Current {
                snapshot: Arc::clone(&newest.snapshot),
                localities: Some(localities),
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::thread;

    use proptest::prelude::*;

    use super::super::tests::{policies, row, rows, snapshot};
    use super::super::{
        BalancerSettings, EndpointSet, PickContext, PickRequest, Picker, Policy, hash,
    };
    use super::*;
    use crate::endpoint::{Endpoint, Health, Outcome};

    /// What happens to one endpoint.
    #[derive(Clone, Copy, Debug)]
    enum Event {
        Leave,
        Join,
        Critical,
        Move,
        RefuseConnections,
    }

    fn event() -> impl Strategy<Value = (usize, Event, bool)> {
        let event = prop_oneof![
            Just(Event::Leave),
            Just(Event::Join),
            Just(Event::Critical),
            Just(Event::Move),
            Just(Event::RefuseConnections),
        ];
        (0usize..12, event, any::<bool>())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(12))]

        /// From the moment a snapshot is published, and long before its picker is built, no
        /// endpoint is picked that left, turned critical, moved to another address or was ejected.
        #[test]
        fn a_published_change_counts_before_its_picker_is_built(
            events in proptest::collection::vec(event(), 1..16), seed: u64, zoned: bool,
        ) {
            for policy in policies() {
                let zone = |n: usize| if zoned { ["a", "b"][n % 2] } else { "" };
                let (clock, first) = snapshot((0..8).map(|n| row(n).in_zone(zone(n))));
                let mut settings = BalancerSettings::new(policy.clone()).panic_threshold(0);
                settings.zone = zoned.then(|| "a".to_owned());
                let balancer = Balancer::with_seed(settings, first, seed);
                for (number, (n, event, builds)) in (0u64..).zip(&events) {
                    let before = balancer.snapshot();
                    let id = row(*n).id().to_owned();
                    let moved = Endpoint::new(&id, "10.0.1.1", 90 + number as u16).in_zone(zone(*n));
                    let next = match event {
                        Event::Leave => before.changed([], &[(&id, "")], 2),
                        Event::Join => before.changed([row(*n).in_zone(zone(*n))], &[], 2),
                        Event::Critical => before.changed([row(*n).with_health(Health::Critical)], &[], 2),
                        Event::Move => before.changed([moved], &[], 2),
                        Event::RefuseConnections => {
                            if let Some(member) = before.find(&id, "") {
                                member.stats().record(Outcome::ConnectFailed);
                            }
                            before.changed([], &[], 2)
                        }
                    };
                    let next = Arc::new(next);
                    balancer.update(Arc::clone(&next));
                    if *builds || !Arc::ptr_eq(&balancer.snapshot(), &next) {
                        balancer.build_picker();
                    }
                    prop_assert!(Arc::ptr_eq(&balancer.snapshot(), &next));
                    let healthy = next.eligible().filter(|(_, one)| !one.stats().is_ejected(clock.coarse())).count();
                    for hash in (0..12).map(|n| hash::mix(number * 12 + n)) {
                        let Ok(picked) = balancer.pick(&PickRequest::hash(hash)) else {
                            prop_assert_eq!(next.eligible_len(), 0);
                            continue;
                        };
                        let (id, node) = picked.endpoint().identity();
                        let listed = next.find(id, node);
                        prop_assert!(listed.is_some_and(|one| Arc::ptr_eq(one, picked.member())), "{:?}", policy);
                        prop_assert!(picked.endpoint().weight_effective() > 0, "{:?}", policy);
                        let is_ejected = picked.stats().is_ejected(clock.coarse());
                        // A picker that was built before all its endpoints were ejected does not
                        // know the new ones.
                        prop_assert!(!is_ejected || healthy == 0 || !*builds, "{:?}", policy);
                    }
                }
            }
        }
    }

    struct Last;

    impl Picker for Last {
        fn pick(
            &self,
            set: &EndpointSet,
            _: &PickRequest<'_>,
            _: &mut PickContext<'_>,
        ) -> Option<usize> {
            Some(set.at(set.len() - 1))
        }
    }

    #[test]
    fn changes_that_arrive_while_a_picker_is_built_share_the_next_one() {
        let (_clock, first) = snapshot(rows(3));
        let (started, starts) = channel();
        let (go_on, waits) = channel();
        let waits = parking_lot::Mutex::new(waits);
        let policy = Policy::custom("slow", move |set| {
            started.send(set.len()).unwrap();
            waits.lock().recv().unwrap();
            Last
        });
        go_on.send(()).unwrap();
        let balancer = Balancer::with_seed(policy, Arc::clone(&first), 1);
        assert_eq!(starts.recv().unwrap(), 3);
        let picked = || {
            balancer
                .choose(&PickRequest::any(), |member| {
                    member.endpoint().id().to_owned()
                })
                .unwrap()
        };
        let add = |number: usize| Arc::new(balancer.snapshot().changed([row(number)], &[], 2));
        thread::scope(|scope| {
            // Dropped when an assertion fails, which ends the builder.
            let go_on = go_on;
            let fourth = add(3);
            let publisher = scope.spawn(|| balancer.publish(fourth));
            assert_eq!(starts.recv().unwrap(), 4);
            assert_eq!(picked(), "web-002", "the picker in force goes on");
            for number in 4..9 {
                assert!(balancer.update(add(number)));
            }
            assert_eq!(balancer.snapshot().members().len(), 9);
            go_on.send(()).unwrap();
            assert_eq!(
                starts.recv().unwrap(),
                9,
                "the changes in between get no picker"
            );
            assert_eq!(
                picked(),
                "web-003",
                "each picker serves as soon as it is built"
            );
            go_on.send(()).unwrap();
            assert!(publisher.join().unwrap());
        });
        assert_eq!(picked(), "web-008");
        assert!(starts.try_recv().is_err());
    }

    #[test]
    fn a_service_that_is_replaced_as_a_whole_is_never_without_endpoints() {
        let (_clock, first) = snapshot(rows(3));
        let balancer = Balancer::with_seed(Policy::RoundRobin, Arc::clone(&first), 1);
        let next = Arc::new(first.next((5..8).map(row), 2));
        assert!(balancer.update(Arc::clone(&next)));
        assert!(
            balancer.pick(&PickRequest::any()).is_ok(),
            "no endpoint of the next snapshot has a picker yet"
        );
        balancer.build_picker();
        assert!(
            Arc::ptr_eq(&balancer.snapshot(), &next) && balancer.pick(&PickRequest::any()).is_ok()
        );
    }
}
