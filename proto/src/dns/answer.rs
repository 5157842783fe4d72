//! Selects the records that answer a question, from the rows that were found.
//!
//! The caller has parsed the name and selected the rows: in the requested datacenter, with the
//! requested tag, healthy. This module orders them, converts them to records of the requested type
//! and applies the limits of `dns_config`. A response contains only what the caller passed in. Used
//! by the DNS listeners, once for each question.

use std::collections::HashSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::message::{Extra, Record, RecordData, RecordType, Reply, ResponseCode, Transport};
use super::name::{hex, is_encodable, is_host_label, qualified};
use super::question::{Lookup, ParsedName, Zone};
use super::settings::Settings;
use super::shuffle::shuffled;
use super::txt::texts;
use crate::text::{Meta, Text, non_empty_or};

/// The maximum number of answers in a UDP reply without EDNS, whatever the settings.
const PLAIN_UDP_ANSWERS_MAX: usize = 8;

/// The maximum number of address answers in any reply: more would not fit in 64 KiB.
const ADDRESS_ANSWERS_MAX: usize = 4096;

/// The maximum number of SRV answers in any reply, for the same reason.
const SRV_ANSWERS_MAX: usize = 1024;

/// The length of the shortest answer, which is an A record with a compressed name, in bytes.
const ADDRESS_BYTES_MIN: usize = 16;

/// The length of an SRV record with a compressed name and the root as its target, in bytes.
const SRV_BYTES_MIN: usize = 19;

/// The maximum number of name servers in a reply.
const NAME_SERVERS_MAX: usize = 3;

/// A question and its context.
#[derive(Debug, Clone, Copy)]
pub struct Query<'a> {
    /// The name in its original case; answers repeat it.
    pub name: &'a str,
    /// The requested type.
    pub record_type: RecordType,
    /// The transport of the question.
    pub transport: Transport,
    /// A random number, which determines the order of the answers.
    pub random: u64,
    /// The serial number of the zone; the time in seconds since 1970.
    pub serial: u32,
}

/// A node, borrowed from the registry.
#[derive(Debug, Clone, Copy)]
pub struct NodeRow<'a> {
    /// The node name.
    pub name: &'a str,
    /// An address, or a host name that has one.
    pub address: &'a str,
    /// The metadata.
    pub meta: &'a Meta,
}

/// A healthy instance, borrowed from the registry.
#[derive(Debug, Clone, Copy)]
pub struct InstanceRow<'a> {
    /// Its node.
    pub node: NodeRow<'a>,
    /// Its own address or host name; empty if it uses the node's.
    pub address: &'a str,
    /// The port; 0 if it has none.
    pub port: u16,
    /// The weight for its current status.
    pub weight: u16,
}

/// The order of instances in a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Random; larger weights come first more often.
    Shuffled,
    /// As given, because a prepared query sorted them by distance.
    Given,
}

/// The result of a [`Lookup`].
#[derive(Debug, Clone)]
pub enum LookupResult<'a> {
    /// It does not exist.
    Nothing,
    /// For [`Lookup::Node`].
    Node(NodeRow<'a>),
    /// For [`Lookup::Service`], [`Lookup::Connect`], [`Lookup::Ingress`] and [`Lookup::Query`]; no
    /// rows means no such name.
    Instances {
        /// The healthy instances.
        rows: Vec<InstanceRow<'a>>,
        /// Their order.
        order: Order,
        /// The TTL of the answers in seconds: that of the service, unless the query has its own.
        ttl: u32,
    },
    /// For [`Lookup::Apex`] and [`Lookup::NameServers`]: the control nodes.
    Servers(Vec<NodeRow<'a>>),
    /// For [`Lookup::Virtual`].
    Address(IpAddr),
    /// For [`Lookup::Reverse`]: the nodes with that address or, if there are none, the names of the
    /// services.
    Names {
        /// Node names.
        nodes: Vec<&'a str>,
        /// Service names.
        services: Vec<&'a str>,
    },
}

/// Builds the reply to a DNS question, after the caller has looked its name up in the registry.
///
/// `zone` has the domains that this server is authoritative for, such as `consul`. `name` is the
/// meaning of the question's name, and `result` is what the registry has for it. Each variant of
/// [`LookupResult`] belongs to certain kinds of name, except that `Nothing` can occur with any.
///
/// The reply must still be [trimmed](Reply::trim) to the size that the transport allows. A name
/// [outside those domains](Lookup::OutsideDomain) is refused, so a caller that has upstream
/// resolvers (recursors) asks them first.
#[must_use]
pub fn answer(
    zone: &Zone,
    settings: &Settings,
    query: &Query<'_>,
    name: &ParsedName<'_>,
    result: LookupResult<'_>,
) -> Reply {
    // The AA bit. A server is not the authority for a name that it refuses.
    let authoritative = !matches!(name.lookup, Lookup::OutsideDomain);
    let mut builder = ReplyBuilder {
        zone,
        settings,
        query,
        owner: qualified(query.name),
        domain: name.domain,
        reply: Reply::empty(ResponseCode::NoError, authoritative),
    };
    builder.reply.reports_truncation = settings.enable_truncate;

    // `finish` adds the domain's SOA record to a reply without answers. Reverse names
    // (`….in-addr.arpa`) and other names outside the domain get none, so their arms return early.
    match (&name.lookup, result) {
        // These names need nothing from the registry.
        (Lookup::OutsideDomain, _) => return Reply::empty(ResponseCode::Refused, authoritative),
        (Lookup::ForeignDatacenter { .. } | Lookup::Unknown, _) => builder.no_such_name(),
        // `<hex>.addr.<domain>` contains its own address.
        (Lookup::Address(address), _) => builder.add_address(*address),

        // `<service>.virtual.<domain>`
        (_, LookupResult::Address(address)) => builder.add_address(address),
        // The domain itself. It has an SOA record even if no server is known.
        (Lookup::Apex, LookupResult::Servers(servers)) => builder.add_apex(&servers),
        (Lookup::Apex, _) => builder.add_apex(&[]),
        // `ns.<domain>`
        (_, LookupResult::Servers(servers)) => builder.add_name_servers(&servers),
        (_, LookupResult::Node(node)) => builder.add_node(node),
        (_, LookupResult::Instances { rows, order, ttl }) => {
            builder.add_instances(&rows, order, ttl);
        }

        // A reverse lookup, with and without a result.
        (_, LookupResult::Names { nodes, services }) => {
            return builder.finish_reverse(&nodes, &services);
        }
        (Lookup::Reverse(_), _) => return Reply::empty(ResponseCode::NxDomain, authoritative),

        (_, LookupResult::Nothing) => builder.no_such_name(),
    }
    builder.finish()
}

/// An IPv4 address in IPv6 notation counts as IPv4.
fn parse_address(text: &str) -> Result<IpAddr, std::net::AddrParseError> {
    text.parse::<IpAddr>().map(|address| address.to_canonical())
}

fn is_host_name(text: &str) -> bool {
    !text.is_empty() && parse_address(text).is_err() && is_encodable(text)
}

/// Detects duplicates. Replies are usually short, so a linear search is faster than hashing up to a
/// certain size.
struct Seen<T> {
    few: Vec<T>,
    many: HashSet<T>,
}

/// The size up to which the search is linear.
const FEW_MAX: usize = 24;

impl<T> Default for Seen<T> {
    fn default() -> Self {
        Self {
            few: Vec::new(),
            many: HashSet::new(),
        }
    }
}

impl<T: Eq + std::hash::Hash> Seen<T> {
    /// Adds an item, and returns whether it is new.
    fn insert(&mut self, item: T) -> bool {
        if self.few.contains(&item) {
            return false;
        }
        if self.few.len() < FEW_MAX {
            self.few.push(item);
            return true;
        }
        self.many.insert(item)
    }

    fn is_empty(&self) -> bool {
        self.few.is_empty()
    }
}

/// A reply under construction, with what is needed to add its records.
struct ReplyBuilder<'a> {
    zone: &'a Zone,
    settings: &'a Settings,
    query: &'a Query<'a>,
    /// The requested name, the owner of most records.
    owner: Text,
    domain: &'a str,
    reply: Reply,
}

impl ReplyBuilder<'_> {
    /// Adds the SOA record to a negative reply, and applies the limits on the number of answers.
    fn finish(mut self) -> Reply {
        if self.reply.answers.is_empty() {
            let soa = self.soa();
            self.reply.authority.push(soa);
        }
        self.limit_plain_udp();
        self.reply
    }

    fn limit_plain_udp(&mut self) {
        if self.query.transport == (Transport::Udp { edns: None }) {
            let limit = match self.settings.udp_answer_limit {
                0 => PLAIN_UDP_ANSWERS_MAX,
                limit => limit.min(PLAIN_UDP_ANSWERS_MAX),
            };
            self.reply.keep(limit);
        }
    }

    fn no_such_name(&mut self) {
        self.reply.code = ResponseCode::NxDomain;
    }

    /// Answers with an address. If the question has another type, it is an additional record.
    fn add_address(&mut self, address: IpAddr) {
        let record = self.record(self.settings.node_ttl, RecordData::address(address));
        if self.query.record_type.takes(address) {
            self.reply.answers.push(record);
        } else {
            self.push_additional(0, record);
        }
    }

    /// Answers with the address or host name of a node, and with its metadata.
    fn add_node(&mut self, node: NodeRow<'_>) {
        let ttl = self.settings.node_ttl;
        let record_type = self.query.record_type;
        match parse_address(node.address) {
            Ok(address) if record_type.takes(address) => {
                self.push_answer(ttl, RecordData::address(address));
            }
            Ok(_) => {}
            Err(_) => self.add_cname(ttl, node.address),
        }

        for text in texts(node.meta) {
            let record = self.record(ttl, RecordData::Txt(text));
            match record_type {
                RecordType::Txt | RecordType::Any => self.reply.answers.push(record),
                RecordType::A | RecordType::Aaaa if self.settings.node_meta_txt => {
                    self.push_additional(0, record);
                }
                _ => {}
            }
        }
    }

    fn add_instances(&mut self, rows: &[InstanceRow<'_>], order: Order, ttl: u32) {
        use RecordType::{A, Aaaa, Any, Cname, Srv};
        if rows.is_empty() {
            return self.no_such_name();
        }
        if !matches!(self.query.record_type, A | Aaaa | Any | Cname | Srv) {
            return;
        }

        let rows: &mut dyn Iterator<Item = _> = match order {
            Order::Shuffled => &mut shuffled(rows, self.query.random, |row| row.weight),
            Order::Given => &mut rows.iter(),
        };
        if self.query.record_type == Srv {
            self.add_srv_records(rows, ttl);
        } else {
            self.add_instance_addresses(rows, ttl);
        }
    }

    /// A number of answers that the transport cannot carry, if each has at least `bytes_min`. Further
    /// ones would be built in vain, and with so many the reply still counts as truncated.
    fn too_many_answers(&self, bytes_min: usize) -> usize {
        match self.query.transport {
            Transport::Udp { edns: None } => PLAIN_UDP_ANSWERS_MAX + 1,
            transport => transport.size_max() / bytes_min + 1,
        }
    }

    /// Answers with the distinct addresses of instances, otherwise with the host name of one.
    fn add_instance_addresses<'r>(
        &mut self,
        rows: impl Iterator<Item = &'r InstanceRow<'r>>,
        ttl: u32,
    ) {
        let limit = match self.settings.a_record_limit {
            0 => ADDRESS_ANSWERS_MAX,
            limit => limit.min(ADDRESS_ANSWERS_MAX),
        };
        let limit = limit.min(self.too_many_answers(ADDRESS_BYTES_MIN));

        let mut addresses = Seen::default();
        let mut first_host_name = None;
        for row in rows {
            if self.reply.answers.len() == limit {
                break;
            }

            let host = non_empty_or(row.address, row.node.address);
            let Ok(address) = parse_address(host) else {
                first_host_name.get_or_insert(host);
                continue;
            };
            let is_new = addresses.insert(address);
            if is_new && self.query.record_type.takes(address) {
                self.push_answer(ttl, RecordData::address(address));
            }
        }

        // A name with a CNAME can have no other records (RFC 1034 section 3.6.2), not even of
        // another type.
        if let Some(host) = first_host_name
            && addresses.is_empty()
        {
            self.add_cname(ttl, host);
        }
    }

    /// Answers with a CNAME record, whose target must still be resolved.
    fn add_cname(&mut self, ttl: u32, host: &str) {
        use RecordType::{A, Aaaa, Any, Cname};
        if matches!(self.query.record_type, A | Aaaa | Any | Cname) && is_encodable(host) {
            let target = qualified(host);
            self.push_answer(ttl, RecordData::Cname(target.clone()));
            self.reply.hosts.push(target);
        }
    }

    /// Answers an SRV question with one record for each distinct host and port of `instances`.
    ///
    /// The additional section gets the address of each target host, which saves the client a second
    /// query. If configured, it also gets the metadata of each node as TXT records.
    fn add_srv_records<'r>(
        &mut self,
        instances: impl Iterator<Item = &'r InstanceRow<'r>>,
        ttl: u32,
    ) {
        let limit = SRV_ANSWERS_MAX.min(self.too_many_answers(SRV_BYTES_MIN));
        let mut endpoints = Seen::default();
        let mut targets = Seen::default();
        let mut nodes_with_meta = Seen::default();
        for instance in instances {
            if self.reply.answers.len() == limit {
                break;
            }
            let (target, address) = self.srv_target(instance);
            // The registry accepts names that DNS cannot encode, such as labels over 63 bytes.
            if !is_encodable(&target) {
                continue;
            }
            let is_new_endpoint = endpoints.insert((target.clone(), instance.port));
            if !is_new_endpoint {
                continue;
            }

            let srv = RecordData::Srv {
                // As in Consul, all instances have the same priority; only the weights differ.
                priority: 1,
                weight: instance.weight,
                port: instance.port,
                target: target.clone(),
            };
            self.push_answer(ttl, srv);

            // Instances on different ports may share a target. Its address is still repeated,
            // because some clients want one for each SRV record. The copy is marked, so that it is
            // dropped first if the reply is too long.
            let is_repeated = !targets.insert(target.clone());
            self.add_target_address(&target, address, ttl, is_repeated);

            if self.settings.node_meta_txt && !instance.node.meta.is_empty() {
                let is_new_node = nodes_with_meta.insert(instance.node.name);
                if is_new_node {
                    self.add_node_meta(instance.node, ttl);
                }
            }
        }
    }

    /// Returns the target for an instance's SRV record, and the target's address. The address is
    /// empty for a host name that must still be resolved.
    fn srv_target<'r>(&self, row: &InstanceRow<'r>) -> (Text, &'r str) {
        match parse_address(row.address) {
            // A target must be a name, so the address is encoded in one.
            Ok(address) => (self.zone_name(&hex(address), "addr"), row.address),
            Err(_) if !row.address.is_empty() => (qualified(row.address), ""),
            // The target must not be an alias (RFC 2782), which the name of this node would be.
            Err(_) if is_host_name(row.node.address) => (qualified(row.node.address), ""),
            Err(_) => (self.node_name(row.node.name), row.node.address),
        }
    }

    /// Adds the address of the last answer's target, or records that it must be resolved.
    fn add_target_address(&mut self, target: &Text, address: &str, ttl: u32, is_repeated: bool) {
        if address.is_empty() {
            if !is_repeated {
                self.reply.hosts.push(target.clone());
            }
            return;
        }
        let Ok(address) = parse_address(address) else {
            return;
        };

        self.reply.extras.push(Extra {
            answers_min: self.reply.answers.len(),
            is_repeated,
            record: Record {
                name: target.clone(),
                ttl,
                data: RecordData::address(address),
            },
        });
    }

    /// Adds the metadata of the last answer's node as additional TXT records.
    fn add_node_meta(&mut self, node: NodeRow<'_>, ttl: u32) {
        let name = self.node_name(node.name);
        if !is_encodable(&name) {
            return;
        }

        for text in texts(node.meta) {
            let record = Record {
                name: name.clone(),
                ttl,
                data: RecordData::Txt(text),
            };
            self.push_additional(self.reply.answers.len(), record);
        }
    }

    /// Answers a question about the domain itself (the zone apex, such as `consul.`) with its SOA
    /// and NS records. A few of `servers`, chosen at random, are named as its name servers.
    fn add_apex(&mut self, servers: &[NodeRow<'_>]) {
        let equal_weight = |_: &NodeRow<'_>| 1;
        let servers: Vec<_> = shuffled(servers, self.query.random, equal_weight)
            // An NS record needs a valid host name, which not every node name is.
            .filter(|server| is_host_label(server.name))
            .take(NAME_SERVERS_MAX)
            .copied()
            .collect();

        let ns_records = self.ns_records(&servers);
        match self.query.record_type {
            RecordType::Soa => {
                self.reply.answers.push(self.soa());
                self.reply.authority = ns_records;
            }
            RecordType::Ns => self.reply.answers = ns_records,
            RecordType::Any => {
                self.reply.answers.push(self.soa());
                self.reply.answers.extend(ns_records);
            }
            // The name exists, so an empty NOERROR would be usual. NXDOMAIN is what Consul returns.
            _ => return self.no_such_name(),
        }

        // The servers' names are inside the zone that they serve, so a resolver needs their
        // addresses as glue records. When a reply is truncated, an additional record leaves with
        // the answer that it belongs to. Glue belongs to no answer, so it may stay without any.
        let answers_min = 0;
        for server in &servers {
            if let Ok(address) = parse_address(server.address) {
                let record = Record {
                    name: self.node_name(server.name),
                    ttl: self.settings.node_ttl,
                    data: RecordData::address(address),
                };
                self.push_additional(answers_min, record);
            }
        }
    }

    fn ns_records(&self, servers: &[NodeRow<'_>]) -> Vec<Record> {
        let domain = qualified(self.domain);
        let records = servers.iter().map(|server| Record {
            name: domain.clone(),
            ttl: self.settings.node_ttl,
            data: RecordData::Ns(self.node_name(server.name)),
        });
        records.collect()
    }

    /// Answers `ns.<domain>` with the addresses of a few random servers.
    fn add_name_servers(&mut self, servers: &[NodeRow<'_>]) {
        if servers.is_empty() {
            return self.no_such_name();
        }

        let addresses: Vec<IpAddr> = servers
            .iter()
            .filter_map(|server| parse_address(server.address).ok())
            .filter(|address| self.query.record_type.takes(*address))
            .collect();
        for address in shuffled(&addresses, self.query.random, |_| 1).take(NAME_SERVERS_MAX) {
            self.push_answer(self.settings.node_ttl, RecordData::address(*address));
        }
    }

    /// Answers with the names of an address. The reverse zone belongs to another authority, so
    /// there is no SOA record.
    fn finish_reverse(mut self, nodes: &[&str], services: &[&str]) -> Reply {
        if nodes.is_empty() && services.is_empty() {
            self.no_such_name();
            return self.reply;
        }

        if matches!(self.query.record_type, RecordType::Ptr | RecordType::Any) {
            let mut names: Vec<Text> = if nodes.is_empty() {
                services
                    .iter()
                    .map(|service| self.service_name(service))
                    .collect()
            } else {
                nodes.iter().map(|node| self.node_name(node)).collect()
            };
            let mut seen = HashSet::new();
            names.retain(|name| is_encodable(name));
            names.retain(|name| seen.insert(name.clone()));
            for name in names.into_iter().take(SRV_ANSWERS_MAX) {
                self.push_answer(0, RecordData::Ptr(name));
            }
        }

        self.limit_plain_udp();
        self.reply
    }

    /// Creates a record of the requested name.
    fn record(&self, ttl: u32, data: RecordData) -> Record {
        Record {
            name: self.owner.clone(),
            ttl,
            data,
        }
    }

    /// Adds an answer for the requested name.
    fn push_answer(&mut self, ttl: u32, data: RecordData) {
        let record = self.record(ttl, data);
        self.reply.answers.push(record);
    }

    /// Adds an additional record, which stays while the reply has at least `answers_min` answers.
    fn push_additional(&mut self, answers_min: usize, record: Record) {
        self.reply.extras.push(Extra {
            answers_min,
            is_repeated: false,
            record,
        });
    }

    fn service_name(&self, service: &str) -> Text {
        format!("{service}.service.{}.", self.zone.domain()).into()
    }

    fn node_name(&self, node: &str) -> Text {
        self.zone_name(node, "node")
    }

    /// Returns `<object>.<kind>.<datacenter>.<domain>.`
    fn zone_name(&self, object: &str, kind: &str) -> Text {
        let datacenter = self.zone.datacenter();
        let parts = [object, ".", kind, ".", datacenter, ".", self.domain, "."];
        parts.concat().into()
    }

    fn soa(&self) -> Record {
        let soa = self.settings.soa;
        let data = RecordData::Soa {
            mname: format!("ns.{}.", self.domain),
            rname: format!("hostmaster.{}.", self.domain),
            serial: self.query.serial,
            refresh: soa.refresh,
            retry: soa.retry,
            expire: soa.expire,
            minimum: soa.min_ttl,
        };
        Record {
            name: qualified(self.domain),
            ttl: soa.min_ttl,
            data,
        }
    }
}
