//! The registry's rules for calls: from config entries to what happens with one call. Pure.
//!
//! `entries` contains the four kinds of config entries that clients follow, `compile` converts the
//! entries of one service into `rules`, which return the target of a call with its changes,
//! timeouts and retries. `call` watches the entries and applies the result. For users see
//! [`crate::call::route::guide`].

mod branch;
mod call_view;
mod change;
mod compile;
mod entries;
mod error;
mod hash;
mod matcher;
mod normal_path;
mod retry;
mod rules;
mod spelling;
mod split;
mod subset;
#[cfg(test)]
mod tests;
mod visit;

pub use call_view::{CallView, SourceAddress};
pub use error::RuleError;
pub(crate) use matcher::Matcher;
pub(crate) use normal_path::normalized;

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
