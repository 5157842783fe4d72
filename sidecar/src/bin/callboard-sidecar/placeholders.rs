//! Puts the sidecar's variables into the command and the other variables of an application, in
//! place of texts such as `{sidecar.DB_ADDR}`.
//!
//! `$DB_ADDR` and `{DB_ADDR}` stay as they are, because passwords and templates have such texts.

use std::collections::BTreeMap;

use callboard_sidecar::Error;

const OPENING: &str = "{sidecar.";

/// What an application is started with.
pub(crate) struct Invocation {
    pub(crate) command: Vec<String>,
    /// The variables that are added to the environment of this process, or replaced in it.
    pub(crate) variables: BTreeMap<String, String>,
}

/// Fills `own`, the variables of the sidecar, into a command and the environment of this process.
/// `port` replaces `{port}` in the command.
pub(crate) fn fill_in(
    command: &[String],
    port: Option<u16>,
    own: BTreeMap<String, String>,
) -> Result<Invocation, Error> {
    let mut words = Vec::new();
    for word in command {
        let word = match port {
            Some(port) => word.replace("{port}", &port.to_string()),
            None => word.clone(),
        };
        words.push(fill(&word, &own).map_err(|name| unknown(name, "the command", &own))?);
    }

    let mut variables = BTreeMap::new();
    for (name, value) in std::env::vars_os() {
        if let Some((name, value)) = name.to_str().zip(value.to_str())
            && value.contains(OPENING)
        {
            let filled = fill(value, &own).map_err(|missing| unknown(missing, name, &own))?;
            variables.insert(name.to_owned(), filled);
        }
    }
    variables.extend(own);

    Ok(Invocation {
        command: words,
        variables,
    })
}

/// The error has the name of a variable that the sidecar lacks.
fn fill<'a>(text: &'a str, own: &BTreeMap<String, String>) -> Result<String, &'a str> {
    let mut filled = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once(OPENING) {
        filled.push_str(before);

        // Spring and shells have properties such as `${sidecar.PORT}` of their own.
        let closed = after.split_once('}');
        match closed.filter(|(name, _)| is_name(name) && !before.ends_with('$')) {
            Some((name, after)) => {
                filled.push_str(own.get(name).ok_or(name)?);
                rest = after;
            }
            None => {
                filled.push_str(OPENING);
                rest = after;
            }
        }
    }
    Ok(filled + rest)
}

fn is_name(text: &str) -> bool {
    let is_allowed = |it: u8| it.is_ascii_uppercase() || it.is_ascii_digit() || it == b'_';
    !text.is_empty() && text.bytes().all(is_allowed)
}

/// Shows no value, which may be a secret.
fn unknown(name: &str, place: &str, own: &BTreeMap<String, String>) -> Error {
    let known = Vec::from_iter(own.keys().map(String::as_str)).join(", ");
    let known = if known.is_empty() { "none" } else { &known };
    Error::Usage {
        message: format!("{place} has {OPENING}{name}}}, but the sidecar's variables are: {known}"),
        hint: Some("only --port auto and an upstream without a port have variables".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_placeholder_is_replaced() {
        let own = BTreeMap::from([("DB_ADDR".to_owned(), "h:1".to_owned())]);
        let twice = "db://u:p$w@{sidecar.DB_ADDR}/é,{{sidecar.DB_ADDR}}";
        assert_eq!(fill(twice, &own).unwrap(), "db://u:p$w@h:1/é,{h:1}");
        assert_eq!(fill("{sidecar.DB_ADR}", &own), Err("DB_ADR"));

        for text in [
            "$DB_ADDR ${DB_ADDR} {DB_ADDR} $$",
            "${sidecar.DB_ADDR}",
            "{sidecar.port} {sidecar.} {sidecar.DB_ADDR",
        ] {
            assert_eq!(fill(text, &own).unwrap(), text);
        }
    }
}
