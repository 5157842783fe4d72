//! Finds the name that a misspelt one was meant to be, for a hint such as "did you mean web?".

/// Returns the one of `names` of which `unknown` may be a misspelling. Of several that are equally
/// near, it is the first in the alphabet.
pub fn nearest<N: AsRef<str> + Ord>(
    names: impl IntoIterator<Item = N>,
    unknown: &str,
) -> Option<N> {
    let (edits, name) = names
        .into_iter()
        .map(|name| (distance(name.as_ref(), unknown), name))
        .min()?;

    // A third of the letters may be wrong, and two even in a short name.
    let edits_max = unknown.len().div_ceil(3).max(2);
    (edits <= edits_max).then_some(name)
}

/// Counts the characters that must be added, removed or replaced to turn one name into the other.
/// Swapping two neighbours counts once, and the case of a letter does not count.
#[must_use]
pub fn distance(one: &str, other: &str) -> usize {
    strsim::osa_distance(&one.to_ascii_lowercase(), &other.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_similar_name_is_suggested() {
        let names = ["web-2", "web-1", "orders", "notifications"];
        for (unknown, expected) in [
            ("odrers", Some("orders")),
            ("ORDERS", Some("orders")),
            ("web-9", Some("web-1")),
            ("notifcaton", Some("notifications")),
            ("payments", None),
            ("", None),
        ] {
            assert_eq!(nearest(names, unknown), expected, "{unknown}");
        }
    }
}
