//! A request as handlers see it.

pub(crate) mod authorize_write;
pub(crate) mod body;
pub(crate) mod call;
pub(crate) mod premise;
pub(crate) mod transfer;
