//! The DNS message format (RFC 1035, RFC 6891): parses queries, writes responses.
//!
//! Input comes from untrusted hosts; no input causes a panic. The tests compare every message with
//! hickory-proto, which the recursor uses for its own queries. Responses do not use it, because
//! it allocates for each name and record, which would be most of the work for a query.

mod header;
mod read;
#[cfg(test)]
mod tests;
mod write;

pub(super) use header::{Code, HEADER_BYTES, flag};
pub(super) use read::{Read, Rejected, Request, is_answer_to, read, response_code};
pub(super) use write::{Head, Writer};
