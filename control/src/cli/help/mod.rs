//! What describes the commands: the examples in help texts, and the manual pages.

mod examples;
pub(super) mod man;

pub(super) use examples::with_examples;
