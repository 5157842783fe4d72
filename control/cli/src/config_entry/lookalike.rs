//! Recognizes a config entry in a file whose name `config apply` does not read, such as `db.hlc`.

use callboard_proto::config_entry::EntryKind;

/// Whether a text begins like an entry, and names a kind. It need not be valid, and may be YAML. A
/// README that has an entry as its example begins otherwise.
pub(super) fn looks_like_entry(text: &str) -> bool {
    let is_comment = |line: &str| ["#", "//", "/*", "*"].iter().any(|it| line.starts_with(it));
    let mut lines = text
        .lines()
        .map(|line| line.trim_start_matches([' ', '\t', '{', '[', '-']))
        .filter(|line| !line.is_empty() && !is_comment(line));

    let Some(first) = lines.next() else {
        return false;
    };
    is_assignment(first) && [first].into_iter().chain(lines).any(names_kind)
}

/// `Kind = …`, `"Kind": …` or `Sources {`.
fn is_assignment(line: &str) -> bool {
    let key = line.split_once(['=', ':', '{']).map(|(key, _)| key.trim());
    key.is_some_and(|key| !key.is_empty() && !key.contains(' '))
}

/// The line may have a whole entry as JSON.
fn names_kind(line: &str) -> bool {
    let line = line.to_ascii_lowercase();
    line.split("kind").skip(1).any(|rest| {
        let value = rest.trim_start_matches([' ', '\t', '"', '\'', '=', ':']);
        let mut kinds = EntryKind::ALL.into_iter();
        rest.contains(['=', ':']) && kinds.any(|kind| value.starts_with(kind.as_str()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_told_from_a_text_about_one() {
        for (text, expected) in [
            ("# db\nKind = \"service-intentions\"\nName = \"db", true),
            ("Sources {\n}\nkind=\"service-intentions\"", true),
            ("[\n {\"Name\": \"mesh\", \"Kind\": \"mesh\"}]", true),
            ("---\nkind: service-router\nname: web", true),
            ("# Rules\nSuch as:\n```\nKind = \"service-router\"", false),
            ("apply:\n\tcallboard config list -kind mesh", false),
            ("kind = \"Deployment\"", false),
            ("{", false),
        ] {
            assert_eq!(looks_like_entry(text), expected, "{text}");
        }
    }
}
