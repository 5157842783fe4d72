//! Random numbers.

use fastrand::Rng;

/// The number of hits among trials: drawn by the gaps between them, or as a normal number if there
/// are many.
pub(super) fn binomial(random: &mut Rng, trials: f64, chance: f64) -> f64 {
    let mean = trials * chance;
    if chance <= 0.0 || chance >= 1.0 {
        return trials * chance.clamp(0.0, 1.0);
    }
    if mean.min(trials - mean) > 30.0 {
        return (mean + (mean * (1.0 - chance)).sqrt() * normal(random)).round();
    }

    let mut at = 0.0;
    let hits = std::iter::repeat_with(|| {
        at += ((1.0 - random.f64()).ln() / (1.0 - chance).ln()).floor() + 1.0;
        at
    });
    hits.take_while(|at| *at <= trials).count() as f64
}

pub(super) fn normal(random: &mut Rng) -> f64 {
    let radius = (-2.0 * (1.0 - random.f64()).ln()).sqrt();
    radius * (std::f64::consts::TAU * random.f64()).cos()
}
