//! Whether the calls of one version explain a harm.

use std::collections::BTreeMap;

use super::harm::{Harm, Symptom};
use crate::evidence::{BASELINE_CALLS, Evidence, Side, Source, Times, WINDOW};
use crate::share::Share;

/// A route that is this much slower at the new version can make its callers slow.
const SLOWER_MS: f64 = 50.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Blame {
    /// The new version fails these calls itself, so the comparison of the versions will decide.
    New,
    /// The old version fails them, and the new one does not.
    Old,
    Unclear,
}

pub(super) fn blame(harm: &Harm, evidence: &Evidence) -> Blame {
    if harm.gauge.symptom != Symptom::Failing {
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
            if age < meanwhile || old.all < BASELINE_CALLS {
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

/// Whether the new version itself takes longer on a route during a harm. The comparison of the
/// versions then decides, because only it knows of warm-ups, and of mended and changed routes.
pub(super) fn is_new_slower(harm: &Harm, evidence: &Evidence) -> bool {
    let mut routes = BTreeMap::<Option<&str>, [Times; 2]>::new();
    for window in evidence.all_windows() {
        // At 100 %, the old version has only earlier calls.
        let is_meanwhile = window.began + WINDOW > harm.began;
        let sides = [
            (&window.old, is_meanwhile || evidence.step.percent == 100),
            (&window.new, is_meanwhile),
        ];
        for (version, (side, _)) in sides
            .into_iter()
            .enumerate()
            .filter(|(_, (_, counts))| *counts)
        {
            routes.entry(None).or_default()[version].add(side.calls.times);
            for (route, times) in &side.routes {
                routes.entry(Some(route)).or_default()[version].add(*times);
            }
        }
    }

    routes.values().any(|times| {
        let [old_ms, new_ms] = times.map(|it| it.typical_ms().unwrap_or_default());
        new_ms > (old_ms + SLOWER_MS).max(2.0 * old_ms)
    })
}

fn failures(side: &Side) -> Share {
    let rows = side.bad.iter().filter(|row| !row.is_doubtful);
    Share {
        bad: rows.map(|row| row.calls).sum(),
        all: side.calls.all,
    }
}
