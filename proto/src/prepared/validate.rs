//! The rules for a definition that need no other row, and values derived from it.

use super::definition::{InvalidQuery, QueryDefinition};
use super::template::Pattern;
use crate::duration::GoDuration;
use crate::name::NAME_MAX;

/// The only supported type of template.
const NAME_PREFIX_MATCH: &str = "name_prefix_match";

impl QueryDefinition {
    /// Returns whether it is a template.
    #[must_use]
    pub fn is_template(&self) -> bool {
        !self.template.kind.is_empty()
    }

    /// The TTL of DNS answers in seconds, if given.
    #[must_use]
    pub fn dns_ttl(&self) -> Option<u32> {
        let ttl = GoDuration::parse(&self.dns.ttl).ok()?.to_std();
        Some(u32::try_from(ttl.as_secs()).unwrap_or(u32::MAX))
    }

    /// Checks every rule that does not depend on other rows.
    ///
    /// # Errors
    /// Names the field and what is wrong.
    pub fn validate(&self) -> Result<(), InvalidQuery> {
        let fail = |text: String| Err(InvalidQuery(text));
        if self.service.service.is_empty() {
            return fail("Must provide a Service name to query".to_owned());
        }
        for (field, text) in [
            ("Name", &self.name),
            ("Service", &self.service.service),
            ("Near", &self.service.near),
        ] {
            if text.len() > NAME_MAX || text.chars().any(char::is_control) {
                return fail(format!(
                    "Bad {field}: at most {NAME_MAX} bytes without control characters are accepted"
                ));
            }
        }
        let service = &self.service;
        if !service.sameness_group.is_empty() || !service.peer.is_empty() {
            return fail(
                "Bad Peer or SamenessGroup: there are no peers of this cluster".to_owned(),
            );
        }
        if service.failover.nearest_n < 0 {
            return fail(format!(
                "Bad NearestN '{}', must be >= 0",
                service.failover.nearest_n
            ));
        }
        if !service.failover.targets.is_empty()
            && (service.failover.nearest_n != 0 || !service.failover.datacenters.is_empty())
        {
            return fail("Targets cannot be populated with NearestN or Datacenters".to_owned());
        }
        if !self.dns.ttl.is_empty() {
            match GoDuration::parse(&self.dns.ttl) {
                Err(error) => return fail(format!("Bad DNS TTL '{}': {error}", self.dns.ttl)),
                Ok(ttl) if ttl.0 < 0 => {
                    return fail(format!("DNS TTL '{}', must be >=0", self.dns.ttl));
                }
                Ok(_) => {}
            }
        }
        match self.template.kind.as_str() {
            "" if !self.template.regexp.is_empty() => {
                return fail(format!(
                    "Bad Template.Regexp: it needs Template.Type '{NAME_PREFIX_MATCH}'"
                ));
            }
            "" => {}
            NAME_PREFIX_MATCH => self.pattern()?.check(service)?,
            other => {
                let other: String = other.chars().take(64).collect();
                return fail(format!(
                    "Bad Template.Type '{other}': only '{NAME_PREFIX_MATCH}' is accepted"
                ));
            }
        }
        Ok(())
    }

    /// The compiled regular expression of a template.
    ///
    /// # Errors
    /// When the expression is invalid or too large.
    pub fn pattern(&self) -> Result<Pattern, InvalidQuery> {
        Pattern::new(&self.template)
    }
}

/// Returns the id in its stored form, if the text is a UUID.
#[must_use]
pub fn uuid_form(text: &str) -> Option<String> {
    let is_dash = |place: usize| matches!(place, 8 | 13 | 18 | 23);
    let fits = |(place, byte): (usize, u8)| {
        if is_dash(place) {
            byte == b'-'
        } else {
            byte.is_ascii_hexdigit()
        }
    };
    (text.len() == 36 && text.bytes().enumerate().all(fits)).then(|| text.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::super::definition::CapturedToken;
    use super::*;

    fn check(body: &str, expect: Result<(), &str>) {
        let definition: QueryDefinition = serde_json::from_str(body).unwrap();
        let definition = QueryDefinition {
            id: "0a000000-0000-0000-0000-00000000000b".to_owned(),
            ..definition
        };
        let found = definition.validate().map_err(|error| error.0);
        assert_eq!(found, expect.map_err(str::to_owned), "{body}");
    }

    #[test]
    fn rules_of_a_definition() {
        check(r#"{"Service":{"Service":"web"}}"#, Ok(()));
        check(
            r#"{"Name":"q"}"#,
            Err("Must provide a Service name to query"),
        );
        check(
            r#"{"Service":{"Service":"web"},"DNS":{"TTL":"10s"}}"#,
            Ok(()),
        );
        check(
            r#"{"Service":{"Service":"web"},"DNS":{"TTL":"-10s"}}"#,
            Err("DNS TTL '-10s', must be >=0"),
        );
        check(
            r#"{"Service":{"Service":"web","Failover":{"NearestN":-1}}}"#,
            Err("Bad NearestN '-1', must be >= 0"),
        );
        check(
            r#"{"Service":{"Service":"web"},"Template":{"Type":"odd"}}"#,
            Err("Bad Template.Type 'odd': only 'name_prefix_match' is accepted"),
        );
        check(
            r#"{"Service":{"Service":"web"},"Template":{"Regexp":"x"}}"#,
            Err("Bad Template.Regexp: it needs Template.Type 'name_prefix_match'"),
        );
    }

    #[test]
    fn a_captured_token_is_not_printed() {
        let definition = QueryDefinition {
            token: CapturedToken("secret".to_owned()),
            ..QueryDefinition::default()
        };
        assert!(!format!("{definition:?}").contains("secret"));
    }
}
