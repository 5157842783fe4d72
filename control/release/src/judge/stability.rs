//! Whether the instances of the new version stay up as well as those of the old one.

use std::time::{Duration, Instant};

use super::finding::{Fault, Judgment};
use crate::evidence::Evidence;
use crate::release::Cause;

/// The number of crashes, beyond those that the old version explains, that fail a release.
const CRASHES: f64 = 3.0;
/// The new instances may crash this many times as often as the old ones.
const COMMON_MARGIN: f64 = 2.0;
/// A crash counts from this age on. If a dependency fails, the checks of the old instances have
/// noticed it by then too.
const CONFIRMED: Duration = Duration::from_secs(10);
const FORGOTTEN: Duration = Duration::from_secs(15 * 60);
/// After a crash, a step waits this long for the next one.
const QUIET: Duration = Duration::from_secs(60);
/// How long half of the new instances may be dead.
const RESTART: Duration = Duration::from_secs(30);

/// Judges the new version by the crashes of its instances in the last 15 minutes, compared with
/// those of the old version, and by the instances that have not come back.
pub(super) fn judge(evidence: &Evidence, now: Instant) -> Judgment {
    let old = &evidence.old_crashes;
    let new = &evidence.new_crashes;
    let last = new.last();
    let worse = |text| Judgment::Worse(Fault::new(Cause::Crashes, text));

    // The crashes of the old version explain some of the new one, in proportion to its instances.
    let of_old = old.count(Duration::ZERO..FORGOTTEN, now);
    let of_new = new.count(Duration::ZERO..FORGOTTEN, now);
    let explained = COMMON_MARGIN * (of_old * new.started()) as f64 / old.started().max(1) as f64;
    // The newest crashes do not count yet. If a shared dependency caused them, the old version will
    // soon fail its checks too, which explains them.
    if new.count(CONFIRMED..FORGOTTEN, now) as f64 >= explained + CRASHES {
        return worse(format!(
            "crashes or fails its checks (new: {of_new} times, last {last}; old: {of_old} times)"
        ));
    }

    // A dead version crashes no further, so it is judged by how long it stays dead.
    if let Some(since) = new.dead_since {
        let dead = format!("{} of {}", new.dead(), new.started());
        let is_common = old.dead_since.is_some() && of_old > 0;
        return if now >= since + RESTART && !is_common {
            worse(format!(
                "has stopped serving ({dead} instances are dead for {} s)",
                RESTART.as_secs()
            ))
        } else {
            Judgment::Doubt(format!("new instances to come back ({dead} are dead)"))
        };
    }

    // Fewer crashes fail no release, but the step waits to see whether more follow.
    if of_new as f64 > explained && new.count(Duration::ZERO..QUIET, now) > 0 {
        return Judgment::Doubt(format!(
            "{} s without another crash or failed check, after that of {last}",
            QUIET.as_secs()
        ));
    }
    Judgment::Sound
}
