//! Decides which endpoint is in which slot of `dx_hash`, in the same way in every process.
//!
//! The registry assigns slots by node and ID. A process that registers directly with the servers
//! moves to another node when its server stops, and gets another slot. It then names its former
//! slot, and is placed there, so that no key moves.

use callboard_proto::api::agent::OWNER_META;

use super::super::endpoint_set::EndpointSet;

/// The exclusive upper bound of slots.
pub(super) const SLOTS_MAX: u32 = 1 << 20;
/// Marks a slot without an endpoint.
pub(super) const EMPTY: u32 = u32::MAX;

/// Returns the positions of the endpoints by slot, up to the highest slot in use.
///
/// Returns `None` if an endpoint has no slot, a slot that is too large, or was assigned the same
/// slot as another one.
pub(super) fn place(set: &EndpointSet) -> Option<Vec<u32>> {
    let mut slots = Vec::new();

    let mut moved = Vec::new();
    for (position, _, member) in set.ordered() {
        let endpoint = member.endpoint();
        let assigned = endpoint.slot().filter(|slot| *slot < SLOTS_MAX)?;
        match endpoint.former_slot.filter(|slot| *slot < SLOTS_MAX) {
            Some(former) => moved.push((position, former, assigned)),
            None => take(&mut slots, assigned, position).ok()?,
        }
    }

    // The former node lists a process until its check expires. That row stands for both meanwhile.
    let mut displaced = Vec::new();
    for (position, former, assigned) in moved {
        if let Err(holder) = take(&mut slots, former, position)
            && !is_same_process(set, holder, position)
        {
            displaced.push((position, assigned));
        }
    }

    // The registry has given the former slot to another instance.
    for (position, assigned) in displaced {
        (assigned..SLOTS_MAX).find(|slot| take(&mut slots, *slot, position).is_ok())?;
    }
    Some(slots)
}

/// Puts an endpoint into a slot, or returns the position of the one that is there.
fn take(slots: &mut Vec<u32>, slot: u32, position: u32) -> Result<(), u32> {
    let slot = slot as usize;
    if slots.len() <= slot {
        slots.resize(slot + 1, EMPTY);
    }
    if slots[slot] != EMPTY {
        return Err(slots[slot]);
    }
    slots[slot] = position;
    Ok(())
}

fn is_same_process(set: &EndpointSet, one: u32, other: u32) -> bool {
    let [one, other] = [one, other].map(|position| {
        let member = set.snapshot().member(position as usize)?;
        member.endpoint().meta().get(OWNER_META)
    });
    one.is_some() && one == other
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoint::Endpoint;
    use crate::snapshot::Snapshot;

    /// Returns the process in each slot, given its name, assigned slot and former slot in each row.
    fn placed(rows: &[(&str, u32, Option<u32>)]) -> String {
        let rows = rows.iter().map(|(process, slot, former)| {
            let mut row = Endpoint::new(process, "h", 1)
                .on_node(&slot.to_string())
                .in_slot(*slot)
                .with_meta([(OWNER_META.to_owned(), (*process).to_owned())].into());
            row.former_slot = *former;
            row
        });
        let set = EndpointSet::whole(Snapshot::empty("web").next(rows, 1).into());

        let slots = place(&set).unwrap().into_iter();
        let members = slots.map(|position| set.snapshot().member(position as usize));
        members
            .map(|member| member.map_or("-", |member| member.endpoint().id()))
            .collect()
    }

    #[test]
    fn a_process_has_its_former_slot_with_or_without_its_former_row() {
        assert_eq!(
            placed(&[("a", 0, None), ("b", 1, None), ("a", 2, Some(0))]),
            "ab"
        );
        assert_eq!(placed(&[("b", 1, None), ("a", 2, Some(0))]), "ab");
        assert_eq!(placed(&[("b", 0, Some(1)), ("a", 1, Some(0))]), "ab");
    }

    #[test]
    fn no_process_takes_the_slot_of_another_or_is_left_without_one() {
        assert_eq!(placed(&[("c", 0, None), ("a", 2, Some(0))]), "c-a");
        assert_eq!(
            placed(&[("c", 0, None), ("a", 1, Some(0)), ("b", 5, Some(1))]),
            "cba"
        );
    }
}
