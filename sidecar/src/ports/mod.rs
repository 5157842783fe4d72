//! Where clients connect: binding addresses, inheriting sockets, and handing them to a new process.

pub(crate) mod application_port;
pub(crate) mod bind;
pub(crate) mod handover;
pub(crate) mod hosts_file;
pub(crate) mod inherited;
pub(crate) mod socket;
