//! Turns the name that an application calls into a watch and a filter. Pure.

use callboard_proto::{ports, spill};

use super::host::{Host, QUERY_SUFFIX, parse_host};
use crate::balance::{BalancerSettings, EndpointFilter};
use crate::error::Error;

/// The domain of names in the SDK, whatever the domain of the registry's DNS.
pub(crate) const DOMAIN: &str = "consul";

/// The instances that a name stands for.
#[derive(Debug)]
pub struct Selector {
    /// The name of the watch, which includes a datacenter and a named port.
    pub service: String,
    tag: Option<String>,
}

impl Selector {
    /// Parses a name. One without the syntax of the DNS is the name of a service as it is.
    ///
    /// # Errors
    /// None at present: the watch checks the name of its service.
    pub fn parse(name: &str) -> Result<Self, Error> {
        // In a result of `at_port`, dots belong to the name of the service.
        let may_be_host = name.contains('.') && ports::split(name).1.is_none();
        if may_be_host && let Ok(host) = parse_host(name, DOMAIN) {
            return Ok(Self::of_host(host));
        }

        Ok(Self {
            service: name.to_owned(),
            tag: None,
        })
    }

    fn of_host(host: Host) -> Self {
        let Some(datacenter) = &host.datacenter else {
            return Self {
                service: host.service.to_string(),
                tag: host.tag,
            };
        };

        let (service, port) = ports::split(host.service.as_str());
        let mut service = match service.strip_suffix(QUERY_SUFFIX) {
            Some(query) => format!("{query}.query.{datacenter}.{DOMAIN}"),
            None => spill::in_datacenter(service, datacenter),
        };

        // In the name of a watch the port comes last, after the datacenter.
        if let Some(port) = port {
            service = ports::at_port(&service, port);
        }
        Self {
            service,
            tag: host.tag,
        }
    }

    /// Adds the tag to the filter of a balancer.
    #[must_use]
    pub fn narrow(&self, settings: BalancerSettings) -> BalancerSettings {
        match &self.tag {
            Some(tag) => settings.narrowed(EndpointFilter::tag(tag)),
            None => settings,
        }
    }

    /// Returns the name for a watch, which cannot select a tag.
    pub(crate) fn whole_service(self) -> Result<String, Error> {
        let Some(tag) = self.tag else {
            return Ok(self.service);
        };
        let reason = format!(
            "a watch has all instances of {}; only a balancer selects the tag {tag}",
            self.service
        );
        Err(Error::Config {
            setting: "service",
            reason,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_becomes_a_watch_and_a_tag() {
        for (name, service, tag) in [
            ("Web", "Web", None),
            ("shop.web", "shop.web", None),
            ("Web.Service.Consul.", "web", None),
            (
                "primary.db.service.dc2.consul",
                "db.service.dc2.consul",
                Some("primary"),
            ),
            ("best.query.consul", "best.query.consul", None),
            ("best.query.dc2.dc.consul", "best.query.dc2.consul", None),
            (
                "shop.web.service.grpc.port.consul",
                "shop.web.service.grpc.port.consul",
                None,
            ),
            (
                "web.service.grpc.port.dc2.consul",
                "web.service.dc2.consul.service.grpc.port.consul",
                None,
            ),
        ] {
            let selector = Selector::parse(name).unwrap();
            assert_eq!(
                (&*selector.service, selector.tag.as_deref()),
                (service, tag)
            );
            assert_eq!(selector.whole_service().is_ok(), tag.is_none());
            assert_eq!(
                Selector::parse(service).unwrap().service,
                service,
                "the name of a watch stays as it is"
            );
        }
    }
}
