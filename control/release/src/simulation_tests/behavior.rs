//! How a new version, or the world around it, behaves.

pub(super) const INSTANCES: usize = 4;
/// The routes with their shares of the calls.
pub(super) const ROUTES: [(&str, f64); 4] =
    [(RARE, 0.01), (MINOR, 0.1), (MAJOR, 0.39), ("GET /", 0.5)];
const RARE: &str = "GET /export";
const MINOR: &str = "GET /search";
pub(super) const MAJOR: &str = "GET /cart";

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Behavior {
    Equal,
    /// It fails this share of its calls.
    Fails(f64),
    Slower(f64),
    /// Each instance ends with this code after 25 s, and is back after 5 s.
    Exits(i32),
    /// It answers all calls to a route with this status.
    Responds(&'static str, u16),
    /// It never answers the calls to a route.
    Hangs(&'static str),
    /// It fails 30 % of its calls while it gets more than 80 % of the load.
    Overloads,
    BreaksCaller,
    OwnCallsFail,
    /// From its first call on, a route fails at both versions.
    BreaksData,
    /// It takes 0.3 s for a route that the old version answers at once, with this status.
    Mends(u16),
    /// A route has another name, and each visitor asks for that of its version.
    RenamesAsset,
    /// It answers a route with 404, and the release says so.
    RemovesRoute,
    /// A miss takes ten times as long, and each instance caches 200 keys.
    ColdCache,
    /// Its dependency fails this share of the calls for these seconds, and so do both versions. The
    /// other calls take five times as long.
    DependencyFails(f64, u64),
}

pub(super) const BAD: [(&str, Behavior); 13] = [
    ("fails 5 %", Behavior::Fails(0.05)),
    ("fails 20 %", Behavior::Fails(0.2)),
    ("fails 100 %", Behavior::Fails(1.0)),
    ("3 times slower", Behavior::Slower(3.0)),
    ("30 times slower", Behavior::Slower(30.0)),
    ("crashes every 30 s", Behavior::Exits(2)),
    ("404 on a route with 10 %", Behavior::Responds(MINOR, 404)),
    ("500 on a route with 1 %", Behavior::Responds(RARE, 500)),
    ("hangs on a route with 10 %", Behavior::Hangs(MINOR)),
    ("fails 30 % at full load", Behavior::Overloads),
    ("breaks its caller", Behavior::BreaksCaller),
    ("its own calls fail", Behavior::OwnCallsFail),
    ("its data breaks a route of both", Behavior::BreaksData),
];

pub(super) const GOOD: [(&str, Behavior); 11] = [
    ("equal", Behavior::Equal),
    ("cold cache", Behavior::ColdCache),
    ("mends a route, in 0.3 s", Behavior::Mends(500)),
    ("adds a route, in 0.3 s", Behavior::Mends(404)),
    ("renames an asset", Behavior::RenamesAsset),
    ("moves a page", Behavior::Responds(MAJOR, 301)),
    ("removes a route, with the flag", Behavior::RemovesRoute),
    ("is restarted every 30 s", Behavior::Exits(0)),
    (
        "a dependency fails for 15 s",
        Behavior::DependencyFails(1.0, 15),
    ),
    (
        "a dependency fails for 1 min",
        Behavior::DependencyFails(1.0, 60),
    ),
    (
        "a dependency fails 30 % for 3 min",
        Behavior::DependencyFails(0.3, 180),
    ),
];

/// One version in one period.
#[derive(Clone, Copy)]
pub(super) struct Version {
    pub(super) behavior: Behavior,
    pub(super) is_new: bool,
    /// The new version's share of all calls, and the calls that it has served before.
    pub(super) load: f64,
    pub(super) served: f64,
    /// The share of the calls that the dependency fails.
    pub(super) outage: f64,
}

impl Version {
    pub(super) fn name_of(self, route: &str) -> &str {
        let is_renamed = self.is_new && self.behavior == Behavior::RenamesAsset && route == MAJOR;
        if is_renamed { "GET /cart-b2.js" } else { route }
    }

    /// The share of the calls to a route that it answers differently, and the status, if any.
    pub(super) fn difference_on(self, route: &str) -> (f64, Option<u16>) {
        match self.behavior {
            Behavior::BreaksData if self.served > 0.0 && route == MINOR => (1.0, Some(500)),
            Behavior::Mends(status) if !self.is_new && route == MAJOR => (1.0, Some(status)),
            _ if !self.is_new => (0.0, None),
            Behavior::Fails(share) => (share, Some(500)),
            Behavior::Responds(changed, status) if changed == route => (1.0, Some(status)),
            Behavior::RemovesRoute if route == MAJOR => (1.0, Some(404)),
            Behavior::Hangs(changed) if changed == route => (1.0, None),
            Behavior::Overloads if self.load > 0.8 => (0.3, Some(500)),
            _ => (0.0, None),
        }
    }

    /// The share of its calls that a balancer holds against it.
    pub(super) fn loss(self) -> f64 {
        if self.behavior == Behavior::RemovesRoute {
            return 0.0;
        }
        let losses = ROUTES.map(|(route, share)| match self.difference_on(route) {
            (_, None | Some(301)) => 0.0,
            (part, Some(_)) => share * part,
        });
        losses.iter().sum()
    }

    pub(super) fn typical_ms(self, route: &str) -> f64 {
        let factor = match self.behavior {
            _ if self.outage > 0.0 => 5.0,
            _ if !self.is_new => 1.0,
            Behavior::Slower(factor) => factor,
            Behavior::Mends(_) if route == MAJOR => 15.0,
            Behavior::ColdCache => {
                let misses = (-self.served / INSTANCES as f64 / 200.0).exp();
                10_f64.powf(misses)
            }
            _ => 1.0,
        };
        20.0 * factor
    }
}
