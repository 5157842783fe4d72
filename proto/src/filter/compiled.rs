//! A filter for one row type.

use std::fmt;
use std::marker::PhantomData;

use super::bind::bind;
use super::error::Error;
use super::expression::Expression;
use super::predicate::Predicate;
use super::schema::Fields;

/// An expression bound to the row type `R`.
///
/// Cheap to evaluate and safe to share between threads; created once for each request by
/// [`Filter::parse`].
pub struct Filter<R: ?Sized> {
    predicate: Predicate,
    rows: PhantomData<fn(&R)>,
}

impl<R: Fields> Filter<R> {
    /// Parses an expression and binds it to the fields of `R`. An empty text matches every row.
    ///
    /// # Errors
    ///
    /// [`Error`] when the text is not an expression, exceeds a limit of this module, names a field
    /// that `R` does not have, or uses an operator that the field does not support.
    pub fn parse(text: &str) -> Result<Self, Error> {
        if text.is_empty() {
            return Ok(Self::all());
        }
        Self::bind(&Expression::parse(text)?)
    }

    /// Binds a parsed expression, so that one text can be applied to several row types.
    ///
    /// # Errors
    ///
    /// [`Error`] as for [`Filter::parse`], without the errors of syntax.
    pub fn bind(expression: &Expression) -> Result<Self, Error> {
        Ok(Self {
            predicate: bind(expression, R::schema())?,
            rows: PhantomData,
        })
    }

    /// Returns the filter that keeps every row.
    #[must_use]
    pub fn all() -> Self {
        Self {
            predicate: Predicate::All(Vec::new()),
            rows: PhantomData,
        }
    }

    /// Returns the filter that keeps no row.
    #[must_use]
    pub fn none() -> Self {
        Self {
            predicate: Predicate::Any(Vec::new()),
            rows: PhantomData,
        }
    }

    /// Returns whether the row satisfies the expression.
    #[must_use]
    pub fn matches(&self, row: &R) -> bool {
        self.predicate.holds(row)
    }

    /// Returns whether a row of any type with the same schema satisfies the expression: for rows
    /// that borrow their values and so have a different type for each lifetime. With another
    /// schema the result is meaningless.
    #[must_use]
    pub fn matches_like(&self, row: &dyn Fields) -> bool {
        self.predicate.holds(row)
    }
}

impl<R: ?Sized> fmt::Debug for Filter<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Filter").field(&self.predicate).finish()
    }
}
