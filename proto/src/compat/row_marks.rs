//! The methods by which programs have read and written the marks of a row.

use crate::check::{Check, CheckOwner};
use crate::instance::Instance;
use crate::keeper::Keeper;
use crate::legacy_text::{OF_APPLICATION, mark_instance, unmark_instance};
use crate::text::Text;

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
