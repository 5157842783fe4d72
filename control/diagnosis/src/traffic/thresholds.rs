//! What counts as worse than usual, for the diagnosis of calls and for releases alike.

/// Calls that usually take longer may be long polls, whose time says nothing.
pub const QUICK_MS: f32 = 1000.0;
/// The factor from which calls count as slower than usual.
pub const SLOWER: f32 = 5.0;
/// They must also take this much longer.
pub const SLOWER_MS: f32 = 100.0;

/// Whether a route has a segment other than `*`. Scanners and rare paths end up in the others.
#[must_use]
pub fn is_named_route(route: &str) -> bool {
    route.split('/').skip(1).any(|segment| segment != "*")
}
