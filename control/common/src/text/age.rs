//! How long ago something has happened, for reports.

/// Whole seconds, as in `2m5s`.
pub fn age(seconds: f64) -> String {
    callboard_proto::duration::GoDuration((seconds.round() * 1e9) as i64).to_string()
}
