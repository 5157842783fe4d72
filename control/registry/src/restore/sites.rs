//! Keeps the sites across a restore, because the hosts run what they describe.

use std::sync::Arc;

use callboard_proto::config_entry::{ServiceIntentions, SourceIntention};
use callboard_proto::site::Call;

use crate::state::{Change, Registry};

impl Registry {
    /// Gives this restored state the sites of `present`, the state that it replaces.
    pub(super) fn keep_sites(
        &mut self,
        present: &Registry,
        is_own: bool,
        change: &mut Change<'_>,
    ) -> Result<(), String> {
        // The hosts of a lost cluster may have got later revisions than its snapshot has.
        if !is_own {
            for datacenter in self.sites.clone().keys() {
                Arc::make_mut(&mut self.sites[datacenter].site).is_restored = true;
            }
        }
        self.sites.extend(present.sites.clone());

        for call in present.site_calls() {
            if let Some(living) = source(present, &call)
                && source(self, &call).is_none()
            {
                let saved = self.intentions_entry(&call.service).cloned();
                let mut entry = saved.unwrap_or(ServiceIntentions {
                    name: call.service,
                    ..ServiceIntentions::default()
                });
                entry.sources.push(living.clone());
                self.put_intentions(entry, change)?;
            }
        }
        Ok(())
    }
}

fn source<'a>(registry: &'a Registry, call: &Call) -> Option<&'a SourceIntention> {
    let mut sources = registry.intentions_entry(&call.service)?.sources.iter();
    sources.find(|source| source.name.eq_ignore_ascii_case(&call.caller))
}
