//! The quota of the registry: at it, the leader refuses writes that add data.
//!
//! The leader decides before it proposes, so servers with other quotas or releases still apply the
//! same commands. Writes that are already on their way may exceed the quota.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use callboard_proto::check::SERF_HEALTH;
use callboard_registry::{Command, Refusal, Registry, SizeMeter};
use parking_lot::Mutex;
use tracing::{error, info, warn};

use crate::gossip::MemberList;
use crate::identity::server_instance;

/// The default quota, in bytes.
pub const QUOTA_DEFAULT: u64 = 2 << 30;
/// The share of the quota from which servers warn, in percent.
const WARNING_PERCENT: u64 = 80;

/// The quota, and the size that counts towards it.
pub struct Quota {
    max: AtomicU64,
    meter: Mutex<SizeMeter>,
    /// The last result of the meter.
    measured: AtomicU64,
    logged: Mutex<Level>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Level {
    #[default]
    Normal = 0,
    NearlyFull = WARNING_PERCENT as isize,
    Full = 100,
}

impl Default for Quota {
    fn default() -> Quota {
        Quota {
            max: QUOTA_DEFAULT.into(),
            meter: Mutex::default(),
            measured: 0.into(),
            logged: Mutex::default(),
        }
    }
}

impl Quota {
    /// The quota, in bytes.
    #[must_use]
    pub fn max(&self) -> u64 {
        self.max.load(Ordering::Relaxed)
    }

    /// Changes the quota.
    pub fn set_max(&self, bytes: u64) {
        self.max.store(bytes, Ordering::Relaxed);
    }

    /// The size of the registry, in bytes. Never waits for the measurement of another thread.
    #[must_use]
    pub fn size(&self, registry: &Registry) -> u64 {
        if let Some(mut meter) = self.meter.try_lock() {
            self.measured
                .store(meter.measure(registry), Ordering::Relaxed);
        }
        registry.kv_bytes() + self.measured.load(Ordering::Relaxed)
    }

    /// Refuses commands of which one would add to a full registry.
    pub(crate) fn admit(
        &self,
        registry: &Registry,
        members: impl Fn() -> Arc<MemberList>,
        commands: &[Command],
    ) -> Result<(), Refusal> {
        let size = self.size(registry);
        let max = self.max();
        if size < max
            || commands
                .iter()
                .all(|command| !registry.grows_by(command) || registers_member(command, &members()))
        {
            return Ok(());
        }
        Err(Refusal::Quota(format!(
            "the registry has reached its quota: {size} of {max} bytes; delete data, or raise \
             limits.registry_max_size on the servers"
        )))
    }

    /// Logs when the registry gets near the quota, reaches it, or has room again. Returns the
    /// percentage from which the present level applies.
    pub(crate) fn log_level_change(&self, registry: &Registry) -> u8 {
        let bytes = self.size(registry);
        let quota = self.max();
        let level = match bytes * 100 / quota.max(1) {
            ..WARNING_PERCENT => Level::Normal,
            WARNING_PERCENT..100 => Level::NearlyFull,
            _ => Level::Full,
        };
        if std::mem::replace(&mut *self.logged.lock(), level) == level {
            return level as u8;
        }
        match level {
            Level::Normal => info!(bytes, quota, "the registry is well below its quota again"),
            Level::NearlyFull => {
                warn!(
                    bytes,
                    quota,
                    "the registry is near its quota; delete data or raise limits.registry_max_size"
                );
            }
            Level::Full => error!(
                bytes,
                quota, "the registry has reached its quota; refusing writes that add data"
            ),
        }
        level as u8
    }
}

/// Whether a command registers only a member of the cluster, so that servers and hosts can be
/// replaced at the quota.
fn registers_member(command: &Command, members: &MemberList) -> bool {
    let Command::Register(registration) = command else {
        return false;
    };
    members.get(registration.node.name.as_str()).is_some()
        && registration
            .instance
            .as_ref()
            .is_none_or(|instance| instance.id == server_instance(0).id)
        && registration
            .checks
            .iter()
            .all(|new| new.check.id.as_str() == SERF_HEALTH)
}
