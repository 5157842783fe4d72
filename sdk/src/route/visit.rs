//! Keeps a visitor of an edge with one version during a release, because a page needs the assets of
//! its own version.
//!
//! A cookie has a random number, which is the visitor's place in the split, and the version of the
//! last page. So the number decides at each page, and all other requests follow that page. As the
//! share grows, a visitor changes once, from the old version to the new one.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use callboard_proto::config_entry::RELEASE_SUBSETS;
use http::header::{ACCEPT, REFERER};

use super::branch::Branch;
use super::call_view::CallView;
use super::hash::{NewCookie, cookie_value};
use super::subset::Subset;
use crate::balance::hash::xx64;

const COOKIE_TTL: Duration = Duration::from_secs(24 * 3600);
/// The endings of the files whose names a build may change.
const ASSETS: [&str; 16] = [
    "avif", "css", "gif", "ico", "jpeg", "jpg", "js", "map", "mjs", "png", "svg", "ttf", "wasm",
    "webp", "woff", "woff2",
];
/// In place of the version of a page.
const NO_PAGE: u32 = 0;

/// Marks a request as that of a visitor of an edge, in its extensions.
#[derive(Debug, Clone, Copy)]
pub struct Visitor;

/// The versions among the targets of a service that is being released.
#[derive(Debug)]
pub(crate) struct Versions {
    cookie_name: String,
    /// By target; none for one that is no version.
    of_targets: Vec<Option<Version>>,
    /// A service without pages has the assets of another one, whose version does not matter.
    has_pages: AtomicBool,
}

#[derive(Debug, Clone, Copy)]
struct Version {
    is_new: bool,
    /// Stands for it in a cookie, and differs from those of other releases.
    tag: u32,
}

/// One request of a visitor.
pub(super) struct Visit<'a> {
    versions: &'a Versions,
    kind: Kind,
    cookie: Option<u64>,
    /// The visitor's place in the split.
    pub(super) number: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Page,
    /// A file that a page of this service loads.
    Asset,
    Other,
}

impl Versions {
    /// Takes the subset of each target. Returns none unless a release is in effect.
    pub(super) fn of<'a>(
        service: &str,
        subsets: impl Iterator<Item = Option<&'a Subset>>,
    ) -> Option<Self> {
        let of_targets: Vec<_> = subsets.map(|subset| Version::of(subset?)).collect();
        of_targets.iter().any(Option::is_some).then(|| Self {
            // Several services of a site may be released at once, and their names stay inside.
            cookie_name: format!("callboard-release-{:08x}", xx64(service.as_bytes()) as u32),
            of_targets,
            has_pages: AtomicBool::new(false),
        })
    }

    /// Takes over what was learned at the last step.
    pub(crate) fn resume(&self, earlier: &Self) {
        self.has_pages
            .fetch_or(earlier.has_pages.load(Relaxed), Relaxed);
    }

    /// Reads a request. A new visitor gets a number from `random`.
    pub(super) fn visit(&self, call: &CallView<'_>, random: u64) -> Visit<'_> {
        let cookie = cookie_value(call.headers, &self.cookie_name);
        let cookie = cookie.and_then(|text| u64::from_str_radix(text, 16).ok());
        Visit {
            versions: self,
            kind: self.kind_of(call),
            cookie,
            number: (cookie.unwrap_or(random) >> 32) as u32,
        }
    }

    /// `Sec-Fetch-Dest` would tell, but browsers send it only over HTTPS.
    fn kind_of(&self, call: &CallView<'_>) -> Kind {
        let ending = call.uri.path().rsplit_once('.');
        if ending.is_some_and(|(_, ending)| ASSETS.contains(&ending)) {
            let is_of_page = call.headers.contains_key(REFERER) && self.has_pages.load(Relaxed);
            return if is_of_page { Kind::Asset } else { Kind::Other };
        }

        let accepted = call.headers.get(ACCEPT);
        if !accepted.is_some_and(|types| types.as_bytes().starts_with(b"text/html")) {
            return Kind::Other;
        }
        self.has_pages.store(true, Relaxed);
        Kind::Page
    }
}

impl Version {
    fn of(subset: &Subset) -> Option<Self> {
        // Within a subset of the user, the name is that subset's, a hyphen, and one of these.
        let [is_old, is_new] = RELEASE_SUBSETS.map(|name| {
            let prefix = subset.name().strip_suffix(name);
            prefix.is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('-'))
        });
        (is_old || is_new).then(|| Self {
            is_new,
            tag: (xx64(subset.definition().as_bytes()) as u32).max(NO_PAGE + 1),
        })
    }
}

impl Visit<'_> {
    /// Returns whether a split divides calls between the versions.
    pub(super) fn is_split(&self, branches: &[Branch]) -> bool {
        branches.len() > 1 && self.find(branches, |version| version.is_new).is_some()
    }

    /// Returns the position of the branch that has served the page of this request, if it has one.
    pub(super) fn branch_of_page(&self, branches: &[Branch]) -> Option<usize> {
        let known = self.find(branches, |version| version.tag == self.page_tag());
        match self.kind {
            Kind::Page => None,
            // A page that has left no cookie was loaded before the split.
            Kind::Asset => known.or_else(|| self.find(branches, |version| !version.is_new)),
            Kind::Other => known,
        }
    }

    /// Returns the cookie for the response of a target, unless the visitor has it already.
    pub(super) fn cookie(&self, target: usize) -> Option<NewCookie> {
        let tag = match self.kind {
            Kind::Page => self.versions.of_targets[target].map_or(NO_PAGE, |version| version.tag),
            // A cookie would keep it out of shared caches.
            Kind::Asset => return None,
            Kind::Other => self.page_tag(),
        };
        let value = u64::from(self.number) << 32 | u64::from(tag);
        (self.cookie != Some(value))
            .then(|| NewCookie::for_site(&self.versions.cookie_name, value, COOKIE_TTL))
    }

    /// Returns whether the target is the new version, and the page of this asset may be older.
    pub(super) fn is_old_asset_at(&self, target: usize) -> bool {
        let version = self.versions.of_targets[target];
        self.kind == Kind::Asset && version.is_some_and(|it| it.is_new && it.tag != self.page_tag())
    }

    fn page_tag(&self) -> u32 {
        self.cookie.map_or(NO_PAGE, |value| value as u32)
    }

    fn find(&self, branches: &[Branch], is_wanted: impl Fn(Version) -> bool) -> Option<usize> {
        branches.iter().position(|branch| {
            branch.weight > 0 && self.versions.of_targets[branch.target].is_some_and(&is_wanted)
        })
    }
}
