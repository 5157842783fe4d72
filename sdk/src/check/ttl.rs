//! The output of a TTL check without a heartbeat. The control node and the sidecar keep the
//! deadlines.

use callboard_proto::check::TTL_EXPIRED;

/// Returns the output of an expired check; `last` is its previous output.
#[must_use]
pub fn expired(last: &str) -> String {
    if last.is_empty() {
        TTL_EXPIRED.into()
    } else {
        format!("{TTL_EXPIRED} (last output before timeout follows): {last}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_keeps_the_last_output() {
        assert_eq!(expired(""), "TTL expired");
        assert_eq!(
            expired("disk 91%"),
            "TTL expired (last output before timeout follows): disk 91%"
        );
    }
}
