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
    /// The position and name of the first setting that is given twice.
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
        while self.token.kind != *end {
            let keys = self.keys()?;
            // Each label may become an object.
            for _label in &keys[1..] {
                self.count.add_container()?;
            }

            // Only a block can have labels.
            let has_labels = keys.len() > 1;
            match self.token.kind {
                TokenKind::OpenBrace => {}
                _ if has_labels => return Err(self.expected("\"{\" or another label")),
                TokenKind::Assign => drop(self.take()?),
                _ => return Err(self.expected("\"=\", \"{\" or a label")),
            }
            let value = self.value(depth)?;
            self.insert(&mut settings, keys, value)?;

            if self.token.kind == TokenKind::Comma {
                self.take()?;
            }
        }

        self.take()?;
        Ok(settings)
    }

    /// Returns the error that something else was expected instead of the current token.
    fn expected(&self, expected: &'static str) -> Error {
        self.lexer.expected(self.token.at, expected)
    }

    /// Reads a name and the labels after it. The result is never empty.
    fn keys(&mut self) -> Result<Vec<Key>, Error> {
        let mut keys = Vec::new();
        loop {
            let name = match &mut self.token.kind {
                TokenKind::Word(word) => (*word).to_owned(),
                TokenKind::Text(text) => std::mem::take(text),
                _ if keys.is_empty() => return Err(self.expected("a name")),
                _ => return Ok(keys),
            };
            let at = self.token.at;
            keys.push(Key { at, name });

            // Each label adds a level of nesting.
            if keys.len() > DEPTH_MAX {
                return Err(Error::TooDeep {
                    at: self.lexer.position(self.token.at),
                });
            }
            self.take()?;
        }
    }

    /// Reads one value, inside `depth` lists and objects.
    fn value(&mut self, depth: usize) -> Result<Value, Error> {
        let token = self.take()?;
        if depth >= DEPTH_MAX {
            return Err(Error::TooDeep {
                at: self.lexer.position(token.at),
            });
        }
        match token.kind {
            TokenKind::OpenBrace | TokenKind::OpenBracket => self.count.add_container()?,
            _ => self.count.add_value()?,
        }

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
                _ => return Err(self.expected("\",\" or \"]\"")),
            }
        }
        self.take()?;
        Ok(Value::Array(list))
    }

    /// Stores a value under its name and labels. Several objects with the same ones become a list.
    fn insert(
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
        let Some(existing) = settings.get_mut(&key.name) else {
            settings.insert(key.name, nested(labels, value));
            return Ok(());
        };

        match existing {
            // Blocks with different labels share one object.
            Value::Object(inner) if !labels.is_empty() => self.insert(inner, labels, value),
            Value::Object(_) if value.is_object() => {
                *existing = Value::Array(vec![existing.take(), value]);
                Ok(())
            }
            // Checking the last element suffices, because only blocks follow blocks. Checking all
            // would take quadratic time.
            Value::Array(list) if value.is_object() && list.last().is_none_or(Value::is_object) => {
                list.push(nested(labels, value));
                Ok(())
            }
            _ => self.repeat_setting(existing, key, value),
        }
    }

    /// Handles a setting that is given again: two lists are joined, and a plain value replaces
    /// another. Values of different forms are an error.
    fn repeat_setting(
        &mut self,
        existing: &mut Value,
        key: Key,
        value: Value,
    ) -> Result<(), Error> {
        match (existing, value) {
            (Value::Array(list), Value::Array(more)) => list.extend(more),
            (Value::Array(_) | Value::Object(_), _) | (_, Value::Array(_) | Value::Object(_)) => {
                return Err(Error::Twice {
                    at: self.lexer.position(key.at),
                    name: key.name,
                });
            }
            (existing, value) => *existing = value,
        }

        if self.repeated.is_none() {
            self.repeated = Some((self.lexer.position(key.at), key.name));
        }
        Ok(())
    }
}

/// The value inside one object for each label.
fn nested(labels: Vec<Key>, value: Value) -> Value {
    labels.into_iter().rev().fold(value, |inner, label| {
        Value::Object(Map::from_iter([(label.name, inner)]))
    })
}
