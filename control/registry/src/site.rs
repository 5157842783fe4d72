//! Applies and reads the sites. The primary datacenter has those of all datacenters, because it
//! also writes their intentions and tokens.

use std::collections::BTreeSet;
use std::sync::Arc;

use callboard_proto::site::Call;

use crate::command::{Command, Note, Outcome, SiteCommand, SiteWrite};
use crate::state::Registry;
use crate::table::SiteRow;
use crate::topic::{ChangedTopics, Topic};

impl Registry {
    /// The site of a datacenter.
    #[must_use]
    pub fn site(&self, datacenter: &str) -> Option<&SiteRow> {
        self.sites.get(datacenter)
    }

    /// The sites, with the names of their datacenters.
    pub fn sites(&self) -> impl Iterator<Item = (&str, &SiteRow)> {
        self.sites.iter().map(|(name, row)| (&**name, row))
    }

    /// The calls for which any site needs an intention.
    #[must_use]
    pub fn site_calls(&self) -> BTreeSet<Call> {
        let sites = self.sites.values();
        sites.flat_map(|row| row.site.calls()).collect()
    }

    pub(crate) fn apply_site(
        &mut self,
        command: SiteCommand,
        note: Option<Note>,
        touched: &mut ChangedTopics,
    ) -> Outcome {
        let known = self.site(&command.datacenter).cloned().unwrap_or_default();
        if known.modified != command.cas {
            return Outcome::Conflict;
        }

        // The writes go to a copy, so that a refused one leaves no trace of those before it.
        let mut copy = self.clone();
        for write in command.writes {
            match copy.apply(command_of(write).with_note(note.clone()), touched) {
                Outcome::ConditionMet(false) => return Outcome::Conflict,
                refused @ Outcome::Refused(_) => return refused,
                _ => {}
            }
        }
        *self = copy;

        let site = Arc::new(known.site.after(command.change));
        if site != known.site {
            self.index = self.index.next();
            let modified = self.index;
            self.sites
                .insert(command.datacenter, SiteRow { site, modified });
            touched.add(Topic::Sites);
        }
        Outcome::Done
    }
}

fn command_of(write: SiteWrite) -> Command {
    match write {
        SiteWrite::Acl(command) => Command::Acl(command),
        SiteWrite::SetEntry(body, index) => Command::ConfigSet {
            body,
            cas: Some(index),
        },
        SiteWrite::DeleteEntry(kind, name, index) => Command::ConfigDelete {
            kind,
            name,
            cas: Some(index),
        },
    }
}

#[cfg(test)]
mod tests {
    use callboard_proto::Index;
    use callboard_proto::config_entry::Action;
    use callboard_proto::site::{Description, Revision, SiteChange, Unit};
    use serde_json::json;

    use super::*;
    use crate::command::Restoring;

    /// Gives the site a service that calls `db`, with these writes.
    fn revise(registry: &mut Registry, service: &str, writes: Vec<SiteWrite>) -> Outcome {
        let known = registry.site("dc1").cloned().unwrap_or_default();
        let mut description = Description::clone(&known.site.description);
        let unit = Unit {
            settings: serde_json::from_value(json!({"upstreams": ["db"]})).unwrap(),
            ..Unit::default()
        };
        description.place(service, "h1", unit);

        let revision = Revision {
            number: known.site.revision() + 1,
            ..Revision::default()
        };
        let command = Command::Site(Box::new(SiteCommand {
            datacenter: "dc1".into(),
            cas: known.modified,
            change: SiteChange::Revise(revision.into(), description.into()),
            writes,
        }));
        let logged = postcard::from_bytes(&postcard::to_stdvec(&command).unwrap()).unwrap();
        registry.apply(logged, &mut ChangedTopics::default())
    }

    fn allow(caller: &str, service: &str) -> SiteWrite {
        let entry = json!({"Kind": "service-intentions", "Name": service,
            "Sources": [{"Name": caller, "Action": "allow"}]});
        SiteWrite::SetEntry(entry.to_string().into(), Index::ZERO)
    }

    fn checkpoint(registry: &Registry) -> Vec<u8> {
        let mut bytes = Vec::new();
        registry.write_to(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn a_conflict_in_one_write_leaves_no_trace_of_the_others() {
        let mut registry = Registry::default();
        let first = revise(&mut registry, "a", vec![allow("a", "db")]);
        assert_eq!(first, Outcome::Done);

        let before = checkpoint(&registry);
        let writes = vec![allow("b", "other"), allow("b", "db")];
        assert_eq!(revise(&mut registry, "b", writes), Outcome::Conflict);
        assert_eq!(checkpoint(&registry), before);
    }

    #[test]
    fn only_a_checkpoint_with_a_site_has_the_format_for_it() {
        let mut registry = Registry::default();
        assert_eq!(checkpoint(&registry)[0], 13);

        revise(&mut registry, "a", Vec::new());
        let bytes = checkpoint(&registry);
        assert_eq!(bytes[0], 14);
        let read = Registry::read_from(&mut &bytes[..]).unwrap();
        assert_eq!(read.sites, registry.sites);
    }

    #[test]
    fn a_restore_keeps_the_living_site_and_marks_that_of_a_lost_cluster() {
        let mut living = Registry::default();
        revise(&mut living, "a", Vec::new());
        let saved = living.clone();
        revise(&mut living, "b", vec![allow("b", "db")]);

        let restore = |present: &Registry, is_own| {
            let how = Restoring {
                is_own,
                revives: false,
            };
            let restored = saved.clone().restored_over(present, "id".into(), how);
            restored.unwrap()
        };

        let own = restore(&living, true);
        assert_eq!(own.sites["dc1"].site, living.sites["dc1"].site);
        assert!(own.authorize("b", "db", Action::Deny).0);
        assert!(!own.authorize("a", "db", Action::Deny).0);

        let new = restore(&Registry::default(), false);
        let site = &new.sites["dc1"].site;
        assert!(site.is_restored && site.revision() == 1);
    }
}
