//! Slots: small stable numbers of a service's instances, on which hashing clients agree.
//!
//! An instance gets the lowest slot that is neither used nor reserved. The slot of a removed
//! instance stays reserved for it, until more than `max(16, live instances)` removed ones are
//! remembered; then the oldest reservation is dropped. So the slot of a live instance never
//! changes, and a restarted instance gets its old slot back. A limited number of services without
//! instances is remembered, too.

use std::sync::Arc;

use callboard_proto::{Index, InstanceId, NodeName, ServiceName};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::id_allocator::IdAllocator;

/// The minimum number of reservations per service.
const KEPT_MIN: usize = 16;
/// The maximum number of services without instances that are remembered.
const GONE_MAX: usize = 4096;

type InstanceKey = (NodeName, InstanceId);

/// The slots of all services, by folded name.
#[derive(Debug, Clone, Default)]
pub(crate) struct SlotTable {
    services: OrdMap<ServiceName, Arc<Slots>>,
    /// The services without instances, as rows, which need less memory than the maps.
    gone: OrdMap<ServiceName, Arc<SlotRows>>,
    /// The services without instances, the oldest first.
    gone_order: OrdSet<(Option<Index>, ServiceName)>,
}

/// The slots of one service.
#[derive(Debug, Clone, Default)]
pub(crate) struct Slots {
    held: OrdMap<InstanceKey, u32>,
    /// The slots of removed instances, with their positions in [`Self::departed`].
    kept: OrdMap<InstanceKey, (u64, u32)>,
    /// Removed instances, the oldest first.
    departed: OrdMap<u64, InstanceKey>,
    free: IdAllocator,
}

/// The slots of one service in a checkpoint.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SlotRows {
    service: ServiceName,
    held: Box<[(InstanceKey, u32)]>,
    /// In the order of removal.
    kept: Box<[(InstanceKey, u32)]>,
    /// The index at which its last instance was removed, if none is left.
    gone: Option<Index>,
}

impl SlotTable {
    /// Assigns a slot to an instance. `service` is a folded name.
    pub(crate) fn join(&mut self, service: &ServiceName, place: &InstanceKey) {
        let slots = self.services.entry(service.clone()).or_insert_with(|| {
            let Some(rows) = self.gone.remove(service) else {
                return Arc::default();
            };
            self.gone_order.remove(&(rows.gone, service.clone()));
            Arc::new(
                Slots::from_rows(&rows)
                    .expect("the rows were made of slots, or checked when they were read"),
            )
        });
        Arc::make_mut(slots).join(place);
    }

    /// Reserves the slot of a removed instance.
    pub(crate) fn leave(&mut self, service: &ServiceName, place: &InstanceKey, at: Index) {
        let Some(slots) = self.services.get_mut(service) else {
            return;
        };
        Arc::make_mut(slots).leave(place);
        if !slots.held.is_empty() {
            return;
        }
        let rows = SlotRows {
            gone: Some(at),
            ..slots.rows(service)
        };
        self.services.remove(service);
        self.remember(Arc::new(rows));
        while self.gone.len() > GONE_MAX {
            let Some((_, service)) = self.gone_order.remove_min() else {
                break;
            };
            self.gone.remove(&service);
        }
    }

    fn remember(&mut self, rows: Arc<SlotRows>) {
        self.gone_order.insert((rows.gone, rows.service.clone()));
        self.gone.insert(rows.service.clone(), rows);
    }

    /// The number of used slots.
    pub(crate) fn held(&self) -> usize {
        self.services.values().map(|slots| slots.held.len()).sum()
    }

    pub(crate) fn get(&self, service: &ServiceName, place: &InstanceKey) -> Option<u32> {
        self.services
            .get(&service.folded())?
            .held
            .get(place)
            .copied()
    }

    /// The rows of all services, by name.
    pub(crate) fn rows(&self) -> Vec<Arc<SlotRows>> {
        let live = self
            .services
            .iter()
            .map(|(service, slots)| Arc::new(slots.rows(service)));
        let mut rows: Vec<_> = live.chain(self.gone.values().cloned()).collect();
        rows.sort_unstable_by(|one, other| one.service.cmp(&other.service));
        rows
    }

    /// Builds the table from [`Self::rows`].
    pub(crate) fn from_rows(rows: Vec<Arc<SlotRows>>) -> Result<SlotTable, String> {
        let mut table = SlotTable::default();
        for row in rows {
            let slots = Slots::from_rows(&row)?;
            match row.gone {
                Some(_) => table.remember(row),
                None => drop(table.services.insert(row.service.clone(), Arc::new(slots))),
            }
        }
        Ok(table)
    }

    /// Checks that slots are unique and the limits hold.
    pub(crate) fn verify(&self) -> Result<(), String> {
        self.services
            .iter()
            .try_for_each(|(service, slots)| slots.verify(service, false))?;
        self.gone
            .iter()
            .try_for_each(|(service, rows)| Slots::from_rows(rows)?.verify(service, true))?;
        let is_gone = |(at, service): &(Option<Index>, ServiceName)| {
            self.gone.get(service).is_some_and(|rows| rows.gone == *at)
                && !self.services.contains_key(service)
        };
        let count = self.gone.len();
        if count <= GONE_MAX
            && count == self.gone_order.len()
            && self.gone_order.iter().all(is_gone)
        {
            Ok(())
        } else {
            Err("services that are gone disagree".to_owned())
        }
    }
}

impl Slots {
    fn rows(&self, service: &ServiceName) -> SlotRows {
        SlotRows {
            service: service.clone(),
            held: self
                .held
                .iter()
                .map(|(place, slot)| (place.clone(), *slot))
                .collect(),
            kept: self
                .departed
                .values()
                .filter_map(|place| Some((place.clone(), self.kept.get(place)?.1)))
                .collect(),
            gone: None,
        }
    }

    fn from_rows(rows: &SlotRows) -> Result<Slots, String> {
        let used = rows
            .held
            .iter()
            .chain(&rows.kept)
            .map(|(_, slot)| *slot)
            .collect();
        let twice = || format!("a slot of service {} is given twice", rows.service);
        let free = IdAllocator::with_used(used).ok_or_else(twice)?;
        let mut slots = Slots {
            free,
            held: rows.held.iter().cloned().collect(),
            ..Slots::default()
        };
        for (order, (place, slot)) in (0..).zip(&rows.kept) {
            slots.kept.insert(place.clone(), (order, *slot));
            slots.departed.insert(order, place.clone());
        }
        Ok(slots)
    }

    fn verify(&self, service: &ServiceName, is_gone: bool) -> Result<(), String> {
        let live = self.held.len();
        let kept = self.kept.len();
        let used = self
            .held
            .values()
            .chain(self.kept.values().map(|(_, slot)| slot));
        let fault = match IdAllocator::with_used(used.copied().collect()) {
            None => "has a slot that is given twice",
            Some(free) if free != self.free => "has slots that are given and free, or neither",
            _ if kept > live.max(KEPT_MIN) || kept != self.departed.len() => {
                "has a wrong number of reservations"
            }
            _ if self.kept.keys().any(|place| self.held.contains_key(place)) => {
                "reserves a slot for a live instance"
            }
            _ if is_gone != (live == 0) => "is gone although it has instances, or the reverse",
            _ => return Ok(()),
        };
        Err(format!("service {service} {fault}"))
    }

    fn join(&mut self, place: &InstanceKey) {
        let slot = match self.kept.remove(place) {
            Some((order, slot)) => {
                self.departed.remove(&order);
                slot
            }
            None => self.free.allocate(),
        };
        self.held.insert(place.clone(), slot);
    }

    fn leave(&mut self, place: &InstanceKey) {
        let Some(slot) = self.held.remove(place) else {
            return;
        };
        let order = self.departed.get_max().map_or(0, |(last, _)| last + 1);
        self.kept.insert(place.clone(), (order, slot));
        self.departed.insert(order, place.clone());
        while self.kept.len() > self.held.len().max(KEPT_MIN) {
            let Some((order, place)) = self.departed.get_min().cloned() else {
                break;
            };
            self.departed.remove(&order);
            if let Some((_, slot)) = self.kept.remove(&place) {
                self.free.release(slot);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn place(n: u16) -> InstanceKey {
        (
            NodeName::parse("n").unwrap(),
            InstanceId::parse(&format!("i{n}")).unwrap(),
        )
    }

    fn service() -> ServiceName {
        ServiceName::parse("web").unwrap()
    }

    fn slot(table: &SlotTable, n: u16) -> Option<u32> {
        table.get(&service(), &place(n))
    }

    #[test]
    fn a_departed_instance_gets_its_slot_back_while_it_is_remembered() {
        let mut table = SlotTable::default();
        (0..3).for_each(|n| table.join(&service(), &place(n)));
        table.leave(&service(), &place(1), Index(1));
        table.join(&service(), &place(7));
        assert_eq!(slot(&table, 7), Some(3), "the slot of 1 is reserved");
        table.join(&service(), &place(1));
        assert_eq!(
            (slot(&table, 0), slot(&table, 1), slot(&table, 2)),
            (Some(0), Some(1), Some(2))
        );
    }

    #[test]
    fn a_service_that_returns_has_its_reservations() {
        let mut table = SlotTable::default();
        (0..3).for_each(|n| table.join(&service(), &place(n)));
        (0..3).for_each(|n| table.leave(&service(), &place(n), Index(1)));
        let mut table = SlotTable::from_rows(table.rows()).unwrap();
        for n in [7, 2] {
            table.join(&service(), &place(n));
        }
        assert_eq!((slot(&table, 7), slot(&table, 2)), (Some(3), Some(2)));
        assert_eq!((table.gone.len(), table.verify()), (0, Ok(())));
    }

    #[test]
    fn the_longest_departed_is_forgotten_first() {
        let mut table = SlotTable::default();
        (0..18).for_each(|n| table.join(&service(), &place(n)));
        (0..17).for_each(|n| table.leave(&service(), &place(n), Index(1)));
        // Sixteen reservations remain for one live instance: that of 0 was dropped.
        table.join(&service(), &place(100));
        assert_eq!(slot(&table, 100), Some(0));
        table.join(&service(), &place(0));
        assert_eq!(slot(&table, 0), Some(18), "it is treated as a new instance");
        table.join(&service(), &place(1));
        assert_eq!(slot(&table, 1), Some(1));
    }

    #[test]
    fn services_without_instances_are_remembered_up_to_a_bound() {
        let mut table = SlotTable::default();
        for n in 0..5000_u64 {
            let service = ServiceName::parse(&format!("s{n}")).unwrap();
            table.join(&service, &place(0));
            table.leave(&service, &place(0), Index(n));
        }
        assert_eq!((table.services.len(), table.gone.len()), (0, GONE_MAX));
        assert_eq!(table.verify(), Ok(()));
    }

    proptest! {
        /// Compared with a literal implementation: plain lists that are searched from the start.
        #[test]
        fn slots_follow_the_rule(steps in proptest::collection::vec((0u16..60, any::<bool>()), 1..300)) {
            let mut table = SlotTable::default();
            let mut held: Vec<(u16, u32)> = Vec::new();
            let mut kept: Vec<(u16, u32)> = Vec::new();
            for (at, (n, joins)) in (1..).zip(steps) {
                let here = held.iter().position(|(other, _)| *other == n);
                match (joins, here) {
                    (true, None) => {
                        let old = kept.iter().position(|(other, _)| *other == n);
                        let slot = match old {
                            Some(old) => kept.remove(old).1,
                            None => (0..).find(|slot| !held.iter().chain(&kept).any(|(_, taken)| taken == slot)).unwrap(),
                        };
                        held.push((n, slot));
                        table.join(&service(), &place(n));
                    }
                    (false, Some(here)) => {
                        kept.push(held.remove(here));
                        while kept.len() > held.len().max(16) {
                            kept.remove(0);
                        }
                        table.leave(&service(), &place(n), Index(at));
                    }
                    _ => continue,
                }
                for (n, expected) in &held {
                    prop_assert_eq!(slot(&table, *n), Some(*expected));
                }
                prop_assert_eq!(table.verify(), Ok(()));
                if at % 7 == 0 {
                    table = SlotTable::from_rows(table.rows()).unwrap();
                }
            }
        }
    }
}
