//! Checks an expression against the fields of a row type and compiles it to a predicate.
//!
//! Every error is found here; the evaluation cannot fail and does not allocate. A negation applies
//! to the whole comparison: for a list, `Checks.Status != critical` means that no check is
//! critical.

use regex::{Regex, RegexBuilder};

use super::error::Error;
use super::expression::{Comparison, Expression, Literal, Operator, Selector};
use super::limits::{PATTERN_BYTES_MAX, PATTERNS_MAX};
use super::predicate::{Check, Predicate, Step};
use super::schema::{Kind, Leaf, Schema};
use crate::api::query::parse_bool;

/// Longer selectors, in bytes, are not compared with known ones for a suggestion; known ones are
/// shorter.
const SUGGEST_BYTES_MAX: usize = 128;

/// The maximum depth of structures that [`list_selectors`] enters.
const KNOWN_DEPTH_MAX: usize = 6;

/// Compiles an expression for rows of this schema.
pub(super) fn bind(expression: &Expression, schema: &'static Schema) -> Result<Predicate, Error> {
    Binder {
        schema,
        patterns: 0,
    }
    .expression(expression)
}

struct Binder {
    schema: &'static Schema,
    /// The number of patterns compiled so far.
    patterns: usize,
}

impl Binder {
    fn expression(&mut self, expression: &Expression) -> Result<Predicate, Error> {
        Ok(match expression {
            Expression::Any(terms) => Predicate::Any(self.terms(terms)?),
            Expression::All(terms) => Predicate::All(self.terms(terms)?),
            Expression::Not(inner) => Predicate::Not(Box::new(self.expression(inner)?)),
            Expression::Compare(comparison) => self.comparison(comparison)?,
        })
    }

    fn terms(&mut self, terms: &[Expression]) -> Result<Vec<Predicate>, Error> {
        terms.iter().map(|term| self.expression(term)).collect()
    }

    fn comparison(&mut self, comparison: &Comparison) -> Result<Predicate, Error> {
        let (path, kind) = resolve(&comparison.selector, self.schema)
            .ok_or_else(|| unknown(&comparison.selector, self.schema))?;
        let check = self.compile_check(comparison, kind)?;
        Ok(Predicate::Compare {
            path,
            check,
            negated: comparison.negated,
        })
    }

    /// Type-checks one comparison of a `?filter=` expression, such as `Port == 80`, and compiles it
    /// to the test that is run on the field's value. `kind` is the type of the field; a `Leaf` is
    /// one without nested fields. The caller applies the negation of `!=` or `not in`.
    ///
    /// [`allowed`] lists the same combinations for the error message, so change both together.
    fn compile_check(&mut self, comparison: &Comparison, kind: Kind) -> Result<Check, Error> {
        use Operator::{Empty, Equal, In, Matches};

        Ok(match (&comparison.operator, kind) {
            // The parser keeps every literal as text, so it is converted to the field's type here.
            (Equal(value), Kind::Leaf(Leaf::Text)) => Check::Text(value.0.clone()),
            (Equal(value), Kind::Leaf(Leaf::Number)) => match value.0.parse() {
                Ok(number) => Check::Number(number),
                Err(_) => return Err(wrong_value(comparison, value, "a whole number")),
            },
            (Equal(value), Kind::Leaf(Leaf::Bool)) => match parse_bool(&value.0) {
                Some(flag) => Check::Bool(flag),
                None => return Err(wrong_value(comparison, value, "true or false")),
            },

            // `in` and `contains` look for a substring, an element of a list, or a key of a map.
            (In(value), Kind::Leaf(Leaf::Text | Leaf::List) | Kind::Map | Kind::ObjectMap(_)) => {
                Check::Contains(value.0.clone())
            }
            (Matches(value), Kind::Leaf(Leaf::Text)) => Check::Matches(self.pattern(value)?),
            (
                Empty,
                Kind::Leaf(Leaf::Text | Leaf::List)
                | Kind::Map
                | Kind::ObjectMap(_)
                | Kind::Objects(_),
            ) => Check::Empty,
            _ => {
                return Err(Error::WrongOperator {
                    selector: comparison.selector.dotted(),
                    operator: comparison.symbol(),
                    allowed: allowed(kind),
                });
            }
        })
    }

    fn pattern(&mut self, value: &Literal) -> Result<Regex, Error> {
        self.patterns += 1;
        if self.patterns > PATTERNS_MAX {
            return Err(Error::TooManyPatterns);
        }

        RegexBuilder::new(&value.0)
            .size_limit(PATTERN_BYTES_MAX)
            .build()
            .map_err(|error| {
                // The engine's errors span several lines; the last one contains the explanation.
                let text = error.to_string();
                let reason = text
                    .lines()
                    .last()
                    .unwrap_or_default()
                    .trim_start_matches("error: ")
                    .to_owned();
                Error::BadPattern {
                    pattern: value.0.clone(),
                    reason,
                }
            })
    }
}

fn wrong_value(comparison: &Comparison, value: &Literal, kind: &'static str) -> Error {
    Error::WrongValue {
        selector: comparison.selector.dotted(),
        value: value.0.clone(),
        kind,
    }
}

/// Names the operators that a kind of field supports.
fn allowed(kind: Kind) -> &'static str {
    match kind {
        Kind::Leaf(Leaf::Text) => "==, !=, in, contains, matches and is empty",
        Kind::Leaf(Leaf::Number | Leaf::Bool) => "== and !=",
        Kind::Leaf(Leaf::List) | Kind::Map | Kind::ObjectMap(_) => "in, contains and is empty",
        Kind::Objects(_) => "is empty; its fields take more",
        Kind::Object(_) => "no operator; its fields do",
    }
}

/// Finds the path that a selector describes, and the kind of its value.
fn resolve(selector: &Selector, schema: &'static Schema) -> Option<(Vec<Step>, Kind)> {
    let mut steps = Vec::with_capacity(selector.0.len());
    // The kind of the value that the steps lead to; `None` is the row itself.
    let mut kind = None;
    for part in &selector.0 {
        let (step, next_kind) = match kind {
            None => field_step(schema, part)?,
            Some(Kind::Object(schema_of) | Kind::Objects(schema_of)) => {
                field_step(schema_of(), part)?
            }
            Some(Kind::Map) => (Step::Key(part.clone()), Kind::Leaf(Leaf::Text)),
            Some(Kind::ObjectMap(schema_of)) => (Step::Key(part.clone()), Kind::Object(schema_of)),
            Some(Kind::Leaf(_)) => return None,
        };
        steps.push(step);
        kind = Some(next_kind);
    }
    Some((steps, kind?))
}

/// Returns the step to the field with this name, and the field's kind.
fn field_step(schema: &'static Schema, name: &str) -> Option<(Step, Kind)> {
    let index = schema.fields.iter().position(|field| field.name == name)?;
    let field = &schema.fields[index];
    Some((Step::Field(index, field.name), field.kind))
}

/// Returns the error for an unknown selector, which suggests the most similar valid one.
fn unknown(selector: &Selector, schema: &'static Schema) -> Error {
    let selector = selector.dotted();
    let mut candidates = Vec::new();
    if selector.len() <= SUGGEST_BYTES_MAX {
        list_selectors(schema, "", 0, &mut candidates);
    }

    let nearest = candidates
        .into_iter()
        .min_by_key(|candidate| crate::spelling::distance(&selector, candidate));
    Error::UnknownSelector { selector, nearest }
}

/// Appends every selector of a schema after `prefix`, with `<any>` for the key of a map.
fn list_selectors(schema: &Schema, prefix: &str, depth: usize, selectors: &mut Vec<String>) {
    for field in schema.fields {
        let name = format!("{prefix}{}", field.name);
        if matches!(field.kind, Kind::Map) {
            selectors.push(format!("{name}.<any>"));
        }
        // No operator applies to a structure itself.
        if !matches!(field.kind, Kind::Object(_)) {
            selectors.push(name.clone());
        }

        let (schema_of, inner_prefix) = match field.kind {
            Kind::Object(schema_of) | Kind::Objects(schema_of) => (schema_of, format!("{name}.")),
            Kind::ObjectMap(schema_of) => (schema_of, format!("{name}.<any>.")),
            Kind::Leaf(_) | Kind::Map => continue,
        };
        if depth < KNOWN_DEPTH_MAX {
            list_selectors(schema_of(), &inner_prefix, depth + 1, selectors);
        }
    }
}
