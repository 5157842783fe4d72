//! The tokens of a host. `init` finds them again by their descriptions, which the clone of a
//! rotation keeps.

use std::collections::BTreeSet;

use serde::Deserialize;

use crate::client::{Api, Target};
use crate::error::Failure;
use crate::output::print_line;

/// What uses a token on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Holder<'a> {
    Agent,
    Dns,
    /// The sidecar or the program of this service.
    Service(&'a str),
}

impl<'a> Holder<'a> {
    /// The description of its token.
    pub(super) fn description(self, host: &str, datacenter: &str) -> String {
        match self {
            Holder::Agent => format!("Agent of {host}.{datacenter}"),
            Holder::Dns => format!("DNS of {host}.{datacenter}"),
            Holder::Service(service) => format!("Service {service} of {host}.{datacenter}"),
        }
    }

    /// The holder of a token, if `init` has created it for this host.
    fn of(description: &'a str, host: &str, datacenter: &str) -> Option<Holder<'a>> {
        let holder = description.strip_suffix(&format!(" of {host}.{datacenter}"))?;
        match holder.split(' ').collect::<Vec<_>>()[..] {
            ["Agent"] => Some(Holder::Agent),
            ["DNS"] => Some(Holder::Dns),
            ["Service", service] | ["Sidecar", "for", service] => Some(Holder::Service(service)),
            _ => None,
        }
    }
}

#[derive(Deserialize)]
struct Listed {
    #[serde(rename = "AccessorID")]
    accessor: String,
    #[serde(rename = "Description", default)]
    description: String,
}

async fn list(api: &Api) -> Result<Vec<Listed>, Failure> {
    let target = Target::new("/v1/acl/tokens");
    api.json("listing the tokens", target).await
}

/// The services that have a token on a host.
pub(super) async fn services(
    api: &Api,
    host: &str,
    datacenter: &str,
) -> Result<BTreeSet<String>, Failure> {
    let service_of = |token: &Listed| match Holder::of(&token.description, host, datacenter)? {
        Holder::Service(name) => Some(name.to_owned()),
        Holder::Agent | Holder::Dns => None,
    };
    Ok(list(api).await?.iter().filter_map(service_of).collect())
}

/// Deletes the tokens of a host, and names each.
pub(super) async fn delete(api: &Api, host: &str, datacenter: &str) -> Result<(), Failure> {
    for token in &list(api).await? {
        if Holder::of(&token.description, host, datacenter).is_some() {
            let target = Target::of("/v1/acl/token/", &token.accessor);
            api.delete("deleting a token", target).await?;
            print_line(format!("Deleted the token {:?}", token.description))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_descriptions_of_init_belong_to_a_host() {
        for holder in [Holder::Agent, Holder::Dns, Holder::Service("web")] {
            let description = holder.description("h1", "dc1");
            assert_eq!(Holder::of(&description, "h1", "dc1"), Some(holder));
            assert_eq!(Holder::of(&description, "1", "dc1"), None);
            assert_eq!(Holder::of(&description, "h1", "dc2"), None);
        }
        assert_eq!(Holder::of("Backup of h1.dc1", "h1", "dc1"), None);
    }
}
