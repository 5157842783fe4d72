//! Escapes characters that would control a terminal, reorder a line or forge another one.
//!
//! Names, notes, outputs and error texts come from users. They are printed by the command line and
//! the log with these characters in the form `\u001b`, which is also valid inside a JSON text.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Whether a character is a control character (C0, DEL, C1), or changes the direction of the text
/// (Unicode, UAX #9).
fn is_unsafe(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The text as one line.
pub fn one_line(text: &str) -> Cow<'_, str> {
    escaped(text, |_| false)
}

/// The text with its line breaks and tabs.
pub fn lines(text: &str) -> Cow<'_, str> {
    escaped(text, |letter| matches!(letter, '\n' | '\t'))
}

fn escaped(text: &str, keeps: impl Fn(char) -> bool) -> Cow<'_, str> {
    let escapes = |letter: char| is_unsafe(letter) && !keeps(letter);
    if !text.contains(escapes) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len() + 8);
    for letter in text.chars() {
        match letter {
            letter if !escapes(letter) => out.push(letter),
            '\n' => out.push_str("\\n"),
            '\t' => out.push_str("\\t"),
            '\r' => out.push_str("\\r"),
            // Writing to a String cannot fail.
            letter => _ = write!(out, "\\u{:04x}", u32::from(letter)),
        }
    }
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        let text = "a\u{1b}[31m\nb\tc\u{9b}\u{202e}\u{7f} é\r";
        assert_eq!(one_line(text), r"a\u001b[31m\nb\tc\u009b\u202e\u007f é\r");
        assert_eq!(lines(text), "a\\u001b[31m\nb\tc\\u009b\\u202e\\u007f é\\r");
        assert!(matches!(lines("a\nb é"), Cow::Borrowed(_)));
        let json = lines("{\"a\": \"\u{9b}\"}").into_owned();
        assert_eq!(
            serde_json::from_str::<serde_json::Value>(&json).unwrap()["a"],
            "\u{9b}"
        );
    }
}
