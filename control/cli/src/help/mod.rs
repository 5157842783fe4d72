//! Documentation of the commands: the examples in help texts, and the manual pages.

mod examples;
pub(crate) mod man;

pub use examples::with_examples;
