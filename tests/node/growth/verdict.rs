//! Judges how costs grow.

use std::time::Duration;

/// How many times as much as its input and output a cost may grow. Larger tables are deeper, and
/// miss the processor's caches more often.
const FACTOR_MAX: f64 = 2.0;

/// The cost of one case at one size.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cost {
    pub(super) cpu: Duration,
    /// The size of the input and the output together.
    pub(super) bytes: usize,
}

/// The name and the cost of each case, in their order.
pub(super) type Costs = Vec<(String, Cost)>;

/// The lowest cost of each case in several runs. A node's own tasks only add to a cost.
pub(super) fn lowest_of(runs: usize, mut run: impl FnMut() -> Costs) -> Costs {
    let mut lowest = run();
    for _ in 1..runs {
        for ((_, known), (_, cost)) in lowest.iter_mut().zip(run()) {
            known.cpu = known.cpu.min(cost.cpu);
        }
    }
    lowest
}

/// Prints the costs, and fails for those that grow too fast by more than `noise`. A case that begins
/// with a name in `whole` reads a whole table for a short result, and may grow tenfold.
pub(super) fn judge([usual, large]: [Costs; 2], whole: &[(&str, &str)], noise: Duration) {
    println!("| Case | Usual size, ms | Ten times that, ms | Growth of input and output |");
    println!("| --- | --- | --- | --- |");

    let mut too_fast = Vec::new();
    for ((name, usual), (_, large)) in usual.iter().zip(&large) {
        let of_bytes = (large.bytes as f64 / usual.bytes as f64).max(1.0);
        let [usual_ms, large_ms] = [usual, large].map(|cost| cost.cpu.as_secs_f64() * 1e3);
        let line = format!("| {name} | {usual_ms:.1} | {large_ms:.1} | {of_bytes:.1} |");
        println!("{line}");

        let is_whole = whole.iter().any(|(start, _why)| name.starts_with(start));
        let growth = if is_whole { 10.0 } else { of_bytes };
        if large.cpu > usual.cpu.mul_f64(growth * FACTOR_MAX) + noise {
            too_fast.push(line);
        }
    }

    assert!(
        too_fast.is_empty(),
        "these grow faster than their input and output. Mend them, or add those that must read a \
         whole table to WHOLE, with the reason:\n{}",
        too_fast.join("\n")
    );
}
