//! The success rate of calls as text, for `top`, `status` and `doctor`.

/// Formats the share of calls that succeeded; none without calls. It is rounded down, so that
/// `100%` means all.
pub fn success_rate(rate: f64, error_share: f64) -> Option<String> {
    match error_share {
        ..=0.0 => (rate > 0.0).then(|| "100%".to_owned()),
        1.0.. => Some("0%".to_owned()),
        // The epsilon compensates for floating-point error: 1 - 0.07 is below 0.93.
        _ => Some(format!(
            "{:.1}%",
            ((1.0 - error_share) * 1000.0 + 1e-6).floor().min(999.0) / 10.0
        )),
    }
}

/// Says how many calls get a status of 4xx, which counts as a success; none if hardly any do.
pub fn rejections(share: f64) -> Option<String> {
    (share >= 0.01).then(|| format!("{:.0}% with status 4xx", (100.0 * share + 1e-6).floor()))
}

/// Says how calls end, such as `99.5% success`; none without calls.
pub fn outcome(rate: f64, error_share: f64, is_waiting: bool) -> Option<String> {
    if is_waiting {
        return Some("no call has ended".to_owned());
    }
    success_rate(rate, error_share).map(|success| format!("{success} success"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failure_among_many_is_not_rounded_away() {
        for (error_share, text) in [
            (0.0, "100%"),
            (1e-12, "99.9%"),
            (0.07, "93.0%"),
            (0.6, "40.0%"),
            (1.0, "0%"),
        ] {
            assert_eq!(success_rate(5.0, error_share).as_deref(), Some(text));
        }
        assert_eq!(success_rate(0.0, 0.0), None);
    }
}
