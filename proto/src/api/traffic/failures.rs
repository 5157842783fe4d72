//! Failed calls by cause and route, in a bounded number of rows.

use serde::{Deserialize, Serialize};

/// The maximum number of rows for one service.
pub const FAILURES_MAX: usize = 12;
/// The number of rows that may have a route. The others are left for further causes.
const ROWS_WITH_ROUTE: usize = 8;

/// The calls that failed for one cause on one route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct FailureCount {
    /// A few words, such as `status 503` or `timeout`.
    pub cause: String,
    /// The method and the path without its values, such as `GET /users/*`. Empty for
    /// connections, and for the routes that found no row.
    pub route: String,
    /// The number of calls.
    pub calls: u64,
}

impl FailureCount {
    /// The cause of a call that an intention denied.
    pub const DENIED: &str = "denied by intentions";
    /// The cause of a call that a rate limit refused.
    pub const RATE_LIMITED: &str = "rate limit";
    /// The cause of a call without a certificate to a service that demands one.
    pub const PLAINTEXT: &str = "plaintext at a strict service";
    /// The cause of a call that an inbound port could not pass to its application.
    pub const UNREACHABLE: &str = "application not reachable";
    /// The cause of a call that found no instance.
    pub const NO_INSTANCE: &str = "no instance";
    /// The cause of a call that found no instance because access control hides them begins like
    /// this. The permission follows.
    pub const TOKEN_LACKS: &str = "the caller's token lacks ";
    /// The cause of an attempt whose connection could not be opened.
    pub const NO_CONNECTION: &str = "no connection";
    /// The cause of a call whose TLS handshake failed for the validity period of a certificate.
    pub const CERTIFICATE_TIME: &str = "certificate expired or clock wrong";
    /// The cause of a call whose TLS handshake failed for another fault of the server's certificate.
    pub const CERTIFICATE_UNTRUSTED: &str = "certificate not trusted";
    /// Stands for an unknown cause, and for the causes that found no row.
    pub const OTHER: &str = "other cause";

    /// Builds a row.
    #[must_use]
    pub fn new(cause: String, route: String, calls: u64) -> Self {
        Self {
            cause,
            route,
            calls,
        }
    }

    /// Adds these calls to a table. If the table is full, they lose their route, and then their
    /// cause.
    pub fn add_to(mut self, rows: &mut Vec<Self>) {
        if rows.len() >= ROWS_WITH_ROUTE && self.position_in(rows).is_none() {
            self.route.clear();
        }
        // The last row is left for `OTHER`.
        if rows.len() >= FAILURES_MAX - 1 && self.position_in(rows).is_none() {
            Self::OTHER.clone_into(&mut self.cause);
        }

        match self.position_in(rows) {
            Some(index) => rows[index].calls = rows[index].calls.saturating_add(self.calls),
            None => rows.push(self),
        }
    }

    /// Finds the row with the same cause and route.
    fn position_in(&self, rows: &[Self]) -> Option<usize> {
        rows.iter()
            .position(|row| row.cause == self.cause && row.route == self.route)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_loses_no_call() {
        let mut rows = Vec::new();
        for n in 0..500 {
            FailureCount::new(format!("status {}", n / 20), format!("GET /r{n}"), 1)
                .add_to(&mut rows);
        }
        assert_eq!(
            (rows.len(), rows.iter().map(|row| row.calls).sum::<u64>()),
            (FAILURES_MAX, 500)
        );
        assert_eq!(
            rows[ROWS_WITH_ROUTE + 1],
            FailureCount::new("status 1".into(), String::new(), 20)
        );
    }
}
