//! Builds the value of an HCL text.

use serde_json::{Map, Value};

use super::count::Count;
use super::error::{DEPTH_MAX, Error};
use super::lexer::{Lexer, Token, TokenKind};
use crate::position::Position;

/// Parses a complete text. Also returns the first setting that is given twice.
pub(super) fn read(text: &str) -> Result<(Value, Option<(Position, String)>), Error> {
    let mut lexer = Lexer::new(text);
    let token = lexer.next()?;
    let mut reader = Reader {
        lexer,
        token,
        count: Count::default(),
        repeated: None,
    };
    let settings = reader.settings(&TokenKind::End, 0)?;
    Ok((Value::Object(settings), reader.repeated))
}

struct Reader<'t> {
    lexer: Lexer<'t>,
    /// The current token.
    token: Token<'t>,
    count: Count,
    repeated: Option<(Position, String)>,
}

/// A name or a label, and its position.
struct Key {
    at: usize,
    name: String,
}

impl<'t> Reader<'t> {
    /// Advances to the next token and returns the current one.
    fn take(&mut self) -> Result<Token<'t>, Error> {
        let next = self.lexer.next()?;
        Ok(std::mem::replace(&mut self.token, next))
    }

    /// Reads settings and blocks up to and including a token. Commas between them are optional.
    fn settings(&mut self, end: &TokenKind<'_>, depth: usize) -> Result<Map<String, Value>, Error> {
        let mut settings = Map::new();
        loop {
            if self.token.kind == *end {
                self.take()?;
                return Ok(settings);
            }
            let keys = self.keys()?;
            // Each label may become an object.
            (1..keys.len()).try_for_each(|_| self.count.add(true))?;
            let alone = keys.len() == 1;
            let value = match self.token.kind {
                TokenKind::Assign if alone => {
                    self.take()?;
                    self.value(depth)?
                }
                TokenKind::OpenBrace => self.value(depth)?,
                _ if alone => {
                    return Err(self
                        .lexer
                        .expected(self.token.at, "\"=\", \"{\" or a label"));
                }
                _ => return Err(self.lexer.expected(self.token.at, "\"{\" or another label")),
            };
            self.place(&mut settings, keys, value)?;
            if self.token.kind == TokenKind::Comma {
                self.take()?;
            }
        }
    }

    /// Reads a name and the labels after it.
    fn keys(&mut self) -> Result<Vec<Key>, Error> {
        let mut keys = Vec::new();
        loop {
            match &mut self.token.kind {
                TokenKind::Word(word) => {
                    let name = (*word).to_owned();
                    keys.push(Key {
                        at: self.token.at,
                        name,
                    });
                }
                TokenKind::Text(text) => keys.push(Key {
                    at: self.token.at,
                    name: std::mem::take(text),
                }),
                _ if keys.is_empty() => return Err(self.lexer.expected(self.token.at, "a name")),
                _ => return Ok(keys),
            }
            // Each label adds a level of nesting.
            if keys.len() > DEPTH_MAX {
                return Err(Error::TooDeep {
                    at: self.lexer.position(self.token.at),
                });
            }
            self.take()?;
        }
    }

    fn value(&mut self, depth: usize) -> Result<Value, Error> {
        let token = self.take()?;
        if depth >= DEPTH_MAX {
            return Err(Error::TooDeep {
                at: self.lexer.position(token.at),
            });
        }
        self.count.add(matches!(
            token.kind,
            TokenKind::OpenBrace | TokenKind::OpenBracket
        ))?;
        match token.kind {
            TokenKind::Word("true") => Ok(Value::Bool(true)),
            TokenKind::Word("false") => Ok(Value::Bool(false)),
            TokenKind::Text(text) => Ok(Value::String(text)),
            TokenKind::Number(number) => Ok(Value::Number(number)),
            TokenKind::OpenBrace => self
                .settings(&TokenKind::CloseBrace, depth + 1)
                .map(Value::Object),
            TokenKind::OpenBracket => self.list(depth + 1),
            _ => Err(self.lexer.expected(
                token.at,
                "a value: text in quotes, a number, true, false, a list or an object",
            )),
        }
    }

    /// Reads values separated by commas; a trailing comma is allowed.
    fn list(&mut self, depth: usize) -> Result<Value, Error> {
        let mut list = Vec::new();
        while self.token.kind != TokenKind::CloseBracket {
            list.push(self.value(depth)?);
            match self.token.kind {
                TokenKind::Comma => drop(self.take()?),
                TokenKind::CloseBracket => {}
                _ => return Err(self.lexer.expected(self.token.at, "\",\" or \"]\"")),
            }
        }
        self.take()?;
        Ok(Value::Array(list))
    }

    /// Stores a value under its names. Several objects with the same names become a list.
    fn place(
        &mut self,
        settings: &mut Map<String, Value>,
        keys: Vec<Key>,
        value: Value,
    ) -> Result<(), Error> {
        let mut keys = keys.into_iter();
        let Some(key) = keys.next() else {
            return Ok(());
        };
        let labels: Vec<Key> = keys.collect();
        let Some(present) = settings.get_mut(&key.name) else {
            settings.insert(key.name, nested(labels, value));
            return Ok(());
        };
        match present {
            // Blocks with different labels share one object.
            Value::Object(inner) if !labels.is_empty() => self.place(inner, labels, value),
            Value::Object(_) if value.is_object() => {
                *present = Value::Array(vec![present.take(), value]);
                Ok(())
            }
            // Checking the last element suffices, because only blocks follow blocks. Checking all
            // would take quadratic time.
            Value::Array(list) if value.is_object() && list.last().is_none_or(Value::is_object) => {
                list.push(nested(labels, value));
                Ok(())
            }
            _ if !present.is_object()
                && !value.is_object()
                && present.is_array() == value.is_array() =>
            {
                match (present, value) {
                    (Value::Array(list), Value::Array(more)) => list.extend(more),
                    (present, value) => *present = value,
                }
                self.repeated
                    .get_or_insert_with(|| (self.lexer.position(key.at), key.name));
                Ok(())
            }
            _ => Err(Error::Twice {
                at: self.lexer.position(key.at),
                name: key.name,
            }),
        }
    }
}

/// The value inside one object for each label.
fn nested(labels: Vec<Key>, value: Value) -> Value {
    labels.into_iter().rev().fold(value, |inner, label| {
        Value::Object(Map::from_iter([(label.name, inner)]))
    })
}
