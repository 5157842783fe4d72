//! The registry's rules for calls: from config entries to what happens with one call. Pure.
//!
//! `entries` contains the four kinds of config entries that clients follow, `compile` converts the
//! entries of one service into `rules`, which return the target of a call with its changes,
//! timeouts and retries. `call` watches the entries and applies the result. For users see
//! [`guide`].

#[doc = page!("docs/rules.md")]
pub mod guide {}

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
pub(crate) use normal_path::normalized;

// Internals, public for the other crates of this workspace and for programs written for earlier
// releases.
#[doc(hidden)]
pub use self::{
    change::{HeaderChanges, Rewrite},
    compile::compile,
    entries::Entries,
    hash::{Hashes, NewCookie},
    matcher::Matcher,
    rules::{Action, Chosen, Rules, Target},
    spelling::Spelling,
    split::Split,
    subset::Subset,
    visit::Visitor,
};
#[doc(hidden)]
pub use callboard_proto::config_entry::Algorithm;
