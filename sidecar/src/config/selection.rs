//! Which instances an upstream calls: all of a service, or those of a tag, a filter or a prepared
//! query, or a single one.

use callboard::balance::EndpointFilter;
use callboard::call::route::RuleError;
use callboard::internal::route::Subset;
use callboard_proto::config_entry::Subset as SubsetEntry;
use serde::Serialize;

/// The conditions on the instances of an upstream. An instance must meet all that are set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Selection {
    /// A tag, in any case.
    pub(crate) tag: Option<String>,
    /// The ID of the one instance to call, whatever its health.
    pub(crate) instance: Option<String>,
    /// A filter expression on the rows of `/v1/health/service`.
    pub(crate) filter: Option<String>,
    /// The name or id of a prepared query, whose result replaces the instances of the service.
    pub(crate) query: Option<String>,
    /// The name of the port to call instead of the default one.
    pub(crate) port: Option<String>,
    /// The host name by which the application calls the upstream. An instance with this address is
    /// left out, because a call to it would return to the sidecar.
    #[serde(skip)]
    pub(crate) fixed_name: Option<String>,
}

/// What is wrong with a filter expression.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct InvalidFilter {
    reason: String,
}

impl Selection {
    /// Returns the name under which the SDK finds the instances.
    pub(crate) fn source(&self, service: &str) -> String {
        let source = match &self.query {
            Some(query) => format!("{query}{}", callboard::internal::name::QUERY_SUFFIX),
            None => service.to_owned(),
        };
        match &self.port {
            Some(port) => callboard::watch::at_port(&source, port),
            None => source,
        }
    }

    /// Compiles the conditions on a single instance; none if there is none.
    pub(crate) fn condition(&self, service: &str) -> Result<Option<EndpointFilter>, InvalidFilter> {
        let mut conditions = Vec::from_iter(self.tag.as_deref().map(EndpointFilter::tag));
        if let Some(id) = self.instance.clone() {
            let name = format!("instance {id}");
            conditions.push(EndpointFilter::new(&name, move |it| it.id() == id));
        }
        if let Some(filter) = &self.filter {
            let subset = compile_filter(service, filter)?;
            let name = format!("filter {filter}");
            conditions.push(EndpointFilter::new(&name, move |it| subset.holds(it)));
        }
        if let Some(own) = self.fixed_name.clone() {
            let name = format!("an address other than {own}");
            conditions.push(EndpointFilter::new(&name, move |it| {
                !it.host().eq_ignore_ascii_case(&own)
            }));
        }
        Ok(conditions.into_iter().reduce(EndpointFilter::and))
    }
}

/// Compiles a filter expression, as the SDK does for a subset in the registry's rules.
fn compile_filter(service: &str, filter: &str) -> Result<Subset, InvalidFilter> {
    let entry = SubsetEntry {
        filter: filter.to_owned(),
        only_passing: false,
    };
    Subset::new(service, "", &entry).map_err(|error| {
        let reason = match error {
            // The whole error would name a subset, which the settings do not have.
            RuleError::Filter { reason, .. } => reason,
            other => other.to_string(),
        };
        InvalidFilter { reason }
    })
}
