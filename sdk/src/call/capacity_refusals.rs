//! Counts the capacity refusals of one call, and decides when the call stops looking for a free
//! server.
//!
//! Under a bounded policy a call tries the next server of its key after a refusal, a few times.
//! Then the least loaded of the refusing servers has to take it, without a bound. So no call
//! starves, and the excess load goes where it is lowest. Pure. Used by `retry_loop`.

/// Maximum number of refusals of one call. With a bound of 125 % at least one server in five has
/// room, and usually most have.
const REFUSALS_MAX: u32 = 6;

/// Counts refusals and remembers the server of type `M` with the fewest requests in flight per
/// weight.
#[derive(Debug)]
pub(super) struct CapacityRefusals<M> {
    count: u32,
    least_loaded: Option<RefusingServer<M>>,
}

#[derive(Debug)]
struct RefusingServer<M> {
    server: M,
    in_flight: u32,
    weight: u32,
}

impl<M> Default for CapacityRefusals<M> {
    fn default() -> Self {
        Self {
            count: 0,
            least_loaded: None,
        }
    }
}

impl<M> CapacityRefusals<M> {
    /// Returns whether a server may still be given a bound.
    #[inline]
    pub(super) fn allows_another_refusal(&self) -> bool {
        self.count < REFUSALS_MAX
    }

    /// Records that a server of this weight refused the call with this many requests in flight.
    /// Bounds are not compared, because they grow from one refusal to the next.
    pub(super) fn record(&mut self, server: M, in_flight: u32, weight: u32) {
        self.count += 1;
        let weight = weight.max(1);

        // Compares requests per weight without dividing: a / b < c / d if a * d < c * b.
        let is_least_loaded = self.least_loaded.as_ref().is_none_or(|least| {
            u64::from(in_flight) * u64::from(least.weight)
                < u64::from(least.in_flight) * u64::from(weight)
        });
        if is_least_loaded {
            self.least_loaded = Some(RefusingServer {
                server,
                in_flight,
                weight,
            });
        }
    }

    /// Takes the least loaded of the refusing servers, if there is one. From here on no server is
    /// given a bound.
    pub(super) fn take_least_loaded(&mut self) -> Option<M> {
        let least = self.least_loaded.take()?;
        self.count = REFUSALS_MAX;
        Some(least.server)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_loaded_server_takes_the_call_after_a_few_refusals() {
        let mut refusals = CapacityRefusals::default();
        assert!(
            refusals.allows_another_refusal()
                && refusals.take_least_loaded().is_none()
                && refusals.allows_another_refusal()
        );
        for (server, in_flight, weight) in [("a", 26, 1), ("b", 25, 1), ("c", 51, 2), ("d", 27, 1)]
        {
            assert!(refusals.allows_another_refusal());
            refusals.record(server, in_flight, weight);
        }
        assert_eq!(refusals.take_least_loaded(), Some("b"));
        assert!(
            !refusals.allows_another_refusal() && refusals.take_least_loaded().is_none(),
            "only once"
        );
    }

    #[test]
    fn load_is_compared_per_weight() {
        let mut refusals = CapacityRefusals::default();
        refusals.record("small", 12, 10);
        refusals.record("large", 101, 100);
        for _ in 2..REFUSALS_MAX {
            refusals.record("other", 30, 10);
        }
        assert!(!refusals.allows_another_refusal());
        assert_eq!(refusals.take_least_loaded(), Some("large"));
    }
}
