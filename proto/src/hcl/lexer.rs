//! Splits an HCL text into tokens. Used by `reader` only.

use serde_json::Number;

use super::error::Error;
use crate::escape::unescape;
use crate::position::Position;

/// One token with the byte offset at which it begins.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Token<'t> {
    pub(super) at: usize,
    pub(super) kind: TokenKind<'t>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum TokenKind<'t> {
    /// A name, `true` or `false`.
    Word(&'t str),
    /// A quoted string or a heredoc.
    Text(String),
    Number(Number),
    Assign,
    Comma,
    OpenBrace,
    CloseBrace,
    OpenBracket,
    CloseBracket,
    End,
}

pub(super) struct Lexer<'t> {
    text: &'t str,
    offset: usize,
}

impl<'t> Lexer<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        Self { text, offset: 0 }
    }

    /// The line and column of an offset.
    pub(super) fn position(&self, at: usize) -> Position {
        Position::find(self.text, at)
    }

    /// Returns the error that something else was expected.
    pub(super) fn expected(&self, at: usize, expected: &'static str) -> Error {
        Error::Syntax {
            at: self.position(at),
            expected,
        }
    }

    /// Reads the next token; at the end of the text, [`TokenKind::End`] again and again.
    pub(super) fn next(&mut self) -> Result<Token<'t>, Error> {
        self.skip()?;
        let at = self.offset;
        let kind = match self.peek() {
            None => TokenKind::End,
            Some('=') => self.symbol(TokenKind::Assign),
            Some(',') => self.symbol(TokenKind::Comma),
            Some('{') => self.symbol(TokenKind::OpenBrace),
            Some('}') => self.symbol(TokenKind::CloseBrace),
            Some('[') => self.symbol(TokenKind::OpenBracket),
            Some(']') => self.symbol(TokenKind::CloseBracket),
            Some('"') => TokenKind::Text(self.quoted()?),
            Some('<') => TokenKind::Text(self.heredoc()?),
            Some('-' | '.' | '0'..='9') => TokenKind::Number(self.number()?),
            Some(letter) if letter.is_alphabetic() || letter == '_' => {
                TokenKind::Word(self.take_while(continues_word))
            }
            Some(_) => return Err(self.expected(at, "a name, a value, a brace or a bracket")),
        };
        Ok(Token { at, kind })
    }

    fn rest(&self) -> &'t str {
        // The offset only moves past whole characters; an empty rest is the safe result if that
        // were ever wrong.
        self.text.get(self.offset..).unwrap_or("")
    }

    fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    fn symbol(&mut self, kind: TokenKind<'t>) -> TokenKind<'t> {
        self.offset += 1;
        kind
    }

    fn take_while(&mut self, wanted: impl Fn(char) -> bool) -> &'t str {
        let rest = self.rest();
        let taken = &rest[..rest.find(|letter| !wanted(letter)).unwrap_or(rest.len())];
        self.offset += taken.len();
        taken
    }

    /// Skips white space and comments.
    fn skip(&mut self) -> Result<(), Error> {
        loop {
            self.take_while(char::is_whitespace);
            let rest = self.rest();
            if rest.starts_with('#') || rest.starts_with("//") {
                self.take_while(|letter| letter != '\n');
            } else if rest.starts_with("/*") {
                let length = rest
                    .find("*/")
                    .ok_or_else(|| self.expected(self.offset, "a closing \"*/\""))?;
                self.offset += length + 2;
            } else {
                return Ok(());
            }
        }
    }

    /// Consumes a double-quoted HCL string, starting at its opening quote, and returns its content
    /// with Go's escape sequences decoded.
    ///
    /// An interpolation `${…}` is not evaluated but copied unchanged. Inside it, quotes, line
    /// breaks and backslashes have no special meaning.
    fn quoted(&mut self) -> Result<String, Error> {
        let begin = self.offset;
        let bytes = self.text.as_bytes();
        self.offset += 1;

        // Collects bytes, because one character may be written as several escapes: `\xc3\xa9`.
        let mut out = Vec::new();
        // The nesting depth of braces inside an interpolation; 0 outside of one.
        let mut braces = 0_usize;
        loop {
            let at = self.offset;
            let byte = *bytes
                .get(at)
                .ok_or_else(|| self.expected(begin, "a closing '\"'"))?;
            self.offset += 1;

            let follows_dollar = at > begin + 1 && bytes[at - 1] == b'$';
            match byte {
                b'"' if braces == 0 => break,
                b'\n' if braces == 0 => {
                    return Err(self.expected(at, "a closing '\"' in this line"));
                }
                b'\\' if braces == 0 => {
                    // `unescape` appends the decoded bytes, and returns the offset after them.
                    self.offset = unescape(self.text, self.offset, &mut out)
                        .map_err(|expected| self.expected(at, expected))?;
                    continue;
                }
                b'{' if braces > 0 || follows_dollar => braces += 1,
                b'}' => braces = braces.saturating_sub(1),
                _ => {}
            }
            out.push(byte);
        }

        // Escapes can produce invalid UTF-8. The `Utf8Error` is dropped, because its offset refers
        // to the unescaped bytes and not to the user's text.
        String::from_utf8(out).map_err(|_not_utf8| self.expected(begin, "a string of valid UTF-8"))
    }

    /// Consumes an HCL heredoc, and returns the lines between the opening `<<NAME` and the closing
    /// line, which contains only `NAME`.
    ///
    /// With `<<-NAME`, the indentation of the closing line is removed from the returned lines, if
    /// all of them have it.
    fn heredoc(&mut self) -> Result<String, Error> {
        let begin = self.offset;
        let Some(rest) = self.rest().strip_prefix("<<") else {
            return Err(self.expected(begin, "\"<<\" and a name"));
        };
        let is_indented = rest.starts_with('-');
        let rest = rest.strip_prefix('-').unwrap_or(rest);
        let Some((name, body)) = rest.split_once('\n') else {
            return Err(self.expected(begin, "lines behind \"<<\""));
        };

        let name = name.trim_end();
        let is_word = name
            .chars()
            .all(|letter| letter.is_alphanumeric() || letter == '_');
        if name.is_empty() || !is_word {
            return Err(self.expected(
                begin,
                "\"<<\" and a name of letters, digits and _, alone in its line",
            ));
        }

        let mut lines = Vec::new();
        // `body` extends to the end of the text, so this is the offset of its first line.
        let mut line_offset = self.text.len() - body.len();
        for line in body.split_inclusive('\n') {
            let trimmed = line.trim_end();
            if trimmed.trim_start_matches([' ', '\t']) == name {
                // This is the closing line. The lexer continues directly after the name.
                self.offset = line_offset + trimmed.len();
                let indent = &trimmed[..trimmed.len() - name.len()];
                return Ok(join_without_indent(
                    &lines,
                    if is_indented { indent } else { "" },
                ));
            }
            line_offset += line.len();
            lines.push(line);
        }
        Err(self.expected(begin, "the name of this heredoc on a line of its own"))
    }

    /// Reads an integer in decimal, `0x` hexadecimal or `0` octal, or a number with a decimal point
    /// or an exponent.
    fn number(&mut self) -> Result<Number, Error> {
        let at = self.offset;
        let text = self.take_while(|letter| {
            letter.is_ascii_alphanumeric() || matches!(letter, '.' | '-' | '+' | '_')
        });
        read_number(text).ok_or_else(|| self.expected(at, "a number, or quotes around the value"))
    }
}

fn continues_word(letter: char) -> bool {
    letter.is_alphanumeric() || matches!(letter, '_' | '-' | '.')
}

/// Joins lines, and removes the indentation if all of them have it.
fn join_without_indent(lines: &[&str], indent: &str) -> String {
    if !lines.iter().all(|line| line.starts_with(indent)) {
        return lines.concat();
    }
    lines.iter().map(|line| &line[indent.len()..]).collect()
}

/// Parses a number in any of the notations of [`Lexer::number`].
fn read_number(text: &str) -> Option<Number> {
    let is_negative = text.starts_with('-');
    let unsigned = text.strip_prefix('-').unwrap_or(text);

    let hex_digits = unsigned
        .strip_prefix("0x")
        .or_else(|| unsigned.strip_prefix("0X"));
    let (digits, radix) = match hex_digits {
        Some(digits) => (digits, 16),
        None if !unsigned.bytes().all(|byte| byte.is_ascii_digit()) => return read_float(text),
        None if unsigned.len() > 1 && unsigned.starts_with('0') => (unsigned, 8),
        None => (unsigned, 10),
    };

    // `from_str_radix` alone would accept a sign.
    if !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    let magnitude = i128::from_str_radix(digits, radix).ok()?;
    Number::from_i128(if is_negative { -magnitude } else { magnitude })
}

fn read_float(text: &str) -> Option<Number> {
    // `parse` alone would accept words like "inf".
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let is_numeric = unsigned.starts_with(|first: char| first.is_ascii_digit() || first == '.')
        && unsigned
            .bytes()
            .all(|byte| byte.is_ascii_digit() || matches!(byte, b'.' | b'e' | b'E' | b'-' | b'+'));
    if !is_numeric {
        return None;
    }
    Number::from_f64(text.parse().ok()?)
}
