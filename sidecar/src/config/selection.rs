//! Which instances an upstream calls: all of a service, or those of a tag, a filter or a prepared
//! query.

use callboard::balance::EndpointFilter;
use callboard::route::{RuleError, Subset};
use callboard_proto::config_entry::Subset as SubsetEntry;

/// The conditions on the instances of an upstream. An instance must meet all that are set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Selection {
    /// A tag, in any case.
    pub tag: Option<String>,
    /// A filter expression on the rows of `/v1/health/service`.
    pub filter: Option<String>,
    /// The name or id of a prepared query, whose result replaces the instances of the service.
    pub query: Option<String>,
    /// The name of the port to call instead of the default one.
    pub port: Option<String>,
}

impl Selection {
    /// Returns the name under which the SDK finds the instances.
    pub(crate) fn source(&self, service: &str) -> String {
        let source = match &self.query {
            Some(query) => format!("{query}{}", callboard::watch::QUERY_SUFFIX),
            None => service.to_owned(),
        };
        self.port
            .as_ref()
            .map(|port| callboard::watch::at_port(&source, port))
            .unwrap_or(source)
    }

    /// Compiles the tag and the filter; none if neither is set.
    ///
    /// # Errors
    /// What is wrong with the filter.
    pub(crate) fn condition(&self, service: &str) -> Result<Option<EndpointFilter>, String> {
        let name = match (&self.tag, &self.filter) {
            (None, None) => return Ok(None),
            (Some(tag), None) => format!("tag {tag}"),
            (None, Some(filter)) => format!("filter {filter}"),
            (Some(tag), Some(filter)) => format!("tag {tag}, filter {filter}"),
        };
        let compile = |filter| {
            Subset::new(
                service,
                "",
                &SubsetEntry {
                    filter,
                    only_passing: false,
                },
            )
        };
        let subset = self
            .filter
            .clone()
            .map(compile)
            .transpose()
            .map_err(|error| match error {
                RuleError::Filter { reason, .. } => reason,
                other => other.to_string(),
            })?;
        let tag = self.tag.as_deref().map(EndpointFilter::tag);
        Ok(Some(EndpointFilter::new(&name, move |endpoint| {
            tag.as_ref().is_none_or(|tag| tag.meets(endpoint))
                && subset.as_ref().is_none_or(|subset| subset.holds(endpoint))
        })))
    }
}
