//! The leaf certificates that this node has issued, one per service.
//!
//! A certificate is replaced at 60 to 90 % of its lifetime, when another root becomes active, and
//! after a step of the clock. The point in time is random, so that certificates of many services do not expire together.
//! Private keys exist only in memory.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::Index;
use callboard_proto::text::Text;
use callboard_registry::Hidden;
use parking_lot::Mutex;

use super::error::Error;

/// The maximum number of services with certificates on one node.
const LEAVES_MAX: usize = 4096;
/// The shortest time before a certificate is replaced, however short its lifetime.
const RENEW_MIN: Duration = Duration::from_secs(60);

/// The certificate of a service. Times are seconds since 1970.
#[derive(Debug, Clone)]
pub struct Leaf {
    /// The service.
    pub service: Text,
    /// The serial number.
    pub serial: u64,
    /// The certificate, followed by the intermediates up to every root that is still trusted, PEM.
    pub chain: Text,
    /// The private key, PEM.
    pub key: Hidden,
    /// The SPIFFE id.
    pub uri: Text,
    /// The start of validity.
    pub valid_after: i64,
    /// When the certificate expires.
    pub valid_before: i64,
    /// The index that blocking queries wait on.
    pub index: Index,
    pub(super) root: Text,
    pub(super) renew_at: i64,
    /// How often the clock had stepped when it was issued.
    pub(super) clock_steps: u64,
}

/// The entry of one service. The task that issues a certificate holds the lock, so that it is
/// issued once.
type Slot = Arc<tokio::sync::Mutex<Option<Arc<Leaf>>>>;

/// The certificates by service.
#[derive(Default)]
pub(super) struct Leaves(Mutex<HashMap<Text, Slot>>);

impl Leaves {
    pub(super) fn slot(&self, service: &str, now: i64) -> Result<Slot, Error> {
        let mut slots = self.0.lock();
        if let Some(slot) = slots.get(service) {
            return Ok(slot.clone());
        }

        // Only when the table is full, expired certificates that no request holds make room.
        if slots.len() >= LEAVES_MAX {
            let over = |slot: &Slot| match slot.try_lock() {
                Ok(leaf) => leaf.as_ref().is_none_or(|leaf| leaf.valid_before <= now),
                Err(_) => false,
            };
            slots.retain(|_, slot| Arc::strong_count(slot) > 1 || !over(slot));
        }
        if slots.len() >= LEAVES_MAX {
            return Err(Error::TooManyLeaves { max: LEAVES_MAX });
        }
        Ok(slots.entry(service.into()).or_default().clone())
    }
}

/// How long after its issue a certificate is replaced. `random` is a random number from 0 to 1.
pub(crate) fn renewal(lifetime: Duration, random: f64) -> Duration {
    lifetime
        .mul_f64(0.6 + 0.3 * random.clamp(0.0, 1.0))
        .max(RENEW_MIN)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn certificates_are_renewed_at_60_to_90_percent_of_their_lifetime(hours in 1u64..100_000, random in 0.0f64..=1.0) {
            let life = Duration::from_secs(hours * 3600);
            let due = renewal(life, random);
            prop_assert!(due >= life.mul_f64(0.599) && due <= life.mul_f64(0.901));
        }
    }

    #[test]
    fn a_short_lifetime_does_not_cause_constant_renewal() {
        assert_eq!(renewal(Duration::ZERO, 0.0), RENEW_MIN);
    }
}
