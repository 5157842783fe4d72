//! Whether the calls of one version explain a harm.

use std::collections::BTreeMap;

use callboard_diagnosis::traffic::Symptom;
use callboard_proto::good_calls::{BOUND_MS, Histogram, Share, USUAL_CALLS};

use super::harm::Harm;
use crate::evidence::{Evidence, Side, Source, WINDOW};
use crate::plan::ReleasePlan;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Blame {
    /// The new version fails these calls itself, so the comparison of the versions will decide.
    New,
    /// The old version fails them, and the new one does not.
    Old,
    Unclear,
}

pub(super) fn blame(harm: &Harm, evidence: &Evidence) -> Blame {
    if harm.name.symptom != Symptom::Failing {
        return Blame::Unclear;
    }

    let mut old = Share::default();
    let mut new = Share::default();
    for source in [Source::Callers, Source::Servers] {
        let windows = evidence.windows(source);
        let meanwhile = windows.partition_point(|window| window.began + WINDOW > harm.began);
        for (age, window) in windows.iter().enumerate() {
            if age < meanwhile {
                new.add(failures(&window.new));
            }
            // At 100 %, the last calls of the old version are earlier ones.
            if age < meanwhile || old.all < USUAL_CALLS {
                old.add(failures(&window.old));
            }
        }
    }

    let is_new_spared = new.rate() <= old.rate() / 4.0 && evidence.step.percent < 100;
    if new.excess(old) >= harm.excess() / 2.0 {
        Blame::New
    } else if old.excess(new) >= harm.excess() / 2.0 && is_new_spared {
        Blame::Old
    } else {
        Blame::Unclear
    }
}

/// Whether the new version itself takes longer on a route during a harm, by enough to explain it.
/// The comparison of the versions then decides, because only it knows of warm-ups, and of mended and
/// changed routes. It cannot see a harm that has slowed the old version too.
pub(super) fn is_new_slower(harm: &Harm, plan: &ReleasePlan, evidence: &Evidence) -> bool {
    let mut routes = BTreeMap::<&str, [Histogram; 2]>::new();
    for window in evidence.all_windows() {
        // At 100 %, the old version has only earlier calls.
        let is_meanwhile = window.began + WINDOW > harm.began;
        let old = (is_meanwhile || evidence.step.percent == 100).then_some(&window.old);
        let new = is_meanwhile.then_some(&window.new);
        for (version, side) in [old, new].into_iter().enumerate() {
            for (route, times) in side.iter().flat_map(|side| &side.routes) {
                routes.entry(route).or_default()[version].add(times);
            }
        }
    }

    routes.values().any(|times| {
        let [old_ms, new_ms] = times
            .each_ref()
            .map(|it| it.typical_ms().unwrap_or_default());
        let factor = f64::max(2.0, harm.slowdown / plan.max_slowdown);
        new_ms > (old_ms + BOUND_MS / 2.0).max(factor * old_ms)
    })
}

fn failures(side: &Side) -> Share {
    let rows = side.bad.iter().filter(|row| !row.is_doubtful);
    Share {
        bad: rows.map(|row| row.calls).sum(),
        all: side.calls.all,
    }
}
