//! The DNS server for services, nodes and addresses in the registry.
//!
//! `callboard_proto::dns` parses names and builds records. Here, `udp` and `tcp` own the sockets,
//! `wire` is the message format, `respond` serves queries from the registry, `find` selects rows,
//! and `recursor` forwards other names. Rows that the DNS token may not see are treated as missing.
//! Responses come from this node's present state and never wait for a leader. A client agent
//! without a copy of the registry has a server select the rows (`remote`, `lookup`), which
//! is also how the rows of other datacenters are found.

mod context;
mod counters;
mod find;
mod framing;
mod lookup;
mod message;
mod options;
mod recursor;
mod remote;
mod respond;
mod serve;
mod tcp;
#[cfg(test)]
mod tests;
mod udp;
mod view;
mod wire;

pub use counters::DnsCounters;
pub use lookup::Finder;
pub use message::{FoundRows, Question};
pub use options::{DnsOptions, RecursorStrategy};
pub use serve::serve;
