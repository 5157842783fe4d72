//! The words and the cells that `top`, `calls` and `doctor` use for reported calls.

use crate::terminal::{Cell, Tone};

/// How calls come to be reported.
pub(crate) const HOW_TO_REPORT: &str = "SDKs and sidecars report the calls that they make and \
                                        serve, a sidecar the served ones only with an inbound \
                                        port. With access control, their token needs \
                                        service:write on their own service.";
/// The maximum number of services that a sentence names.
const NAMES_MAX: usize = 5;

/// Says that nothing is known about the calls to these services.
pub(crate) fn unreported(services: &[String]) -> String {
    let named = services[..services.len().min(NAMES_MAX)].join(", ");
    match services.len().saturating_sub(NAMES_MAX) {
        0 => format!("calls to {named} are not reported, or there are none"),
        more => format!("calls to {named} and {more} more are not reported, or there are none"),
    }
}

/// Says that a new leader cannot compare yet.
pub(crate) fn young_history(seconds: u64) -> String {
    format!(
        "the leader is new and knows only the last {seconds} s of calls, so a change for the worse may be missed"
    )
}

/// The first row of a table.
pub(crate) fn heading(labels: &[&str]) -> Vec<Cell> {
    labels
        .iter()
        .map(|label| Cell::new(Tone::Strong, *label))
        .collect()
}

/// A figure, aligned right in seven columns.
pub(crate) fn right(tone: Tone, text: &str) -> Cell {
    Cell::new(tone, format!("{text:>7}"))
}

/// A time in milliseconds or seconds.
pub(crate) fn latency(ms: Option<f64>) -> Cell {
    match ms {
        None => right(Tone::Faint, "-"),
        Some(ms @ ..1000.0) => right(Tone::Plain, &format!("{}ms", number(ms))),
        Some(ms) => right(Tone::Plain, &format!("{}s", number(ms / 1000.0))),
    }
}

/// A number of bytes with its unit.
pub(crate) fn bytes(count: f64) -> Cell {
    let text = match count {
        ..1e3 => format!("{count:.0}B"),
        ..1e6 => format!("{}kB", number(count / 1e3)),
        ..1e9 => format!("{}MB", number(count / 1e6)),
        _ => format!("{}GB", number(count / 1e9)),
    };
    right(Tone::Plain, &text)
}

/// A number with about three digits.
pub(crate) fn number(value: f64) -> String {
    match value {
        ..=0.0 => "0".to_owned(),
        ..0.1 => "<0.1".to_owned(),
        ..100.0 => format!("{value:.1}"),
        _ => format!("{value:.0}"),
    }
}
