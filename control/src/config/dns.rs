//! Settings of DNS responses.

use std::collections::BTreeMap;

use callboard_proto::duration::GoDuration;

use super::schema::keys;

keys! {
    /// The keys of `dns_config`.
    #[derive(Debug)]
    pub struct DnsConfig {
        /// The TTL of responses about nodes. Default: `"0s"`.
        pub node_ttl: Option<GoDuration>,
        /// The TTL of responses about services, by name, by `prefix*`, or `*`.
        pub service_ttl: BTreeMap<String, GoDuration>,
        /// Leaves out instances with status `warning`. Default: `false`.
        pub only_passing: Option<bool>,
        /// Sets the truncated flag when records are dropped. Default: `false`.
        pub enable_truncate: Option<bool>,
        /// The maximum number of records in a UDP response without EDNS. Default: `3`.
        pub udp_answer_limit: Option<usize>,
        /// The maximum number of addresses in any response; 0 is unlimited. Default: `0`.
        pub a_record_limit: Option<usize>,
        /// The timeout of one recursor. Default: `"2s"`.
        pub recursor_timeout: Option<GoDuration>,
        /// The order in which recursors are asked: `sequential` or `random`. Default:
        /// `"sequential"`.
        pub recursor_strategy: Option<String>,
        /// Disables name compression. Default: `false`.
        pub disable_compression: Option<bool>,
        /// Adds a node's metadata as TXT records. Default: `true`.
        pub enable_additional_node_meta_txt: Option<bool>,
        /// The SOA record, with times in seconds.
        pub soa: SoaConfig,
    }
    unneeded {
        allow_stale: "responses are reused only while no server responds",
        max_stale: "responses are reused only while no server responds",
        use_cache: "responses are reused only while no server responds",
        cache_max_age: "responses are reused only while no server responds",
        prefer_namespace: "there are no namespaces",
    }
}

keys! {
    /// The keys of `dns_config.soa`, in seconds.
    #[derive(Debug)]
    pub struct SoaConfig {
        /// The refresh interval of secondary servers. Default: `3600`.
        pub refresh: Option<u32>,
        /// The retry interval of secondary servers. Default: `600`.
        pub retry: Option<u32>,
        /// The time after which secondary servers stop serving the zone. Default: `86400`.
        pub expire: Option<u32>,
        /// The TTL of negative responses. Default: `0`.
        pub min_ttl: Option<u32>,
    }
}
