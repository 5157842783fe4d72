//! Finds statements that pack unrelated assignments into a tuple, such as `let (a, b) = (x, y);`.
//! The reader of such a statement has to match names and values by position.
//!
//! The search works on tokens, so that it also sees the bodies of macros such as `select!`.

use callboard_tests::sources::sources;
use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};

#[test]
fn no_tuple_packs_unrelated_assignments() {
    let mut found = Vec::new();
    for (path, text) in sources("rs") {
        for statement in packed_assignments(&text) {
            found.push(format!("{path}: {statement}"));
        }
    }

    assert!(
        found.is_empty(),
        "give each assignment a statement of its own:\n{}",
        found.join("\n")
    );
}

fn packed_assignments(source: &str) -> Vec<String> {
    let mut found = Vec::new();
    search(source.parse().expect("the source is valid"), &mut found);
    found
}

fn search(stream: TokenStream, found: &mut Vec<String>) {
    let tokens: Vec<TokenTree> = stream.into_iter().collect();

    for (position, token) in tokens.iter().enumerate() {
        let TokenTree::Group(group) = token else {
            continue;
        };
        search(group.stream(), found);

        if begins_assignment(&tokens[..position])
            && let Some(values) = assigned_value(&tokens[position + 1..])
            && is_packed(group, values)
        {
            found.push(format!("{group} = {values}"));
        }
    }
}

/// Whether the target of an assignment can follow these tokens. After a name, parentheses are the
/// arguments of a call or the fields of a variant.
fn begins_assignment(before: &[TokenTree]) -> bool {
    match before.last() {
        None => true,
        Some(TokenTree::Ident(word)) => word == "let",
        Some(TokenTree::Group(group)) => group.delimiter() == Delimiter::Brace,
        // `>` is the end of the arrow of a match arm.
        Some(token) => is_punctuation(token, ";>|"),
    }
}

/// The group that is assigned, if `after` begins with `= (…)` or `: (…) = (…)` and the statement
/// ends there. That leaves out `let … else` and `if let`, whose tuples are one condition.
fn assigned_value(after: &[TokenTree]) -> Option<&Group> {
    let without_type = match after {
        [colon, _type, rest @ ..] if is_punctuation(colon, ":") => rest,
        _ => after,
    };
    let [equals, TokenTree::Group(value), rest @ ..] = without_type else {
        return None;
    };

    let ends_statement = rest.first().is_none_or(|next| is_punctuation(next, ";,"));
    (is_punctuation(equals, "=") && ends_statement).then_some(value)
}

/// Whether both sides are tuples that could be assigned one element after another. In
/// `(a, b) = (b, a + b)` they could not: the second value needs the old `a`.
fn is_packed(targets: &Group, values: &Group) -> bool {
    let targets = elements(targets);
    let values = elements(values);
    if targets.len() < 2 || values.len() < 2 {
        return false;
    }

    for (position, target) in targets.iter().enumerate() {
        let mut later_values = values.iter().skip(position + 1);
        if later_values.any(|value| value.windows(target.len()).any(|part| part == target)) {
            return false;
        }
    }
    true
}

/// The elements of a tuple, each as the texts of its tokens. Other groups have no elements.
fn elements(group: &Group) -> Vec<Vec<String>> {
    if group.delimiter() != Delimiter::Parenthesis {
        return Vec::new();
    }

    let tokens: Vec<TokenTree> = group.stream().into_iter().collect();
    tokens
        .split(|token| is_punctuation(token, ","))
        .filter(|element| !element.is_empty())
        .map(|element| element.iter().flat_map(flatten).collect())
        .collect()
}

fn flatten(token: &TokenTree) -> Vec<String> {
    let TokenTree::Group(group) = token else {
        return vec![token.to_string()];
    };
    let inner = group.stream().into_iter();
    inner.flat_map(|token| flatten(&token)).collect()
}

fn is_punctuation(token: &TokenTree, any_of: &str) -> bool {
    matches!(token, TokenTree::Punct(mark) if any_of.contains(mark.as_char()))
}

#[test]
fn packed_assignments_are_found() {
    for source in [
        "let (a, mut b) = (x, y.z());",
        "let (a, b): (u8, u8) = (1, 2);",
        "f(); (self.a, self.b) = (self.b, 0);",
        "if c { (a, b) = (1, 2) }",
        "match c { Some(c) => (a, b) = (c, 2), None => {} }",
        "select! { _ = stop => { let (a, b) = (x, y); } }",
    ] {
        assert_eq!(packed_assignments(source).len(), 1, "{source}");
    }
}

#[test]
fn tuples_with_a_purpose_are_allowed() {
    for source in [
        "let (sender, receiver) = channel(1);",
        "let (a, b) = (x + y).split();",
        "let (Some(a), Some(b)) = (x, y) else { return };",
        "if let (Some(a), Some(b)) = (x, y) { f(a, b) }",
        "(self.a, self.b) = (self.b, f(self.a));",
        "(a, b) == (x, y)",
    ] {
        assert_eq!(packed_assignments(source), [""; 0], "{source}");
    }
}
