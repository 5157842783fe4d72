//! Responds to DNS messages from the registry without waiting.
//!
//! A query that needs other servers is returned as a [`Step`] and completed by `recursor`. Each
//! socket task has its own [`Responder`], so there are no locks.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use callboard_proto::dns::{
    Lookup, LookupResult, ParsedName, Query, RecordType, Reply, Transport, Zone, answer,
};
use callboard_registry::prepared_query::{Asker, has_failover};

use super::context::{Shared, ViewSource};
use super::counters::{DnsCounters, add};
use super::find::{InstanceCache, find_rows};
use super::message::{FoundIn, RowsByType};
use super::options::DnsOptions;
use super::remote::Remote;
use super::wire::{Code, Head, Read, Rejected, Request, Writer, flag, read};

/// The longest datagram in IPv4.
const DATAGRAM_BYTES_MAX: u16 = 65_507;

/// The transport of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Carrier {
    /// As a datagram.
    Udp,
    /// In a stream.
    Tcp,
}

/// What to do with a message.
pub(super) enum Step {
    /// Send [`Responder::bytes`].
    Send,
    /// Send no response.
    Ignore,
    /// Forward it to the recursors.
    Forward,
    /// Have a server find the rows, then call [`Responder::answer_from`].
    Ask(IpAddr),
    /// Resolve [`Reply::hosts`], then call [`Responder::send`] with the response.
    Resolve(Box<Reply>),
}

/// Responds to queries from the registry.
pub(super) struct Responder {
    source: ViewSource,
    options: Arc<DnsOptions>,
    counters: Arc<DnsCounters>,
    rows: InstanceCache,
    random: fastrand::Rng,
    writer: Writer,
    remote: Option<Arc<Remote>>,
}

impl Responder {
    /// Creates a responder for one task.
    pub(super) fn new(shared: &Shared) -> Responder {
        let options = shared.options.clone();
        Responder {
            source: shared.source.clone(),
            counters: shared.counters.clone(),
            rows: InstanceCache::new((shared.source)(), options.only_passing),
            random: fastrand::Rng::new(),
            writer: Writer::new(options.compress),
            remote: shared.remote.clone(),
            options,
        }
    }

    /// The last response.
    pub(super) fn bytes(&self) -> &[u8] {
        self.writer.bytes()
    }

    /// Responds to a message from `from`, or returns what is left to do.
    pub(super) fn respond(&mut self, message: &[u8], carrier: Carrier, from: IpAddr) -> Step {
        let begun = Instant::now();
        let (step, record_type) = self.step(message, carrier, from);
        if let (Step::Send, Some(record_type)) = (&step, record_type) {
            let is_reverse = record_type == RecordType::Ptr;
            let timings = if is_reverse {
                &self.counters.addresses
            } else {
                &self.counters.names
            };
            timings.record(begun);
        }
        step
    }

    /// Returns the type of a readable question, too.
    fn step(
        &mut self,
        message: &[u8],
        carrier: Carrier,
        from: IpAddr,
    ) -> (Step, Option<RecordType>) {
        let request = match read(message) {
            Read::Request(request) => request,
            Read::Rejected(rejected) => return (self.reject(&rejected), None),
            Read::Ignored => {
                add(&self.counters.ignored);
                return (Step::Ignore, None);
            }
        };
        (
            self.answer(&request, carrier, from),
            Some(request.record_type),
        )
    }

    /// Writes the response to a valid query from this node's registry, or returns the step for
    /// which a recursor or a Callboard server is needed.
    fn answer(&mut self, request: &Request<'_>, carrier: Carrier, from: IpAddr) -> Step {
        let options = self.options.clone();
        let asked = options.zone.lookup(&request.name);
        if asked.lookup == Lookup::OutsideDomain && !options.recursors.is_empty() {
            return Step::Forward;
        }

        // A registry that differs from the leader's must not be served. This comes before the
        // slower lookup, for which a server uses its own registry too.
        let view = (self.source)();
        if view.diverged {
            self.fail(request);
            return Step::Send;
        }
        if self
            .remote
            .as_ref()
            .is_some_and(|remote| remote.has_missing_rows(&asked.lookup))
        {
            return Step::Ask(from);
        }

        self.rows.update(view);
        let healthy = self.rows.healthy(&asked.lookup);

        // A prepared query without a local instance may find some in another datacenter.
        if let Lookup::Query { query } = &asked.lookup
            && healthy.is_empty()
            && self.remote.is_some()
            && let Ok(Some(resolved)) = self.rows.view().registry.resolve_query(query)
            && has_failover(&resolved.query.service)
        {
            return Step::Ask(from);
        }

        let asker = Asker {
            agent: options.node.as_ref(),
            address: Some(from),
        };
        let view = self.rows.view();
        let rng = &mut self.random;
        let found = find_rows(
            view,
            &options.settings,
            &asked.lookup,
            request.record_type,
            &healthy,
            asker,
            rng,
        );

        let random = self.random.u64(..);
        let composed = compose(
            &options,
            &options.zone,
            request,
            carrier,
            &asked,
            found,
            random,
        );
        self.send_if_complete(request, carrier, composed)
    }

    /// Responds to a message from rows that a server found.
    pub(super) fn answer_from(
        &mut self,
        request: &Request<'_>,
        carrier: Carrier,
        rows: &RowsByType,
    ) -> Step {
        let options = self.options.clone();
        let (asked, zone) = asked_for(&options.zone, &request.name, rows);
        let found = rows.of(request.record_type);
        let random = self.random.u64(..);
        let composed = compose(&options, &zone, request, carrier, &asked, found, random);
        self.send_if_complete(request, carrier, composed)
    }

    /// Writes the result of [`compose`], or passes on the step that it still needs.
    fn send_if_complete(
        &mut self,
        request: &Request<'_>,
        carrier: Carrier,
        composed: Result<Reply, Step>,
    ) -> Step {
        match composed {
            Ok(reply) => {
                self.send(request, carrier, reply);
                Step::Send
            }
            Err(step) => step,
        }
    }

    /// Looks up a host name of the zone in this node's registry, for a response that refers to that
    /// host. The reply is not sent: the caller takes its records, and follows the host names in it.
    pub(super) fn own_records(&mut self, host: &str, record_type: RecordType) -> Reply {
        let options = self.options.clone();
        let asked = options.zone.lookup(host);
        self.rows.update((self.source)());
        let healthy = self.rows.healthy(&asked.lookup);

        let asker = Asker {
            agent: options.node.as_ref(),
            // This node asks for itself, so there is no client to sort by distance from.
            address: None,
        };
        let view = self.rows.view();
        let rng = &mut self.random;
        let found = find_rows(
            view,
            &options.settings,
            &asked.lookup,
            record_type,
            &healthy,
            asker,
            rng,
        );

        let random = self.random.u64(..);
        let query = Query {
            name: host,
            record_type,
            // Plain UDP would limit the number of answers. That is left to the response in which
            // these records are sent.
            transport: Transport::Tcp,
            random,
            serial: serial(),
        };
        answer(&options.zone, &options.settings, &query, &asked, found)
    }

    /// The records of a host name, from rows that a server found.
    pub(super) fn own_records_from(
        &mut self,
        host: &str,
        record_type: RecordType,
        rows: &RowsByType,
    ) -> Reply {
        let options = self.options.clone();
        let random = self.random.u64(..);
        let query = Query {
            name: host,
            record_type,
            transport: Transport::Tcp,
            random,
            serial: serial(),
        };
        let (asked, zone) = asked_for(&options.zone, host, rows);
        answer(
            &zone,
            &options.settings,
            &query,
            &asked,
            rows.of(record_type),
        )
    }

    /// Writes a response, truncated to fit, and counts it.
    pub(super) fn send(&mut self, request: &Request<'_>, carrier: Carrier, mut reply: Reply) {
        let size_max = transport(request, carrier).size_max();
        let mut head = self.head(request);
        head.code = reply.code.into();
        if reply.authoritative {
            head.flags |= flag::AUTHORITATIVE;
        }

        // Records are dropped until the response fits. Its length depends on the compression of
        // names, so it is measured by writing it.
        let all_answers = reply.view().answers().len();
        let flags = |truncated| if truncated { flag::TRUNCATED } else { 0 };
        let writer = &mut self.writer;
        let head = Head {
            flags: head.flags | flags(reply.truncated),
            ..head
        };
        let mut measured = 0;
        let mut length = 0;
        reply.trim(size_max, |view| {
            measured += 1;
            length = writer.reply(&head, view);
            length
        });

        // If the first attempt fitted, it is already written.
        if measured > 1 || length > size_max {
            let head = Head {
                flags: head.flags | flags(reply.truncated),
                ..head
            };
            length = self.writer.reply(&head, reply.view());
        }
        if length > size_max {
            // With an extremely long domain, even a response without records may be too long.
            self.writer.bare(&Head {
                flags: head.flags | flag::TRUNCATED,
                ..head
            });
        }

        if reply.truncated || reply.view().answers().len() < all_answers || length > size_max {
            add(&self.counters.truncated);
        }
        self.counters.count(Some(request.record_type), head.code);
    }

    /// Writes a SERVFAIL response.
    pub(super) fn fail(&mut self, request: &Request<'_>) {
        let head = Head {
            code: Code::SERV_FAIL,
            ..self.head(request)
        };
        self.writer.bare(&head);
        self.counters.count(Some(request.record_type), head.code);
    }

    /// Writes a truncated response without records, so that the client retries over TCP.
    pub(super) fn truncate(&mut self, request: &Request<'_>, code: Code) {
        let head = self.head(request);
        self.writer.bare(&Head {
            code,
            flags: head.flags | flag::TRUNCATED,
            ..head
        });
        add(&self.counters.truncated);
        self.counters.count(Some(request.record_type), code);
    }

    fn reject(&mut self, rejected: &Rejected<'_>) -> Step {
        self.writer.bare(&Head {
            id: rejected.id,
            flags: self.flags(rejected.flags) | (rejected.flags & flag::OPCODE),
            code: rejected.code,
            question: rejected.question,
            name: "",
            edns: rejected.edns,
        });
        self.counters.count(rejected.record_type, rejected.code);
        Step::Send
    }

    fn head<'a>(&self, request: &'a Request<'a>) -> Head<'a> {
        Head {
            id: request.id,
            flags: self.flags(request.flags),
            code: Code::NO_ERROR,
            question: request.question,
            name: &request.name,
            edns: request.edns,
        }
    }

    /// The flags of every response: two are copied from the query, one says whether recursion is
    /// available.
    fn flags(&self, asked: u16) -> u16 {
        let recurses = if self.options.recursors.is_empty() {
            0
        } else {
            flag::RECURSION_AVAILABLE
        };
        (asked & (flag::RECURSION_DESIRED | flag::CHECKING_DISABLED)) | recurses
    }
}

/// What a name means where its rows were found, and the zone that names their nodes.
fn asked_for<'z>(own: &'z Zone, name: &str, rows: &RowsByType) -> (ParsedName<'z>, Zone) {
    let mut asked = own.lookup(name);
    let FoundIn::Datacenter(origin) = &rows.place else {
        return (asked, own.clone());
    };
    if let Lookup::ForeignDatacenter { datacenter } = &asked.lookup {
        asked.lookup = own.in_datacenter(datacenter).lookup(name).lookup;
    }
    (asked, own.in_datacenter(origin))
}

/// The reply to a question whose rows were found, or what other servers have to do for it.
fn compose(
    options: &DnsOptions,
    zone: &Zone,
    request: &Request<'_>,
    carrier: Carrier,
    asked: &ParsedName<'_>,
    found: LookupResult<'_>,
    random: u64,
) -> Result<Reply, Step> {
    // A reverse lookup of an address that the registry does not have is left to the recursors.
    let recurses = !options.recursors.is_empty();
    if recurses
        && matches!(
            &found,
            LookupResult::Names { nodes, services } if nodes.is_empty() && services.is_empty()
        )
    {
        return Err(Step::Forward);
    }

    let query = Query {
        name: &request.name,
        record_type: request.record_type,
        transport: transport(request, carrier),
        random,
        serial: serial(),
    };
    let reply = answer(zone, &options.settings, &query, asked, found);

    // An instance may be registered with a host name. A client that asks for more than the alias
    // gets the addresses of that host too.
    if request.record_type != RecordType::Cname
        && reply.hosts().iter().any(|host| options.can_resolve(host))
    {
        return Err(Step::Resolve(Box::new(reply)));
    }
    Ok(reply)
}

/// The transport and the longest response that the client accepts.
pub(super) fn transport(request: &Request<'_>, carrier: Carrier) -> Transport {
    match carrier {
        Carrier::Udp => Transport::Udp {
            edns: request.edns.map(|edns| edns.size.min(DATAGRAM_BYTES_MAX)),
        },
        Carrier::Tcp => Transport::Tcp,
    }
}

/// The serial number of the zone: seconds since 1970, which may wrap around.
fn serial() -> u32 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_secs() as u32)
}
