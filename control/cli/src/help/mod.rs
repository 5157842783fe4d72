//! Documentation of the commands: the groups and examples in help texts, and the manual pages.

mod examples;
mod groups;
pub(crate) mod man;

pub use examples::with_examples;
pub(crate) use groups::with_groups;
