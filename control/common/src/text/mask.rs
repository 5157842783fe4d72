//! Masks secrets before a text or JSON is logged, shown or archived.
//!
//! A value is secret if its name says so: `name=value` in a text (cloud join settings, query
//! strings, fields of a log line), or a member of a JSON object. The password in a URL is secret,
//! too. Used by `/v1/agent/self`, the log, error messages and debug archives.

use std::borrow::Cow;

use serde_json::Value;

/// Stands for a secret.
const MASK: &str = "<hidden>";

/// A name with one of these parts has a secret value.
const SECRET_PARTS: [&str; 9] = [
    "token",
    "secret",
    "password",
    "passphrase",
    "private",
    "encrypt",
    "credential",
    "access_key",
    "authorization",
];

/// Names that end with `key` but are not secret.
const PLAIN_KEYS: [&str; 2] = ["key", "tag_key"];

/// Whether a value with this name is a secret.
fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET_PARTS.iter().any(|part| name.contains(part))
        || (name.ends_with("key") && !PLAIN_KEYS.contains(&&*name))
}

/// Masks the secrets in a text.
pub fn mask(text: &str) -> Cow<'_, str> {
    match (masked_values(text), text.contains("://")) {
        (masked, false) => masked,
        (masked, true) => match masked_passwords(&masked) {
            Some(masked) => Cow::Owned(masked),
            None => masked,
        },
    }
}

/// Masks the secrets in JSON, also in its texts.
pub fn mask_json(value: &mut Value) {
    match value {
        Value::Object(members) => {
            for (name, value) in members {
                if is_secret(name) {
                    hide(value);
                } else {
                    mask_json(value);
                }
            }
        }
        Value::Array(values) => values.iter_mut().for_each(mask_json),
        Value::String(text) => {
            if let Cow::Owned(masked) = mask(text) {
                *text = masked;
            }
        }
        _ => {}
    }
}

/// Replaces every text of a value. Flags and numbers stay: they are settings, not secrets.
fn hide(value: &mut Value) {
    match value {
        Value::String(text) if !text.is_empty() => MASK.clone_into(text),
        Value::Object(members) => members.values_mut().for_each(hide),
        Value::Array(values) => values.iter_mut().for_each(hide),
        _ => {}
    }
}

/// Masks each `name=value` with a secret name.
fn masked_values(text: &str) -> Cow<'_, str> {
    let is_name = |letter: char| letter.is_ascii_alphanumeric() || "_-.".contains(letter);
    let mut masked = String::new();
    let mut done = 0;
    for (at, _) in text.match_indices('=').filter(|(at, _)| *at > 0) {
        let name = text[..at]
            .rsplit(|letter| !is_name(letter))
            .next()
            .unwrap_or_default();
        // An equals sign within a value that is masked already starts no pair.
        if at < done || !is_secret(name) {
            continue;
        }

        let (start, value) = value_at(text, at + 1);
        if value.is_empty() || ["true", "false", MASK].contains(&value) {
            continue;
        }
        masked.push_str(&text[done..start]);
        masked.push_str(MASK);
        done = start + value.len();
    }

    if done == 0 {
        return Cow::Borrowed(text);
    }
    masked.push_str(&text[done..]);
    Cow::Owned(masked)
}

/// The value that starts at a position: up to its closing quote, or to the next space, quote or
/// `&`.
fn value_at(text: &str, at: usize) -> (usize, &str) {
    let rest = &text[at..];
    for quote in ["\\\"", "\"", "'"] {
        if let Some(quoted) = rest.strip_prefix(quote) {
            return (
                at + quote.len(),
                quoted.split(quote).next().unwrap_or_default(),
            );
        }
    }
    let ends = |letter: char| letter.is_whitespace() || "&\"'\\".contains(letter);
    (at, rest.split(ends).next().unwrap_or_default())
}

/// Masks the part of each URL before `@`; `None` if there is none.
fn masked_passwords(text: &str) -> Option<String> {
    let mut parts = text.split("://");
    let mut masked = parts.next()?.to_owned();
    let mut found = false;
    for part in parts {
        masked.push_str("://");
        let host_end =
            part.find(|letter: char| letter.is_whitespace() || "/?#\"'".contains(letter));
        let authority = &part[..host_end.unwrap_or(part.len())];
        match authority.rfind('@') {
            Some(at) => {
                found = true;
                masked.push_str(MASK);
                masked.push_str(&part[at..]);
            }
            None => masked.push_str(part),
        }
    }
    found.then_some(masked)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secrets_in_texts_are_masked() {
        for (text, expect) in [
            (
                "provider=aws region=x secret_access_key=a/b+c= tag_key=t",
                "provider=aws region=x secret_access_key=<hidden> tag_key=t",
            ),
            (
                "provider=x api_key='a b' next=1",
                "provider=x api_key='<hidden>' next=1",
            ),
            (
                r#"join="provider=x token=\"a b\" y=1""#,
                r#"join="provider=x token=\"<hidden>\" y=1""#,
            ),
            (
                "GET /v1/kv/a?token=abc&recurse",
                "GET /v1/kv/a?token=<hidden>&recurse",
            ),
            (
                "http://user:pass@host:1/a@b and https://host/c@d",
                "http://<hidden>@host:1/a@b and https://host/c@d",
            ),
            (
                "key=a/b keys=2 encrypt_verify_incoming=true =x token=",
                "key=a/b keys=2 encrypt_verify_incoming=true =x token=",
            ),
            ("no secret: ümlaut=1", "no secret: ümlaut=1"),
        ] {
            assert_eq!(mask(text), expect);
            assert_eq!(mask(expect), expect, "masking again changes nothing");
        }
    }

    #[test]
    fn secrets_in_json_are_masked_at_every_depth() {
        let mut value = json!({
            "Config": {
                "ACLToken": "t",
                "Name": "n",
                "EncryptKey": "e",
                "Encrypt": true,
                "tokens": {"agent": "a"},
            },
            "List": [{"PrivateKeyPEM": "p", "Port": 1, "secret_id": ""}],
            "RetryJoin": ["provider=x password=y"],
        });
        mask_json(&mut value);
        let expect = json!({
            "Config": {
                "ACLToken": "<hidden>",
                "Name": "n",
                "EncryptKey": "<hidden>",
                "Encrypt": true,
                "tokens": {"agent": "<hidden>"},
            },
            "List": [{"PrivateKeyPEM": "<hidden>", "Port": 1, "secret_id": ""}],
            "RetryJoin": ["provider=x password=<hidden>"],
        });
        assert_eq!(value, expect);
    }
}
