//! Learns which segments of paths are values although they look like words, as in `/users/alice`.
//!
//! A prefix of real routes is followed by few names, and a prefix of values by ever new ones. Once
//! a prefix has had too many, only its frequent names stay, such as `/users/me`. They are found
//! with the algorithm of Misra and Gries. The tree keeps hashes and has a bounded size. Pure.
//!
//! Any segment may be a secret until it has *proved* to be a name, by coming again and again.

use callboard_proto::api::traffic::CallRoute;

/// The maximum number of names after one prefix.
const NAMES_MAX: usize = 20;
/// The maximum number of prefixes. The one that was unused longest makes room for another.
const PREFIXES_MAX: usize = 128;
/// Among values, a name needs this many calls...
const FREQUENT_CALLS: u32 = 8;
/// ...and one in this many calls of its prefix.
const FREQUENT_ONE_IN: u32 = 50;
/// The calls that prove a name.
const PROOF_CALLS: u8 = 5;
/// The same below a path with this many other unproved segments, which are probably values.
const CROWDED_PROOF_CALLS: u8 = 20;
const CROWD: usize = 4;
/// After this many calls of a prefix its counts are halved, so that they follow the traffic.
const HALVE_AT_CALLS: u32 = 4096;

/// The prefix whose names are the methods.
const METHODS: u64 = 0;
/// The prefix of all paths: the offset basis of FNV-1a.
const ROOT: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01b3;

/// What the calls of one service have shown about its routes.
#[derive(Debug, Default)]
pub struct RouteTree {
    prefixes: Vec<Prefix>,
    uses: u64,
    /// Whether names have become values since [`Self::take_change`].
    has_changed: bool,
}

#[derive(Debug, Default)]
struct Prefix {
    hash: u64,
    last_use: u64,
    calls: u32,
    variety: Variety,
    names: [Name; NAMES_MAX],
}

/// How many different segments have followed a prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Variety {
    #[default]
    Few,
    /// Too many, but only with those that the server did not find. A scanner must not turn real
    /// routes into values.
    ManyMissing,
    Many,
}

#[derive(Clone, Copy, Debug, Default)]
struct Name {
    /// Zero in an unused slot.
    hash: u32,
    /// The calls that the server found, less one for each name that had no slot.
    calls: u32,
    /// All its calls, as far as a proof needs them.
    seen: u8,
    is_proved: bool,
}

impl RouteTree {
    /// Counts a call, and returns its route as a summary would show it now. `is_found` is false
    /// after status 404.
    pub fn name(&mut self, route: &CallRoute, is_found: bool) -> CallRoute {
        let learned = self.learn(route, is_found);
        self.publish(&learned)
    }

    /// Counts a call, and returns its route without values. `is_found` is false after status 404.
    pub(super) fn learn(&mut self, route: &CallRoute, is_found: bool) -> CallRoute {
        walk(route, |prefix_hash, name| {
            let prefix = self.prefix(prefix_hash);
            let variety_before = prefix.variety;
            prefix.count(name, is_found);
            prefix.add_proof(name);

            let is_name = prefix.is_name(name);
            let has_changed = prefix.variety != variety_before;
            self.has_changed |= has_changed;
            is_name
        })
    }

    /// Returns an earlier result of [`Self::learn`] without the values that were found since.
    pub(super) fn revise(&self, route: &CallRoute) -> CallRoute {
        walk(route, |prefix_hash, name| {
            let mut prefixes = self.prefixes.iter();
            let prefix = prefixes.find(|prefix| prefix.hash == prefix_hash);
            prefix.is_none_or(|prefix| prefix.is_name(name))
        })
    }

    /// Returns an earlier result of [`Self::learn`] as it may leave the host: only with proved names.
    pub(super) fn publish(&self, route: &CallRoute) -> CallRoute {
        let route = self.revise(route);
        if route.is_exact() || route.is_empty() {
            return route;
        }

        let mut prefix_hash = METHODS;
        route.without_values(|part| {
            if prefix_hash == METHODS {
                prefix_hash = ROOT;
                return false;
            }
            let prefix = self.prefixes.iter().find(|it| it.hash == prefix_hash);
            prefix_hash = extend(prefix_hash, part);

            let mut names = prefix.iter().flat_map(|prefix| &prefix.names);
            !names.any(|name| name.is_proved && name.hash == name_hash(prefix_hash))
        })
    }

    /// Returns whether [`Self::revise`] has become worthwhile since the last call.
    pub(super) fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    fn prefix(&mut self, hash: u64) -> &mut Prefix {
        let known = self.prefixes.iter().position(|prefix| prefix.hash == hash);
        let position = known.unwrap_or_else(|| self.add_prefix(hash));

        self.uses += 1;
        let prefix = &mut self.prefixes[position];
        prefix.last_use = self.uses;
        prefix
    }

    /// Returns the position of the new prefix.
    #[cold]
    fn add_prefix(&mut self, hash: u64) -> usize {
        if self.prefixes.len() == PREFIXES_MAX {
            let oldest = (0..PREFIXES_MAX).min_by_key(|at| self.prefixes[*at].last_use);
            self.prefixes.swap_remove(oldest.unwrap_or_default());
        }

        self.prefixes.push(Prefix {
            hash,
            ..Prefix::default()
        });
        self.prefixes.len() - 1
    }
}

impl Prefix {
    /// Counts a call with the name `hash` after this prefix. `is_found` is false after status 404.
    fn count(&mut self, hash: u32, is_found: bool) {
        let calls = u32::from(is_found);
        self.calls += calls;
        // Old calls fade, so that the counts follow the traffic.
        if self.calls == HALVE_AT_CALLS {
            self.calls /= 2;
            for name in &mut self.names {
                name.calls = name.calls.div_ceil(2);
            }
        }

        // Slots are filled in order, so a known name comes before the first unused slot.
        let mut slots = self.names.iter_mut();
        if let Some(slot) = slots.find(|slot| slot.hash == hash || slot.hash == 0) {
            slot.hash = hash;
            slot.calls += calls;
            return;
        }

        // All slots are in use. A name that the server did not find displaces none, or a scanner
        // would turn real routes into values.
        self.variety = self.variety.max(Variety::ManyMissing);
        if !is_found {
            return;
        }
        if let Some(slot) = self.names.iter_mut().find(|slot| slot.calls == 0) {
            *slot = Name {
                hash,
                calls,
                ..Name::default()
            };
            return;
        }

        // The step of Misra and Gries: a name without a slot costs every other name one call, so
        // only frequent ones keep theirs. No count is zero here.
        self.variety = Variety::Many;
        for name in &mut self.names {
            name.calls -= 1;
        }
    }

    fn add_proof(&mut self, hash: u32) {
        let Some(slot) = self
            .names
            .iter()
            .position(|name| name.hash == hash)
            .filter(|slot| !self.names[*slot].is_proved)
        else {
            return;
        };
        let unproved = self.names.iter().filter(|it| it.calls > 0 && !it.is_proved);
        let is_crowded = self.hash != ROOT && unproved.count() > CROWD;

        let name = &mut self.names[slot];
        name.seen += 1;
        name.is_proved = name.seen
            >= if is_crowded {
                CROWDED_PROOF_CALLS
            } else {
                PROOF_CALLS
            };
    }

    /// Returns whether a segment after this prefix is part of the route, and not a value.
    fn is_name(&self, hash: u32) -> bool {
        let calls_min = match self.variety {
            Variety::Few => return true,
            Variety::ManyMissing => 1,
            Variety::Many => FREQUENT_CALLS.max(self.calls / FREQUENT_ONE_IN),
        };
        let mut names = self.names.iter();
        names.any(|name| name.hash == hash && name.calls >= calls_min)
    }
}

/// Replaces each part of a route for which `is_name` is false. It gets the hashes of the part's
/// prefix and of the part.
fn walk(route: &CallRoute, mut is_name: impl FnMut(u64, u32) -> bool) -> CallRoute {
    if route.is_exact() || route.is_empty() {
        return *route;
    }

    let mut prefix = METHODS;
    route.without_values(|part| {
        let with_part = extend(prefix, part);
        let is_value = part == b"*" || !is_name(prefix, name_hash(with_part));

        // All methods share what is known about paths.
        prefix = match prefix {
            METHODS => ROOT,
            _ if is_value => extend(prefix, b"*"),
            _ => with_part,
        };
        is_value
    })
}

/// Shortens the hash of a prefix to that of its last name, which is never zero.
fn name_hash(prefix: u64) -> u32 {
    ((prefix >> 32) as u32 ^ prefix as u32).max(1)
}

/// Returns the hash of a prefix with one more segment.
fn extend(prefix: u64, segment: &[u8]) -> u64 {
    let bytes = segment.iter().chain(b"/");
    bytes.fold(prefix, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(FNV_PRIME)
    })
}
