//! Parses tokens to a syntax tree, by recursive descent with one token of lookahead.
//!
//! Precedence, ascending: `or`, `and`, `not`, comparisons. Whether an operand is a selector or a
//! value is known only after its operator, so both interpretations are kept until then. Fields are
//! not checked here.

use std::mem::take;

use super::error::Error;
use super::expression::{Comparison, Expression, Literal, Operator, Selector};
use super::lexer::{Lexer, Token, TokenKind};
use super::limits::{DEPTH_MAX, TEXT_BYTES_MAX};

impl Expression {
    /// Parses the text of an expression, independent of any row type.
    ///
    /// # Errors
    ///
    /// [`Error::TooLong`], [`Error::TooDeep`] and [`Error::Syntax`].
    pub fn parse(text: &str) -> Result<Self, Error> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(Error::TooLong { bytes: text.len() });
        }
        let mut lexer = Lexer::new(text);
        let ahead = lexer.next()?;
        let mut parser = Parser { lexer, ahead };
        let expression = parser.any(0)?;
        match parser.ahead.kind {
            TokenKind::End => Ok(expression),
            _ => Err(parser.expected("\"and\", \"or\" or the end of the expression")),
        }
    }
}

struct Parser<'t> {
    lexer: Lexer<'t>,
    ahead: Token<'t>,
}

impl<'t> Parser<'t> {
    fn expected(&self, expected: &'static str) -> Error {
        self.lexer.expected(self.ahead.at, expected)
    }

    fn advance(&mut self) -> Result<TokenKind<'t>, Error> {
        let next = self.lexer.next()?;
        Ok(std::mem::replace(&mut self.ahead, next).kind)
    }

    /// Consumes the keyword if it comes next, and returns whether it did.
    fn eat_keyword(&mut self, word: &str) -> Result<bool, Error> {
        let found = matches!(&self.ahead.kind, TokenKind::Path { text, .. } if *text == word);
        if found {
            self.advance()?;
        }
        Ok(found)
    }

    /// Reads terms joined by `or`.
    fn any(&mut self, depth: usize) -> Result<Expression, Error> {
        let first = self.all(depth)?;
        let mut terms = vec![first];
        while self.eat_keyword("or")? {
            terms.push(self.all(depth)?);
        }
        Ok(join_terms(terms, Expression::Any))
    }

    /// Reads terms joined by `and`.
    fn all(&mut self, depth: usize) -> Result<Expression, Error> {
        let first = self.unary(depth)?;
        let mut terms = vec![first];
        while self.eat_keyword("and")? {
            terms.push(self.unary(depth)?);
        }
        Ok(join_terms(terms, Expression::All))
    }

    /// Reads a negation, an expression in parentheses, or a comparison.
    fn unary(&mut self, depth: usize) -> Result<Expression, Error> {
        if depth > DEPTH_MAX {
            return Err(self.lexer.too_deep(self.ahead.at));
        }

        if self.eat_keyword("not")? {
            return Ok(Expression::Not(Box::new(self.unary(depth + 1)?)));
        }
        if self.ahead.kind == TokenKind::Open {
            self.advance()?;
            let inner = self.any(depth + 1)?;
            if self.ahead.kind != TokenKind::Close {
                return Err(self.expected("\"and\", \"or\" or \")\""));
            }
            self.advance()?;
            return Ok(inner);
        }
        Ok(Expression::Compare(self.comparison()?))
    }

    /// Reads an operand, an operator, and the second operand if the operator has one.
    fn comparison(&mut self) -> Result<Comparison, Error> {
        let left = self.operand("a selector, a value, \"not\" or \"(\"")?;
        let (kind, negated) = self.operator()?;

        let (selector, operator) = match kind {
            OperatorKind::Equal => (self.selector(left)?, Operator::Equal(self.value()?)),
            OperatorKind::Contains => (self.selector(left)?, Operator::In(self.value()?)),
            OperatorKind::Matches => (self.selector(left)?, Operator::Matches(self.value()?)),
            OperatorKind::Empty => (self.selector(left)?, Operator::Empty),
            // Only `in` has the selector on its right.
            OperatorKind::In => {
                let right = self.operand("a selector")?;
                (self.selector(right)?, Operator::In(left.value))
            }
        };
        Ok(Comparison {
            selector,
            operator,
            negated,
        })
    }

    /// Consumes the operator of a comparison in a `?filter=` expression, which has up to three
    /// tokens. Returns its positive form and whether it is negated: `!=` is `(Equal, true)`.
    fn operator(&mut self) -> Result<(OperatorKind, bool), Error> {
        const EXPECTED: &str =
            "\"!=\", \"==\", \"contains\", \"in\", \"is\", \"matches\" or \"not\"";

        if matches!(self.ahead.kind, TokenKind::Equal | TokenKind::NotEqual) {
            let negated = self.advance()? == TokenKind::NotEqual;
            return Ok((OperatorKind::Equal, negated));
        }

        // `not` is the second word of `is not empty`, but the first word of `not in`,
        // `not contains` and `not matches`.
        if self.eat_keyword("is")? {
            let negated = self.eat_keyword("not")?;
            return if self.eat_keyword("empty")? {
                Ok((OperatorKind::Empty, negated))
            } else if negated {
                Err(self.expected("\"empty\""))
            } else {
                Err(self.expected("\"empty\" or \"not empty\""))
            };
        }

        let negated = self.eat_keyword("not")?;
        if self.eat_keyword("in")? {
            Ok((OperatorKind::In, negated))
        } else if self.eat_keyword("contains")? {
            Ok((OperatorKind::Contains, negated))
        } else if self.eat_keyword("matches")? {
            Ok((OperatorKind::Matches, negated))
        } else if negated {
            Err(self.expected("\"contains\", \"in\" or \"matches\""))
        } else {
            Err(self.expected(EXPECTED))
        }
    }

    /// Reads a token that may be a selector, a value, or either. `expected` is for the error if it
    /// is neither.
    fn operand(&mut self, expected: &'static str) -> Result<Operand, Error> {
        let at = self.ahead.at;
        // The token is consumed below, so its contents can be moved out.
        let (text, selector) = match &mut self.ahead.kind {
            TokenKind::Path { text, parts } => ((*text).to_owned(), Some(Selector(take(parts)))),
            TokenKind::Text(text) => {
                let selector = pointer(text);
                (take(text), selector)
            }
            TokenKind::Number(text) => ((*text).to_owned(), None),
            TokenKind::Equal
            | TokenKind::NotEqual
            | TokenKind::Open
            | TokenKind::Close
            | TokenKind::End => return Err(self.expected(expected)),
        };

        self.advance()?;
        Ok(Operand {
            at,
            value: Literal(text),
            selector,
        })
    }

    fn value(&mut self) -> Result<Literal, Error> {
        Ok(self
            .operand("a value: a word, a number or a quoted string")?
            .value)
    }

    fn selector(&self, operand: Operand) -> Result<Selector, Error> {
        operand
            .selector
            .ok_or_else(|| self.lexer.expected(operand.at, "a selector"))
    }
}

/// An operator without its negation and its operands.
enum OperatorKind {
    Equal,
    In,
    Contains,
    Matches,
    Empty,
}

/// One side of a comparison, in both of its readings.
struct Operand {
    /// The byte offset at which it begins.
    at: usize,
    value: Literal,
    /// `None` if it cannot be read as a selector.
    selector: Option<Selector>,
}

/// Combines terms with `join`; a single term stands for itself.
fn join_terms(mut terms: Vec<Expression>, join: fn(Vec<Expression>) -> Expression) -> Expression {
    if terms.len() == 1 {
        terms.remove(0)
    } else {
        join(terms)
    }
}

/// Reads a JSON pointer (RFC 6901): `/Meta/a~1b` is `Meta`, then `a/b`.
fn pointer(text: &str) -> Option<Selector> {
    let parts = text
        .strip_prefix('/')?
        .split('/')
        .map(|part| part.replace("~1", "/").replace("~0", "~"));
    Some(Selector(parts.collect()))
}
