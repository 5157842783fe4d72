//! Finds what a misspelt name in the settings was meant to be.

/// Returns the one of `names` of which `unknown` may be a misspelling.
pub(crate) fn nearest<'a>(names: impl Iterator<Item = &'a str>, unknown: &str) -> Option<&'a str> {
    let (distance, name) = names
        .map(|name| (strsim::osa_distance(unknown, name), name))
        .min_by_key(|(distance, _)| *distance)?;

    let is_typo = distance <= 1 + unknown.len() / 3;
    is_typo.then_some(name)
}
