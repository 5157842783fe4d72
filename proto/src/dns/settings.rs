//! The settings of the DNS interface, as plain values.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The settings of `dns_config` for responses. `only_passing` is not among them, because the caller
/// selects the rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The TTL of answers about nodes, in seconds.
    pub node_ttl: u32,
    /// The TTL of answers about services.
    pub service_ttl: ServiceTtl,
    /// The fields of the SOA record.
    pub soa: Soa,
    /// The maximum number of answers in a UDP reply without EDNS; 0 leaves only the fixed limit of
    /// 8.
    pub udp_answer_limit: usize,
    /// The maximum number of A and AAAA answers in any reply; 0 for no limit.
    pub a_record_limit: usize,
    /// Whether a reply reports omitted answers (the TC bit).
    pub enable_truncate: bool,
    /// Whether node metadata is added as TXT records.
    pub node_meta_txt: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            node_ttl: 0,
            service_ttl: ServiceTtl::default(),
            soa: Soa::default(),
            udp_answer_limit: 3,
            a_record_limit: 0,
            enable_truncate: false,
            node_meta_txt: true,
        }
    }
}

/// The times of the SOA record, in seconds (RFC 1035 section 3.3.13).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Soa {
    /// How often a secondary server checks for changes.
    pub refresh: u32,
    /// How long it waits after a failure.
    pub retry: u32,
    /// When its copy expires.
    pub expire: u32,
    /// The TTL of negative answers.
    pub min_ttl: u32,
}

impl Default for Soa {
    fn default() -> Self {
        Self {
            refresh: 3600,
            retry: 600,
            expire: 86_400,
            min_ttl: 0,
        }
    }
}

/// TTLs by service name: exact names, then the longest `prefix*`, then `*`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceTtl {
    exact: BTreeMap<String, u32>,
    /// The longest prefix first; `*` is the empty prefix and thus the last.
    prefixes: Vec<(String, u32)>,
}

impl ServiceTtl {
    /// Returns the TTL of a service, in seconds; 0 without a matching rule.
    #[must_use]
    pub fn of(&self, service: &str) -> u32 {
        let service = service.to_ascii_lowercase();
        if let Some(ttl) = self.exact.get(&service) {
            return *ttl;
        }
        self.prefixes
            .iter()
            .find(|(prefix, _)| service.starts_with(prefix))
            .map_or(0, |(_, ttl)| *ttl)
    }
}

impl<S: AsRef<str>> FromIterator<(S, u32)> for ServiceTtl {
    /// Collects rules of the form name or `prefix*`, and seconds.
    fn from_iter<I: IntoIterator<Item = (S, u32)>>(rules: I) -> Self {
        let mut ttl = Self::default();
        for (rule, seconds) in rules {
            let rule = rule.as_ref().to_ascii_lowercase();
            match rule.strip_suffix('*') {
                Some(prefix) => ttl.prefixes.push((prefix.to_owned(), seconds)),
                None => {
                    ttl.exact.insert(rule, seconds);
                }
            }
        }
        ttl.prefixes
            .sort_by(|(one, _), (two, _)| two.len().cmp(&one.len()).then_with(|| one.cmp(two)));
        ttl
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_exact_rule_wins() {
        let ttl: ServiceTtl = [("*", 1), ("db*", 2), ("db-m*", 3), ("Db-Master", 4)]
            .into_iter()
            .collect();
        for (service, expect) in [
            ("web", 1),
            ("db", 2),
            ("db-x", 2),
            ("db-mirror", 3),
            ("DB-MASTER", 4),
            ("db-master2", 3),
        ] {
            assert_eq!(ttl.of(service), expect, "{service}");
        }
        assert_eq!(ServiceTtl::default().of("web"), 0);
    }
}
