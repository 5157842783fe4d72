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
        self.validate_names()?;
        self.validate_destinations()?;
        self.validate_dns_ttl()?;
        self.validate_template()
    }

    fn validate_names(&self) -> Result<(), InvalidQuery> {
        if self.service.service.is_empty() {
            return invalid("Must provide a Service name to query");
        }

        for (field, text) in [
            ("Name", &self.name),
            ("Service", &self.service.service),
            ("Near", &self.service.near),
        ] {
            if text.len() > NAME_MAX || text.chars().any(char::is_control) {
                return invalid(format!(
                    "Bad {field}: at most {NAME_MAX} bytes without control characters are accepted"
                ));
            }
        }
        Ok(())
    }

    /// Checks the fields that send the query to other clusters or datacenters.
    fn validate_destinations(&self) -> Result<(), InvalidQuery> {
        if !self.service.sameness_group.is_empty() || !self.service.peer.is_empty() {
            return invalid("Bad Peer or SamenessGroup: there are no peers of this cluster");
        }

        let failover = &self.service.failover;
        if failover.nearest_n < 0 {
            return invalid(format!(
                "Bad NearestN '{}', must be >= 0",
                failover.nearest_n
            ));
        }
        let selects_datacenters = failover.nearest_n != 0 || !failover.datacenters.is_empty();
        if selects_datacenters && !failover.targets.is_empty() {
            return invalid("Targets cannot be populated with NearestN or Datacenters");
        }
        Ok(())
    }

    fn validate_dns_ttl(&self) -> Result<(), InvalidQuery> {
        let text = &self.dns.ttl;
        if text.is_empty() {
            return Ok(());
        }
        match GoDuration::parse(text) {
            Err(error) => invalid(format!("Bad DNS TTL '{text}': {error}")),
            Ok(ttl) if ttl.0 < 0 => invalid(format!("DNS TTL '{text}', must be >=0")),
            Ok(_) => Ok(()),
        }
    }

    fn validate_template(&self) -> Result<(), InvalidQuery> {
        match self.template.kind.as_str() {
            "" if self.template.regexp.is_empty() => Ok(()),
            "" => invalid(format!(
                "Bad Template.Regexp: it needs Template.Type '{NAME_PREFIX_MATCH}'"
            )),
            NAME_PREFIX_MATCH => self.pattern()?.check(&self.service),
            other => invalid(format!(
                "Bad Template.Type '{other:.64}': only '{NAME_PREFIX_MATCH}' is accepted"
            )),
        }
    }

    /// The compiled regular expression of a template.
    ///
    /// # Errors
    /// When the expression is invalid or too large.
    pub fn pattern(&self) -> Result<Pattern, InvalidQuery> {
        Pattern::new(&self.template)
    }
}

fn invalid(message: impl Into<String>) -> Result<(), InvalidQuery> {
    Err(InvalidQuery(message.into()))
}

/// Returns the id in its stored form, if the text is a UUID.
#[must_use]
pub fn uuid_form(text: &str) -> Option<String> {
    let is_uuid = text.len() == 36
        && text.bytes().enumerate().all(|(index, byte)| match index {
            8 | 13 | 18 | 23 => byte == b'-',
            _ => byte.is_ascii_hexdigit(),
        });
    is_uuid.then(|| text.to_ascii_lowercase())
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
