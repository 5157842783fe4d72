//! How fresh the registry of this node is.

pub(crate) mod barrier;
pub(crate) mod cut_off;
