//! The figures of a report, beside what the callers count themselves.

use super::effect::{Change, Effect, Manner, Outsider, Source};
use super::graph::FRONT;
use super::site::{Needs, Site};
use super::world::name;

/// The rate and the share of failures of the outsiders' calls in the last 30 s that are reported.
fn own_count(site: &Site) -> (f64, f64) {
    let now_s = site.world.second as f64;
    let recent = site.world.outcomes.iter();
    let recent: Vec<_> = recent
        .filter(|(at, _)| (now_s - 32.5..now_s - 2.5).contains(at))
        .collect();
    let failed = recent.iter().filter(|(_, has_failed)| *has_failed).count();
    (
        recent.len() as f64 / 30.0,
        failed as f64 / recent.len() as f64,
    )
}

#[test]
fn the_figures_are_those_of_callers_that_retry_and_come_and_go() {
    for seed in 0..6 {
        let mut site = Site::new(seed, Needs::Nothing, &(20.0..21.0));
        site.world.graph.has_retries = true;
        for route in &mut site.world.graph.routes {
            route.calls.clear();
            route.median_ms = 1.0;
        }
        // The first are lost, and the second only made twice.
        let effects = [(500, 0.004), (503, 0.03)];
        let effects =
            effects.map(|(status, share)| Effect::new(FRONT, Change::Status(status, share)));
        site.world.effects.extend(effects);

        let visitors = site.world.sources.clone();
        for others in [&[Outsider::Job, Outsider::Batch][..], &[Outsider::Job], &[]] {
            let others = others
                .iter()
                .map(|it| Source::new(*it, 0, 30.0, Manner::Ordinary));
            site.world.sources = visitors.iter().copied().chain(others).collect();
            for _ in 0..40 + site.world.random.u64(..5) {
                site.tick();
            }

            let report = site.report();
            let shown = report
                .services
                .iter()
                .find(|it| it.service == name(FRONT))
                .unwrap();
            let (rate, error_share) = own_count(&site);
            // The calls of a process that has not reported yet are missing: up to 5 s of the job.
            assert!(
                (shown.rate / rate - 1.0).abs() < 0.1,
                "seed {seed}: {rate}, {shown:?}"
            );
            assert!(
                (shown.error_share - error_share).abs() < 0.004,
                "seed {seed}: {error_share}, {shown:?}"
            );
        }
    }
}
