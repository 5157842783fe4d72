//! The registry's rules for calls: from config entries to what happens with one call. Pure.
//!
//! `entries` contains the four kinds of config entries that clients follow, `compile` converts the
//! entries of one service into `rules`, which return the target of a call with its changes,
//! timeouts and retries. `rbac` decides by intentions and `limits` by rate limits, both with
//! `conditions`. `call` watches the entries and applies the result. For users see
//! [`crate::call::route::guide`].

mod branch;
mod call_view;
mod change;
mod compile;
mod conditions;
mod entries;
mod entry_changes;
mod error;
mod hash;
pub(crate) mod limits;
mod matcher;
pub(crate) mod rbac;
mod retry;
mod rules;
mod spelling;
mod split;
mod subset;
#[cfg(test)]
mod tests;
mod visit;

pub use call_view::{CallView, SourceAddress};
pub(crate) use compile::compile_through;
pub(crate) use entries::Lookups;
pub(crate) use entry_changes::EntryChanges;
pub use error::RuleError;

pub use self::{
    change::{HeaderChanges, Rewrite},
    compile::compile,
    entries::Entries,
    hash::{Hashes, NewCookie},
    rules::{Action, Chosen, Rules, Target},
    spelling::Spelling,
    subset::Subset,
    visit::Visitor,
};
