//! The environment variables of an application: reads them as users write them, and writes them
//! for systemd. Pure.

use std::collections::BTreeMap;

use callboard_common::site_file::names::check_variable;

const NO_ASSIGNMENT: &str = "expected NAME=VALUE";

/// Reads a file in the manner of `.env`. Nothing is expanded, because passwords may have a `$`. An
/// error names the line, and none of its text.
pub(in crate::site) fn parse_file(text: &str) -> Result<BTreeMap<String, String>, String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut variables = BTreeMap::new();

    let mut rest = text.trim_start();
    while !rest.is_empty() {
        if rest.starts_with('#') {
            rest = split_line(rest).1.trim_start();
            continue;
        }

        let (name, value, after) = take_variable(rest).map_err(|reason| {
            let line = text[..text.len() - rest.len()].split('\n').count();
            format!("line {line}: {reason}")
        })?;
        variables.insert(name.to_owned(), value);
        rest = after.trim_start();
    }
    Ok(variables)
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Returns the name and the value of the first variable, and the text after it.
fn take_variable(text: &str) -> Result<(&str, String, &str), &'static str> {
    let text = text.strip_prefix("export ").unwrap_or(text);
    let assignment = text
        .split_once('=')
        .filter(|(name, _)| !name.contains('\n'));
    let (name, rest) = assignment.ok_or(NO_ASSIGNMENT)?;

    let unindented = rest.trim_start_matches([' ', '\t']);
    let (value, rest) = if unindented.starts_with(['"', '\'']) {
        take_quoted(unindented)?
    } else {
        let (line, rest) = split_line(rest);
        let comment = [" #", "\t#"].iter().filter_map(|it| line.find(it)).min();
        (
            line[..comment.unwrap_or(line.len())].trim().to_owned(),
            rest,
        )
    };
    check_variable(name.trim(), &value)?;
    Ok((name.trim(), value, rest))
}

/// Reads a value from its opening quote on. It may have several lines.
fn take_quoted(text: &str) -> Result<(String, &str), &'static str> {
    const UNCLOSED: &str = "the quote is not closed";
    let mut characters = text.chars();
    let quote = characters.next().ok_or(UNCLOSED)?;

    let mut value = String::new();
    loop {
        match characters.next().ok_or(UNCLOSED)? {
            closing if closing == quote => break,
            '\\' if quote == '"' => match characters.next().ok_or(UNCLOSED)? {
                'n' => value.push('\n'),
                escaped @ ('"' | '\\' | '$' | '`') => value.push(escaped),
                other => value.extend(['\\', other]),
            },
            plain => value.push(plain),
        }
    }

    let (line_end, rest) = split_line(characters.as_str());
    if line_end.trim_start().starts_with(|it| it != '#') {
        return Err("text follows the closing quote");
    }
    Ok((value, rest))
}

/// The text for `EnvironmentFile=`. systemd.exec(5) has the rules.
pub(super) fn for_systemd(variables: &BTreeMap<String, String>) -> String {
    let mut text = String::new();
    for (name, value) in variables {
        let escaped = value.replace('\\', "\\\\").replace('"', "\\\"");
        text += &format!("{name}=\"{escaped}\"\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_people_write_it() {
        let text =
            "# db\r\nexport A = p$w#1 # why\r\n\r\nB='x \\n\"'\nC=\"1\n2\\n\\\"\" # key\nD=\nE=a=b";
        let variables = parse_file(text).unwrap();

        let values: Vec<_> = variables.values().collect();
        assert_eq!(values, ["p$w#1", "x \\n\"", "1\n2\n\"", "", "a=b"]);
        assert_eq!(parse_file(&for_systemd(&variables)).unwrap(), variables);
    }

    #[test]
    fn an_error_names_its_line_and_no_secret() {
        for line in [
            "secret",
            "B=\"secret",
            "B='a' secret",
            "1=secret",
            "=secret",
            "B=secret\0",
        ] {
            let error = parse_file(&format!("A=1\n\n{line}\nC=3")).unwrap_err();
            assert!(
                error.starts_with("line 3: ") && !error.contains("secret"),
                "{error}"
            );
        }
    }
}
