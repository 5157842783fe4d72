//! Counters of the DNS server.
//!
//! Labels come from fixed lists, never from a client.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use callboard_cluster::timings::Timings;
use callboard_proto::dns::RecordType;

use super::wire::Code;

/// The record types with counters of their own. The last counts all others and unreadable queries.
const TYPES: [&str; 10] = [
    "A", "AAAA", "SRV", "TXT", "CNAME", "NS", "SOA", "PTR", "ANY", "other",
];
/// The response codes with counters of their own, by number. The last counts all others.
const CODES: [&str; 7] = [
    "NOERROR", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED", "other",
];

/// The counters; they only increase.
#[derive(Debug, Default)]
pub struct DnsCounters {
    queries: [[AtomicU64; CODES.len()]; TYPES.len()],
    pub(super) truncated: AtomicU64,
    pub(super) forwarded: AtomicU64,
    pub(super) ignored: AtomicU64,
    pub(super) overloaded: AtomicU64,
    pub(super) connections_refused: AtomicU64,
    /// How long forward lookups took.
    pub names: Timings,
    /// How long reverse lookups took.
    pub addresses: Timings,
}

impl DnsCounters {
    /// Responses by record type and response code.
    pub fn queries(&self) -> impl Iterator<Item = (&'static str, &'static str, u64)> {
        TYPES
            .into_iter()
            .zip(&self.queries)
            .flat_map(|(record_type, codes)| {
                CODES
                    .into_iter()
                    .zip(codes)
                    .map(move |(code, count)| (record_type, code, count.load(Relaxed)))
            })
    }

    /// Responses that were truncated to fit.
    #[must_use]
    pub fn truncated(&self) -> u64 {
        self.truncated.load(Relaxed)
    }

    /// Queries forwarded to recursors.
    #[must_use]
    pub fn forwarded(&self) -> u64 {
        self.forwarded.load(Relaxed)
    }

    /// Messages without a response: too short, or responses themselves.
    #[must_use]
    pub fn ignored(&self) -> u64 {
        self.ignored.load(Relaxed)
    }

    /// Queries rejected with SERVFAIL because too many others were waiting for recursors.
    #[must_use]
    pub fn overloaded(&self) -> u64 {
        self.overloaded.load(Relaxed)
    }

    /// Connections closed because too many were open.
    #[must_use]
    pub fn connections_refused(&self) -> u64 {
        self.connections_refused.load(Relaxed)
    }

    pub(super) fn count(&self, asked: Option<RecordType>, code: Code) {
        let row = match asked {
            Some(RecordType::A) => 0,
            Some(RecordType::Aaaa) => 1,
            Some(RecordType::Srv) => 2,
            Some(RecordType::Txt) => 3,
            Some(RecordType::Cname) => 4,
            Some(RecordType::Ns) => 5,
            Some(RecordType::Soa) => 6,
            Some(RecordType::Ptr) => 7,
            Some(RecordType::Any) => 8,
            _ => TYPES.len() - 1,
        };
        let column = usize::from(code.0).min(CODES.len() - 1);
        add(&self.queries[row][column]);
    }
}

pub(super) fn add(counter: &AtomicU64) {
    counter.fetch_add(1, Relaxed);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_counted_by_type_and_code() {
        let counters = DnsCounters::default();
        counters.count(Some(RecordType::Srv), Code::NX_DOMAIN);
        counters.count(Some(RecordType::Mx), Code::BAD_VERSION);
        counters.count(None, Code::FORM_ERR);
        let counted: Vec<_> = counters
            .queries()
            .filter(|(.., count)| *count > 0)
            .collect();
        assert_eq!(
            counted,
            [
                ("SRV", "NXDOMAIN", 1),
                ("other", "FORMERR", 1),
                ("other", "other", 1)
            ]
        );
        assert_eq!(counters.queries().count(), TYPES.len() * CODES.len());
    }
}
