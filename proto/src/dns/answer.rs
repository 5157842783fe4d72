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
use super::question::{Asked, Lookup, Zone};
use super::settings::Settings;
use super::shuffle::shuffle;
use super::txt::texts;
use crate::text::{Meta, Text};

/// The maximum number of answers in a UDP reply without EDNS, whatever the settings.
const PLAIN_UDP_ANSWERS_MAX: usize = 8;

/// The maximum number of address answers in any reply: more would not fit in 64 KiB.
const ADDRESS_ANSWERS_MAX: usize = 4096;

/// The maximum number of SRV answers in any reply, for the same reason.
const SRV_ANSWERS_MAX: usize = 1024;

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
pub enum Found<'a> {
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

/// Builds the response to a question about a name in the zone, or about an address.
///
/// The reply must still be [trimmed](Reply::trim) to the size that the transport allows. A name
/// [outside the domain](Lookup::OutsideDomain) is refused; the caller asks its recursors first, if
/// it has any.
#[must_use]
pub fn answer(
    zone: &Zone,
    settings: &Settings,
    query: &Query<'_>,
    asked: &Asked<'_>,
    found: Found<'_>,
) -> Reply {
    let mut draft = Draft {
        zone,
        settings,
        query,
        own: qualified(query.name),
        domain: asked.domain,
        reply: Reply::empty(ResponseCode::NoError, true),
    };
    draft.reply.tells_truncation = settings.enable_truncate;
    match (&asked.lookup, found) {
        (Lookup::OutsideDomain, _) => return Reply::empty(ResponseCode::Refused, false),
        (Lookup::ForeignDatacenter { .. } | Lookup::Unknown, _) => draft.no_such_name(),
        (Lookup::Address(address), _) => draft.address(*address),
        (_, Found::Address(address)) => draft.address(address),
        (Lookup::Apex, Found::Servers(servers)) => draft.apex(servers),
        (Lookup::Apex, _) => draft.apex(Vec::new()),
        (_, Found::Servers(servers)) => draft.name_servers(&servers),
        (_, Found::Node(node)) => draft.node(node),
        (_, Found::Instances { rows, order, ttl }) => draft.instances(rows, order, ttl),
        (_, Found::Names { nodes, services }) => return draft.names(&nodes, &services),
        (Lookup::Reverse(_), _) => return Reply::empty(ResponseCode::NxDomain, true),
        (_, Found::Nothing) => draft.no_such_name(),
    }
    draft.finish()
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
    fn is_new(&mut self, thing: T) -> bool {
        if self.few.contains(&thing) {
            return false;
        }
        if self.few.len() < FEW_MAX {
            self.few.push(thing);
            return true;
        }
        self.many.insert(thing)
    }
}

struct Draft<'a> {
    zone: &'a Zone,
    settings: &'a Settings,
    query: &'a Query<'a>,
    /// The requested name, the owner of most records.
    own: Text,
    domain: &'a str,
    reply: Reply,
}

impl Draft<'_> {
    /// Adds the final records and applies the limits on the number of answers.
    fn finish(mut self) -> Reply {
        if self.reply.answers.is_empty() {
            let soa = self.soa();
            self.reply.authority.push(soa);
        }
        self.limit();
        self.reply
    }

    fn limit(&mut self) {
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

    fn address(&mut self, address: IpAddr) {
        let record = self.own(self.settings.node_ttl, RecordData::address(address));
        if self.query.record_type.takes(address) {
            self.reply.answers.push(record);
        } else {
            self.extra(0, record);
        }
    }

    fn node(&mut self, node: NodeRow<'_>) {
        let ttl = self.settings.node_ttl;
        let asked = self.query.record_type;
        match parse_address(node.address) {
            Ok(address) if asked.takes(address) => {
                let record = self.own(ttl, RecordData::address(address));
                self.reply.answers.push(record);
            }
            Ok(_) => {}
            Err(_) => self.alias(ttl, node.address),
        }
        for text in texts(node.meta) {
            let record = self.own(ttl, RecordData::Txt(text));
            match asked {
                RecordType::Txt | RecordType::Any => self.reply.answers.push(record),
                RecordType::A | RecordType::Aaaa if self.settings.node_meta_txt => {
                    self.extra(0, record)
                }
                _ => {}
            }
        }
    }

    fn instances(&mut self, mut rows: Vec<InstanceRow<'_>>, order: Order, ttl: u32) {
        if rows.is_empty() {
            return self.no_such_name();
        }
        if order == Order::Shuffled {
            shuffle(&mut rows, self.query.random, |row| row.weight);
        }
        match self.query.record_type {
            RecordType::A | RecordType::Aaaa | RecordType::Any | RecordType::Cname => {
                self.addresses(&rows, ttl)
            }
            RecordType::Srv => self.targets(&rows, ttl),
            _ => {}
        }
    }

    /// Answers with the distinct addresses of instances, otherwise with the host name of one.
    fn addresses(&mut self, rows: &[InstanceRow<'_>], ttl: u32) {
        let limit = match self.settings.a_record_limit {
            0 => ADDRESS_ANSWERS_MAX,
            limit => limit.min(ADDRESS_ANSWERS_MAX),
        };
        let mut seen = Seen::default();
        let mut host = None;
        for row in rows {
            let place = if row.address.is_empty() {
                row.node.address
            } else {
                row.address
            };
            let Ok(address) = parse_address(place) else {
                host = host.or(Some(place));
                continue;
            };
            let fresh = seen.is_new(address);
            if fresh && self.query.record_type.takes(address) && self.reply.answers.len() < limit {
                let record = self.own(ttl, RecordData::address(address));
                self.reply.answers.push(record);
            }
        }
        // A name with a CNAME can have no other records (RFC 1034 section 3.6.2), not even of
        // another type.
        if let Some(host) = host.filter(|_| seen.few.is_empty()) {
            self.alias(ttl, host);
        }
    }

    /// Answers with a CNAME record.
    fn alias(&mut self, ttl: u32, host: &str) {
        use RecordType::{A, Aaaa, Any, Cname};
        if matches!(self.query.record_type, A | Aaaa | Any | Cname) && is_encodable(host) {
            let target = qualified(host);
            let record = self.own(ttl, RecordData::Cname(target.clone()));
            self.reply.answers.push(record);
            self.reply.hosts.push(target);
        }
    }

    /// Answers with SRV records, and adds the address of each target and the metadata of its node.
    fn targets(&mut self, rows: &[InstanceRow<'_>], ttl: u32) {
        let mut seen = Seen::default();
        let mut addressed = Seen::default();
        let mut described = Seen::default();
        for row in rows {
            if self.reply.answers.len() == SRV_ANSWERS_MAX {
                break;
            }
            let (target, place) = match parse_address(row.address) {
                Ok(address) => (self.place_name(&hex(address), "addr"), row.address),
                Err(_) if !row.address.is_empty() => (qualified(row.address), ""),
                // The target must not be an alias (RFC 2782).
                Err(_) if is_host_name(row.node.address) => (qualified(row.node.address), ""),
                Err(_) => (self.node_name(row.node.name), row.node.address),
            };
            if !is_encodable(&target) || !seen.is_new((target.clone(), row.port)) {
                continue;
            }
            let data = RecordData::Srv {
                priority: 1,
                weight: row.weight,
                port: row.port,
                target: target.clone(),
            };
            let record = self.own(ttl, data);
            self.reply.answers.push(record);
            let is_repeated = !addressed.is_new(target.clone());
            self.beside(&target, place, ttl, is_repeated);
            if !self.settings.node_meta_txt
                || row.node.meta.is_empty()
                || !described.is_new(row.node.name)
            {
                continue;
            }
            let name = self.node_name(row.node.name);
            if is_encodable(&name) {
                for text in texts(row.node.meta) {
                    let record = Record {
                        name: name.clone(),
                        ttl,
                        data: RecordData::Txt(text),
                    };
                    self.extra(self.reply.answers.len(), record);
                }
            }
        }
    }

    /// Adds the address of the last answer's target, or records that it must be resolved.
    fn beside(&mut self, target: &Text, place: &str, ttl: u32, is_repeated: bool) {
        let answers_min = self.reply.answers.len();
        if place.is_empty() {
            if !is_repeated {
                self.reply.hosts.push(target.clone());
            }
            return;
        }
        let Ok(data) = parse_address(place).map(RecordData::address) else {
            return;
        };
        self.reply.extras.push(Extra {
            answers_min,
            is_repeated,
            record: Record {
                name: target.clone(),
                ttl,
                data,
            },
        });
    }

    fn apex(&mut self, mut servers: Vec<NodeRow<'_>>) {
        shuffle(&mut servers, self.query.random, |_| 1);
        servers.retain(|server| is_host_label(server.name));
        servers.truncate(NAME_SERVERS_MAX);
        let ttl = self.settings.node_ttl;
        let name = qualified(self.domain);
        let server_record = |draft: &Self, server: &NodeRow<'_>| {
            let data = RecordData::Ns(draft.node_name(server.name));
            Record {
                name: name.clone(),
                ttl,
                data,
            }
        };
        let servers_at: Vec<Record> = servers
            .iter()
            .map(|server| server_record(self, server))
            .collect();
        match self.query.record_type {
            RecordType::Soa => {
                let soa = self.soa();
                self.reply.answers.push(soa);
                self.reply.authority = servers_at;
            }
            RecordType::Ns => self.reply.answers = servers_at,
            RecordType::Any => {
                let soa = self.soa();
                self.reply.answers.push(soa);
                self.reply.answers.extend(servers_at);
            }
            // Consul returns NXDOMAIN here although the name exists.
            _ => return self.no_such_name(),
        }
        for server in &servers {
            if let Ok(address) = parse_address(server.address) {
                let name = self.node_name(server.name);
                self.extra(
                    0,
                    Record {
                        name,
                        ttl,
                        data: RecordData::address(address),
                    },
                );
            }
        }
    }

    fn name_servers(&mut self, servers: &[NodeRow<'_>]) {
        if servers.is_empty() {
            return self.no_such_name();
        }
        let asked = self.query.record_type;
        let mut addresses: Vec<IpAddr> = servers
            .iter()
            .filter_map(|server| parse_address(server.address).ok())
            .collect();
        addresses.retain(|address| asked.takes(*address));
        shuffle(&mut addresses, self.query.random, |_| 1);
        for address in addresses.into_iter().take(NAME_SERVERS_MAX) {
            let record = self.own(self.settings.node_ttl, RecordData::address(address));
            self.reply.answers.push(record);
        }
    }

    /// Answers with the names of an address. The reverse zone belongs to another authority, so
    /// there is no SOA record.
    fn names(mut self, nodes: &[&str], services: &[&str]) -> Reply {
        if nodes.is_empty() && services.is_empty() {
            self.reply.code = ResponseCode::NxDomain;
            return self.reply;
        }
        if matches!(self.query.record_type, RecordType::Ptr | RecordType::Any) {
            let mut names: Vec<Text> = nodes.iter().map(|node| self.node_name(node)).collect();
            if names.is_empty() {
                let name =
                    |service: &&str| format!("{service}.service.{}.", self.zone.domain()).into();
                names = services.iter().map(name).collect();
            }
            let mut seen = HashSet::new();
            names.retain(|name| is_encodable(name) && seen.insert(name.clone()));
            for name in names.into_iter().take(SRV_ANSWERS_MAX) {
                let record = self.own(0, RecordData::Ptr(name));
                self.reply.answers.push(record);
            }
        }
        self.limit();
        self.reply
    }

    /// Creates a record of the requested name.
    fn own(&self, ttl: u32, data: RecordData) -> Record {
        Record {
            name: self.own.clone(),
            ttl,
            data,
        }
    }

    fn extra(&mut self, answers_min: usize, record: Record) {
        self.reply.extras.push(Extra {
            answers_min,
            is_repeated: false,
            record,
        });
    }

    fn node_name(&self, node: &str) -> Text {
        self.place_name(node, "node")
    }

    fn place_name(&self, thing: &str, kind: &str) -> Text {
        let parts = [
            thing,
            ".",
            kind,
            ".",
            self.zone.datacenter(),
            ".",
            self.domain,
            ".",
        ];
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
