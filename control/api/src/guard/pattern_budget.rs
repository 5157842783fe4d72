//! Bounds the work of compiling the regular expressions of one write.

use callboard_proto::config_entry::{ConfigEntry, SourceIntention};
use regex::RegexBuilder;

/// The compiled size of all regular expressions in one write, in bytes.
const COMPILED_BYTES_MAX: usize = 64 << 20;
/// An expression counts as the first of these sizes in which it compiles, and as [`LARGE`]
/// otherwise.
const SIZES: [usize; 2] = [8 << 10, 64 << 10];
const LARGE: usize = 512 << 10;

/// Refuses a config entry whose regular expressions are too large together.
pub(crate) fn check_entry(entry: &ConfigEntry) -> Result<(), String> {
    match entry {
        ConfigEntry::Router(router) => {
            let conditions = router
                .routes
                .iter()
                .filter_map(|route| route.matches.as_ref()?.http.as_ref());

            check(conditions.flat_map(|http| {
                let parameters = http.query_param.iter().map(|parameter| &parameter.regex);
                http.header
                    .iter()
                    .map(|header| &header.regex)
                    .chain(parameters)
                    .chain([&http.path_regex])
            }))
        }
        ConfigEntry::Intentions(intentions) => check_sources(intentions.sources.iter()),
        ConfigEntry::Defaults(_)
        | ConfigEntry::Resolver(_)
        | ConfigEntry::Splitter(_)
        | ConfigEntry::Opaque(_) => Ok(()),
    }
}

pub(crate) fn check_sources<'a>(
    sources: impl Iterator<Item = &'a SourceIntention>,
) -> Result<(), String> {
    let conditions = sources
        .flat_map(|source| &source.permissions)
        .filter_map(|permission| permission.http.as_ref());
    check(conditions.flat_map(|http| {
        http.header
            .iter()
            .map(|header| &header.regex)
            .chain([&http.path_regex])
    }))
}

fn check<'a>(patterns: impl Iterator<Item = &'a String>) -> Result<(), String> {
    let mut total = 0;
    for (count, pattern) in patterns.filter(|pattern| !pattern.is_empty()).enumerate() {
        let fits = |size: &usize| RegexBuilder::new(pattern).size_limit(*size).build().is_ok();
        total += SIZES.into_iter().find(fits).unwrap_or(LARGE);
        if total > COMPILED_BYTES_MAX {
            return Err(format!(
                "the regular expressions are too large together: only the first {count} fit; a \
                 class such as [a-z0-9_] is much smaller than \\w"
            ));
        }
    }
    Ok(())
}
