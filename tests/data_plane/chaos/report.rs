//! The table with one row per fault, and whether all requirements were met.

use std::time::Duration;

use crate::chaos::faults::Row;
use crate::chaos::load::Kind;

/// How long registering again may take beyond a heartbeat interval, for a busy machine and for
/// polling.
const BACK_SLACK: Duration = Duration::from_secs(10);

/// Prints that a fault has ended.
pub(crate) fn progress(row: Option<&Row>) {
    if let Some(row) = row {
        println!(
            "   {}: finished after {:.1} s",
            row.fault.name(),
            row.lasted.as_secs_f64()
        );
    }
}

/// Prints the rows and returns whether all requirements were met. `beat` is the longest time
/// between two heartbeats.
pub(crate) fn table(rows: &[Row], beat: Duration) -> bool {
    println!(
        "\n{:<28} {:>6} {:>14} {:>14} {:>14} {:>8} {:>8} {:>8} {:>9}",
        "fault",
        "s",
        "reads/failed",
        "writes/failed",
        "sidecar/failed",
        "p50 ms",
        "p99 ms",
        "max ms",
        "registered s"
    );
    let mut held = true;
    for row in rows {
        let pair = |kind: Kind| {
            format!(
                "{}/{}",
                row.tally.calls[kind as usize], row.tally.failed[kind as usize]
            )
        };
        let mut micros = row.tally.micros.clone();
        micros.sort_unstable();
        let at = |share: f64| {
            let rank = (micros.len() as f64 * share) as usize;
            micros
                .get(rank.min(micros.len().saturating_sub(1)))
                .map_or(0.0, |micros| f64::from(*micros) / 1000.0)
        };
        println!(
            "{:<28} {:>6.1} {:>14} {:>14} {:>14} {:>8.1} {:>8.1} {:>8.1} {:>9.2}",
            row.fault.name(),
            row.lasted.as_secs_f64(),
            pair(Kind::Read),
            pair(Kind::Write),
            pair(Kind::Sidecar),
            at(0.50),
            at(0.99),
            at(1.0),
            row.registered_after.as_secs_f64(),
        );
        for text in &row.tally.texts {
            println!("    {text}");
        }
        let failed = |kind: Kind| row.tally.failed[kind as usize] > 0;
        if failed(Kind::Read)
            || failed(Kind::Sidecar)
            || (row.fault.requires_all_writes() && failed(Kind::Write))
        {
            println!("    FAILED: calls failed that must succeed");
            held = false;
        }
        if row.registered_after > beat + BACK_SLACK {
            println!(
                "    FAILED: instances were registered again only after {:.1?}; heartbeats have \
                 an interval of {beat:?}",
                row.registered_after
            );
            held = false;
        }
    }
    held
}
