//! Takes apart the name that a caller uses, such as `primary.db.service.consul`, as the SDK does.

use callboard::balance::{BalancerSettings, Endpoint};
use callboard::internal::EndpointExt as _;
use callboard::internal::name::{QUERY_SUFFIX, Selector, parse_host};
use callboard_proto::{ports, spill};

/// What a name selects.
#[derive(Debug)]
pub struct Called {
    /// The service or the prepared query, with its datacenter if that is another one.
    pub service: String,
    port: Option<String>,
    selector: Selector,
}

/// A prepared query that a name selects.
#[derive(Debug)]
pub struct Query {
    /// Its name or id.
    pub name: String,
    /// The datacenter that executes it, if the name has one.
    pub datacenter: Option<String>,
}

impl Called {
    /// Parses a name as a caller in `own_datacenter` does.
    ///
    /// # Errors
    /// If the SDK refuses the name.
    pub fn parse(name: &str, own_datacenter: &str) -> Result<Self, callboard::Error> {
        let selector = Selector::parse(name)?;
        let (service, port) = ports::split(&selector.service);

        // Rules apply to a name with the caller's own datacenter too.
        let service = match spill::split(service) {
            (local, Some(datacenter)) if datacenter.eq_ignore_ascii_case(own_datacenter) => local,
            _ => service,
        };
        Ok(Self {
            service: service.to_owned(),
            port: port.map(str::to_owned),
            selector,
        })
    }

    /// Returns the prepared query, if the name is that of one.
    #[must_use]
    pub fn query(&self) -> Option<Query> {
        // Any other name is that of a service.
        let host = parse_host(&self.service, "consul").ok()?;
        Some(Query {
            name: host.service.as_str().strip_suffix(QUERY_SUFFIX)?.to_owned(),
            datacenter: host.datacenter,
        })
    }

    /// Returns the default settings of a balancer, with the tag of the name.
    pub(crate) fn settings(&self) -> BalancerSettings {
        self.selector.narrow(BalancerSettings::default())
    }

    /// Returns an instance at the port of the name; none if it lacks that port.
    pub(crate) fn at_port(&self, endpoint: Endpoint) -> Option<Endpoint> {
        match &self.port {
            Some(port) => endpoint.at_port(port),
            None => Some(endpoint),
        }
    }

    /// Says which part of the name an instance does not match, if any.
    pub(crate) fn mismatch(&self, endpoint: &Endpoint) -> Option<String> {
        if let Some(port) = &self.port
            && endpoint.at_port(port).is_none()
        {
            return Some(format!("lacks the port {port}"));
        }

        let tag = self.settings().only?;
        (!tag.meets(endpoint)).then(|| format!("lacks the {}", tag.name()))
    }
}
