//! `/v1/catalog/…`: nodes, services and instances of the datacenter.

pub(crate) mod read;
pub(crate) mod write;
