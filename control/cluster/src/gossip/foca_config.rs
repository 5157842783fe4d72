//! The settings of foca for a cluster size, and its source of randomness.

use std::convert::Infallible;
use std::num::{NonZeroU8, NonZeroU32, NonZeroUsize};
use std::time::Duration;

use foca::PeriodicParams;

use super::keyring::OVERHEAD;

/// The least number of times that a member sends each update.
const TRANSMISSIONS_MIN: NonZeroU8 = NonZeroU8::new(6).unwrap();
/// The longest datagram, in bytes: less than the usual path MTU of 1500 minus IP and UDP headers.
const DATAGRAM_MAX: usize = 1400;

/// Randomness for foca, which only selects peers with it; it need not be cryptographic.
pub(super) struct PeerRng;

impl rand_core::TryRng for PeerRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(fastrand::u32(..))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(fastrand::u64(..))
    }

    fn try_fill_bytes(&mut self, dst: &mut [u8]) -> Result<(), Infallible> {
        fastrand::fill(dst);
        Ok(())
    }
}

/// Settings for a cluster of `size` members on a local network.
pub(super) fn config(size: usize) -> foca::Config {
    let size = u32::try_from(size)
        .ok()
        .and_then(NonZeroU32::new)
        .unwrap_or(NonZeroU32::MIN);
    let default = foca::Config::new_lan(size);
    foca::Config {
        // The default for a small cluster is two transmissions, so that two lost packets would lose
        // a broadcast.
        max_transmissions: default.max_transmissions.max(TRANSMISSIONS_MIN),
        max_packet_size: NonZeroUsize::new(DATAGRAM_MAX - OVERHEAD - 1)
            .unwrap_or(NonZeroUsize::MIN),
        // Probing down members often lets a healed network partition be noticed within seconds.
        periodic_announce_to_down_members: Some(PeriodicParams {
            frequency: Duration::from_secs(10),
            num_members: NonZeroUsize::MIN,
        }),
        ..default
    }
}
