//! Writes and reads the owner of a row in the fields that every release stores.
//!
//! Taking the marks off and putting them back gives the same bytes.

use crate::check::{Check, CheckOwner};
use crate::instance::Instance;
use crate::keeper::Keeper;
use crate::text::Text;

/// The mark of [`Keeper::Application`], at the end of [`Instance::proxy`] or
/// [`Check::shown_definition`]. Every release accepts white space there, and no client sees it.
const OF_APPLICATION: &str = " ";

/// Writes the keeper into an instance.
pub fn mark_instance(instance: &mut Instance, keeper: Keeper) {
    if keeper == Keeper::Application {
        instance.proxy = format!("{}{OF_APPLICATION}", instance.proxy).into();
    }
}

/// Takes the keeper out of an instance.
pub fn unmark_instance(instance: &mut Instance) -> Keeper {
    instance.proxy = match instance.proxy.strip_suffix(OF_APPLICATION) {
        None => return Keeper::Agent,
        // The default needs no memory of its own.
        Some("") => Text::default(),
        Some(settings) => settings.into(),
    };
    Keeper::Application
}

/// Writes the keeper or the reader into a check. There is room for only one of them.
pub fn mark_check(check: &mut Check, keeper: Keeper, reader: Option<&Text>) {
    if let Some(accessor) = reader {
        check.shown_definition = accessor.clone();
    } else if keeper == Keeper::Application {
        check.shown_definition = OF_APPLICATION.into();
    }
}

/// Takes the keeper and the reader out of a check.
pub fn unmark_check(check: &mut Check) -> (Keeper, Option<Text>) {
    if check.owner == CheckOwner::Catalog {
        return (Keeper::Agent, None);
    }
    let mark = std::mem::take(&mut check.shown_definition);
    match &*mark {
        "" => (Keeper::Agent, None),
        OF_APPLICATION => (Keeper::Application, None),
        _accessor => (Keeper::Agent, Some(mark)),
    }
}

impl Instance {
    /// Whether an application registered it on a node named with `?node=`. The application then
    /// keeps it registered, not the node's agent.
    #[must_use]
    #[deprecated = "control nodes keep this apart from the row"]
    pub fn is_of_application(&self) -> bool {
        self.proxy.ends_with(OF_APPLICATION)
    }

    /// Records that an application keeps it registered.
    #[deprecated = "control nodes keep this apart from the row"]
    pub fn set_of_application(&mut self) {
        unmark_instance(self);
        mark_instance(self, Keeper::Application);
    }
}

impl Check {
    /// The accessor id of the token that an alias check of an agent reads with; empty if none was
    /// recorded.
    #[must_use]
    #[deprecated = "control nodes keep this apart from the row"]
    pub fn reader(&self) -> &str {
        match self.owner {
            CheckOwner::Agent => self.shown_definition.trim_end_matches(OF_APPLICATION),
            CheckOwner::Catalog => "",
        }
    }

    /// Whether an application registered it on a node named with `?node=`. The application then
    /// keeps it registered, not the node's agent.
    #[must_use]
    #[deprecated = "control nodes keep this apart from the row"]
    pub fn is_of_application(&self) -> bool {
        self.owner == CheckOwner::Agent && self.shown_definition.ends_with(OF_APPLICATION)
    }

    /// Records that an application keeps it registered. Does not apply to a check with a
    /// [reader](Self::reader), because nodes of earlier releases treat the whole text as the
    /// token's accessor id.
    #[deprecated = "control nodes keep this apart from the row"]
    pub fn set_of_application(&mut self) {
        if self.owner == CheckOwner::Agent && self.shown_definition.is_empty() {
            self.shown_definition = OF_APPLICATION.into();
        }
    }

    /// Records the token that an alias check of an agent reads with, by its accessor id.
    #[deprecated = "control nodes keep this apart from the row"]
    pub fn set_reader(&mut self, accessor: Text) {
        debug_assert_eq!(
            self.owner,
            CheckOwner::Agent,
            "a check of the catalog is not run with a token"
        );
        self.shown_definition = accessor;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::agent::AgentService;
    use crate::api::catalog::NodeService;

    #[test]
    fn no_client_sees_who_keeps_an_instance_registered() {
        for proxy in ["", r#"{"DestinationServiceName":"web"}"#] {
            let plain = Instance {
                kind: "connect-proxy".into(),
                proxy: proxy.into(),
                ..Instance::default()
            };
            let mut marked = plain.clone();
            mark_instance(&mut marked, Keeper::Application);
            assert_eq!(
                AgentService::of(&marked, &"".into()),
                AgentService::of(&plain, &"".into())
            );
            assert_eq!(NodeService::of(&marked), NodeService::of(&plain));
            assert_eq!(marked.mesh_service(), plain.mesh_service());

            assert_eq!(unmark_instance(&mut marked), Keeper::Application);
            assert_eq!(marked, plain);
        }
    }
}
