//! On a server: finds the rows for a name that a client looks up at an agent without a copy of the registry. The agent
//! composes the response by its own settings.

use std::sync::Arc;

use callboard_cluster::NameLookup;
use callboard_cluster::acl::{Acl, Secret};
use callboard_proto::NodeName;
use callboard_proto::acl::rows::ANONYMOUS_SECRET;
use callboard_proto::dns::Settings;
use callboard_registry::prepared_query::Asker;

use super::context::RegistryView;
use super::find::{InstanceCache, find_rows};
use super::message::{Question, RowsByType};

/// Handles the lookups of client agents, with the permissions of each agent's token.
#[must_use]
pub fn name_lookup(acl: Arc<Acl>) -> NameLookup {
    Box::new(move |registry, agent, question| {
        let question: Question = postcard::from_bytes(question).map_err(|error| error.to_string())?;
        let token = agent.token.clone().unwrap_or_else(|| Secret::new(ANONYMOUS_SECRET));
        let access = acl.access_or_none(&registry, &token);
        let node = NodeName::parse(&agent.name).ok();
        let found = find(RegistryView::new(registry, access, &acl), node.as_ref(), question);
        postcard::to_allocvec(&found).map_err(|error| error.to_string())
    })
}

fn find(seen: RegistryView, agent: Option<&NodeName>, question: Question) -> RowsByType {
    let Question { lookup, only_passing, service_ttl, client } = question;
    let settings = Settings { service_ttl, ..Settings::default() };
    let mut rows = InstanceCache::new(seen, only_passing);
    let healthy = rows.healthy(&lookup);
    let (asker, dice) = (Asker { agent, address: Some(client) }, fastrand::Rng::new());
    RowsByType::new(|kind| find_rows(rows.seen(), &settings, &lookup, kind, &healthy, asker, &mut dice.clone()).into())
}
