//! Templates: one definition that matches every name with a prefix.
//!
//! Texts below `Service` may contain `${name.full}`, `${name.prefix}`, `${name.suffix}`,
//! `${match(N)}` and `${agent.segment}`; `$${` is a literal `${`. The same name always produces the
//! same query.

use regex::{Regex, RegexBuilder};
use serde_json::Value;

use super::definition::{InvalidQuery, QueryDefinition, QueryService, QueryTemplate};
use crate::text::clip;

/// The maximum length of an expression, in bytes.
const REGEXP_MAX: usize = 1024;
/// The maximum size of a compiled expression, in bytes.
const COMPILED_MAX: usize = 256 * 1024;
/// The maximum length of a rendered text, in bytes.
const TEXT_MAX: usize = 16 * 1024;

/// The compiled regular expression of a template.
#[derive(Debug, Clone)]
pub struct Pattern(Option<Regex>);

/// The values of the variables.
struct Names<'a> {
    full: &'a str,
    prefix: &'a str,
    /// The matched groups, starting with the whole match.
    groups: Vec<&'a str>,
}

impl Pattern {
    pub(super) fn new(template: &QueryTemplate) -> Result<Pattern, InvalidQuery> {
        let text = &template.regexp;
        if text.is_empty() {
            return Ok(Pattern(None));
        }
        if text.len() > REGEXP_MAX {
            let length = text.len();
            return Err(InvalidQuery(format!(
                "Bad Regexp: {length} bytes given; at most {REGEXP_MAX} are accepted"
            )));
        }

        let compiled = RegexBuilder::new(text)
            .size_limit(COMPILED_MAX)
            .dfa_size_limit(COMPILED_MAX)
            .build();
        compiled
            .map(|regex| Pattern(Some(regex)))
            .map_err(|error| InvalidQuery(format!("Bad Regexp: {error}")))
    }

    /// Checks that every text of a template can be rendered.
    pub(super) fn check(&self, service: &QueryService) -> Result<(), InvalidQuery> {
        let names = Names {
            full: "",
            prefix: "",
            groups: Vec::new(),
        };
        fill(service, &names).map(|_| ())
    }

    /// Renders the query for a name that starts with the template's prefix.
    ///
    /// # Errors
    /// When a rendered text is too long.
    pub fn render(
        &self,
        template: &QueryDefinition,
        name: &str,
    ) -> Result<QueryDefinition, InvalidQuery> {
        let captures = self.0.as_ref().and_then(|regex| regex.captures(name));
        let groups = captures.iter().flat_map(|captures| captures.iter());
        let names = Names {
            full: name,
            prefix: &template.name,
            groups: groups
                .map(|group| group.map_or("", |group| group.as_str()))
                .collect(),
        };

        let mut service = fill(&template.service, &names)?;
        if template.template.remove_empty_tags {
            // `!` alone is the negation of an empty tag.
            service.tags.retain(|tag| !tag.is_empty() && tag != "!");
        }
        Ok(QueryDefinition {
            service,
            ..template.clone()
        })
    }
}

/// Renders every text below the service.
fn fill(service: &QueryService, names: &Names<'_>) -> Result<QueryService, InvalidQuery> {
    // In the JSON form, one walk reaches the texts of all fields.
    let mut value = serde_json::to_value(service).map_err(bad_template)?;
    fill_value(&mut value, names)?;
    serde_json::from_value(value).map_err(bad_template)
}

fn bad_template(reason: impl std::fmt::Display) -> InvalidQuery {
    InvalidQuery(format!("Bad template: {reason}"))
}

fn fill_value(value: &mut Value, names: &Names<'_>) -> Result<(), InvalidQuery> {
    match value {
        Value::String(text) => *text = fill_text(text, names)?,
        Value::Array(items) => {
            for item in items {
                fill_value(item, names)?;
            }
        }
        Value::Object(fields) => {
            for field in fields.values_mut() {
                fill_value(field, names)?;
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
    Ok(())
}

/// Renders one text of a prepared query template, such as the service name `${name.suffix}`, by
/// replacing each `${variable}`. `names` has the values, which come from the requested query name.
fn fill_text(text: &str, names: &Names<'_>) -> Result<String, InvalidQuery> {
    let mut filled = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("${") {
        // `$${` is the escape for a literal `${`.
        if let Some(before) = before.strip_suffix('$') {
            filled.push_str(before);
            filled.push_str("${");
            rest = after;
            continue;
        }

        let Some((variable, after_variable)) = after.split_once('}') else {
            return Err(InvalidQuery(format!(
                "Bad template {:?}: ${{ without its }}",
                clip(text)
            )));
        };
        let Some(value) = names.value_of(variable.trim()) else {
            return Err(bad_template(format_args!(
                "unknown {:?}; name.full, name.prefix, name.suffix, match(N) and agent.segment \
                 are accepted",
                clip(variable)
            )));
        };

        filled.push_str(before);
        filled.push_str(value);
        rest = after_variable;
        // A text with many variables could expand a long name to a huge string. So the limit is
        // checked after each variable, before more memory is used.
        if filled.len() > TEXT_MAX {
            return Err(bad_template(format_args!(
                "a text becomes longer than {TEXT_MAX} bytes"
            )));
        }
    }

    filled.push_str(rest);
    Ok(filled)
}

impl<'a> Names<'a> {
    /// Returns the value of a variable; `None` for an unknown one. A group that did not match is
    /// empty.
    fn value_of(&self, variable: &str) -> Option<&'a str> {
        match variable {
            "name.full" => Some(self.full),
            // Taken from the requested name, whose case may differ from the template's.
            "name.prefix" => Some(self.full.get(..self.prefix.len()).unwrap_or_default()),
            "name.suffix" => Some(self.full.get(self.prefix.len()..).unwrap_or_default()),
            // Only the default network segment exists, which has no name.
            "agent.segment" => Some(""),
            _ => {
                let argument = variable.strip_prefix("match(")?.strip_suffix(')')?;
                let group: usize = argument.trim().parse().ok()?;
                Some(self.groups.get(group).copied().unwrap_or_default())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn template(regexp: &str, service: &str) -> QueryDefinition {
        QueryDefinition {
            name: "geo-".to_owned(),
            template: QueryTemplate {
                kind: "name_prefix_match".to_owned(),
                regexp: regexp.to_owned(),
                remove_empty_tags: true,
            },
            service: QueryService {
                service: service.to_owned(),
                tags: vec!["${match(2)}".to_owned(), "!${match(9)}".to_owned()],
                ..QueryService::default()
            },
            ..QueryDefinition::default()
        }
    }

    fn render(regexp: &str, service: &str, name: &str) -> Result<(String, Vec<String>), String> {
        let template = template(regexp, service);
        let made = template
            .pattern()
            .and_then(|pattern| pattern.render(&template, name));
        made.map(|made| (made.service.service, made.service.tags))
            .map_err(|error| error.0)
    }

    #[test]
    fn texts_are_filled_in() {
        let check = |service: &str, expect: &str| {
            let made = render("^geo-(.*?)-([^-]+)$", service, "geo-db-master").unwrap();
            assert_eq!(
                made,
                (expect.to_owned(), vec!["master".to_owned()]),
                "{service}"
            );
        };
        check("${match(1)}", "db");
        check("${match(0)}", "geo-db-master");
        check("x${match(7)}y", "xy");
        check("${name.full}", "geo-db-master");
        check("${ name.prefix }|${name.suffix}", "geo-|db-master");
        check("[${agent.segment}]", "[]");
        check("$${name.full}", "${name.full}");
        check("a$b", "a$b");
    }

    #[test]
    fn a_name_that_does_not_match_leaves_groups_empty() {
        assert_eq!(
            render("^geo-x$", "s${match(0)}", "geo-y"),
            Ok(("s".to_owned(), Vec::new()))
        );
    }

    #[test]
    fn an_error_explains_the_invalid_template() {
        let check = |regexp: &str, service: &str, expect: &str| {
            let error = template(regexp, service).validate().unwrap_err().0;
            assert!(error.starts_with(expect), "{error}");
        };
        check("(", "web", "Bad Regexp: ");
        check("(a{100}){1000}", "web", "Bad Regexp: ");
        check("", "${nope}", "Bad template: unknown \"nope\"");
        check(
            "",
            "${name.full",
            "Bad template \"${name.full\": ${ without its }",
        );
    }

    proptest! {
        #[test]
        fn no_text_panics(regexp in ".{0,20}", service in "[a-z${}().0-9]{0,30}", name in ".{0,30}") {
            let _ = template(&regexp, &service).validate();
            let _ = render(&regexp, &service, &name);
        }
    }
}
