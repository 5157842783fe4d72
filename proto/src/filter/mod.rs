//! Consul's `?filter=` language.
//!
//! A filter is compiled in three steps: `lexer` produces tokens, `parser` an [`Expression`] that is
//! independent of any row type, and `bind` checks it against the [`Schema`] of one row type. An
//! unknown field or a value of the wrong kind is therefore an error even without rows. The
//! resulting [`Filter`] evaluates rows without allocating.
//!
//! `rows` defines the fields of each row type, [`shapes`] those of rows that are filtered in their
//! JSON form. The control node calls [`Filter::parse`] once for each request. `limits` contains
//! every limit on text from clients.

mod bind;
mod compiled;
mod error;
mod expression;
mod lexer;
mod limits;
mod parser;
mod predicate;
pub(crate) mod rows;
mod schema;
pub mod shapes;

#[cfg(test)]
mod tests;

pub use compiled::Filter;
pub use error::Error;
pub use expression::{Comparison, Expression, Literal, Operator, Selector};
pub use limits::{DEPTH_MAX, PATTERN_BYTES_MAX, PATTERNS_MAX, TEXT_BYTES_MAX};
pub use schema::{Field, Fields, Keyed, Kind, Leaf, Many, Schema, Value};
pub use shapes::{Document, Shape};
