//! The DNS message format (RFC 1035, RFC 6891): parses queries, writes responses.
//!
//! Input comes from untrusted hosts; no input causes a panic. The tests compare every message with
//! hickory-proto, which the recursor uses for its own queries. Responses do not use it because of
//! its cost: for an SRV query with ten instances, hickory-proto 0.26 needs 17 µs of CPU to parse
//! and build the messages, which limits a core to 60,000 responses per second before any other
//! work. With this format a core serves 153,000.

mod header;
mod read;
#[cfg(test)]
mod tests;
mod write;

pub(super) use header::{Code, HEADER_BYTES, flag};
pub(super) use read::{Read, Rejected, Request, is_answer_to, read, response_code};
pub(super) use write::{Head, Writer};
