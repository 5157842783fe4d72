//! Failed calls by cause and route, in a bounded number of rows.

use std::fmt;
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Serialize};

/// The maximum number of rows for one service.
pub const FAILURES_MAX: usize = 12;
/// The maximum length of a cause or a route, in bytes.
pub const FAILURE_TEXT_MAX: usize = 80;
/// The number of rows that may have a route. The others are left for further causes.
const ROWS_WITH_ROUTE: usize = 8;
/// The number of bytes of method and path that are kept.
const ROUTE_BYTES: usize = 63;

/// The calls that failed for one cause on one route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct FailureCount {
    /// A few words, such as `status 503` or `timeout`.
    pub cause: String,
    /// The method and the first segments of the path, such as `GET /users/*`. Empty for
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
    /// The cause of a call that found no instance.
    pub const NO_INSTANCE: &str = "no instance";
    /// Stands for an unknown cause, and for the causes that found no row.
    pub const OTHER: &str = "other cause";

    fn new(cause: String, route: String, calls: u64) -> Self {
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

/// The failures of a service since the last summary. Counting a call does not allocate while there
/// are few causes.
#[derive(Debug)]
pub struct FailureLog<C>(Mutex<Vec<LogRow<C>>>);

/// A [`FailureCount`] whose texts have not been formatted yet.
#[derive(Debug)]
struct LogRow<C> {
    cause: C,
    route: CallRoute,
    calls: u64,
}

impl<C: PartialEq> LogRow<C> {
    #[inline]
    fn is_for(&self, cause: &C, route: &CallRoute) -> bool {
        self.cause == *cause && self.route == *route
    }
}

impl<C> Default for FailureLog<C> {
    fn default() -> Self {
        Self(Mutex::new(Vec::with_capacity(FAILURES_MAX)))
    }
}

impl<C: PartialEq + fmt::Display> FailureLog<C> {
    /// Counts a call.
    pub fn add(&self, cause: C, route: &CallRoute) {
        let mut route = route.shortened();
        let mut rows = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if rows.len() >= ROWS_WITH_ROUTE && !rows.iter().any(|row| row.is_for(&cause, &route)) {
            route = CallRoute::default();
        }

        match rows.iter_mut().find(|row| row.is_for(&cause, &route)) {
            Some(row) => row.calls += 1,
            None => rows.push(LogRow {
                cause,
                route,
                calls: 1,
            }),
        }
    }

    /// Moves the counted calls into the table of a summary.
    pub fn drain_into(&self, table: &mut Vec<FailureCount>) {
        let mut rows = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for row in rows.drain(..) {
            FailureCount::new(row.cause.to_string(), row.route.to_string(), row.calls)
                .add_to(table);
        }
    }
}

/// The beginning of a request's method and path. Every call makes one, so it does not allocate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallRoute {
    bytes: [u8; ROUTE_BYTES],
    len: u8,
}

impl CallRoute {
    /// Keeps the beginning of a method and a path.
    #[inline]
    #[must_use]
    pub fn new(method: &str, path: &str) -> Self {
        let mut route = Self::default();
        for part in [method, " ", path] {
            route.push(part.as_bytes());
        }
        route
    }

    /// Keeps two segments of the path. `*` replaces a segment that looks like a value and not like
    /// a name.
    #[must_use]
    pub fn shortened(&self) -> Self {
        let mut route = Self::default();
        let mut parts = self.bytes[..self.len.into()].split(|byte| *byte == b'/');
        route.push(parts.next().unwrap_or_default());
        for segment in parts.take(2) {
            route.push(b"/");
            route.push(if is_name(segment) { segment } else { b"*" });
        }
        route
    }

    #[inline]
    fn push(&mut self, part: &[u8]) {
        let free = &mut self.bytes[self.len.into()..];
        let len = part.len().min(free.len());
        free[..len].copy_from_slice(&part[..len]);
        self.len += len as u8;
    }
}

impl Default for CallRoute {
    fn default() -> Self {
        Self {
            bytes: [0; ROUTE_BYTES],
            len: 0,
        }
    }
}

impl fmt::Display for CallRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.bytes[..self.len.into()]))
    }
}

/// Returns whether a segment looks like a name, not like a value such as an id. Two digits are
/// allowed for versions, as in `shop.v1beta1.Cart`.
fn is_name(segment: &[u8]) -> bool {
    segment
        .iter()
        .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(byte))
        && segment.iter().filter(|byte| byte.is_ascii_digit()).count() <= 2
        && !segment.first().is_some_and(u8::is_ascii_digit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_has_two_segments_and_no_values() {
        for (path, shown) in [
            ("/", "GET /"),
            ("/v1/users/7/orders", "GET /v1/users"),
            ("/users/7", "GET /users/*"),
            ("/users/ada@example.com", "GET /users/*"),
            ("/f81d4fae-7dec-11d0/x", "GET /*/x"),
            ("/shop.v1beta1.Cart/Add", "GET /shop.v1beta1.Cart/Add"),
            (&format!("/a{}", "é".repeat(90)), "GET /*"),
        ] {
            assert_eq!(CallRoute::new("GET", path).shortened().to_string(), shown);
        }
        assert_eq!(CallRoute::default().to_string(), "");
    }

    #[test]
    fn a_full_table_loses_no_call() {
        let log = FailureLog::default();
        let mut rows = Vec::new();
        for n in 0..500 {
            log.add(
                format!("status {}", n / 20),
                &CallRoute::new("GET", &format!("/r{n}")),
            );
        }
        log.drain_into(&mut rows);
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
