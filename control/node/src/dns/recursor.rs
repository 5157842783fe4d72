//! Forwards queries to other DNS servers: for names outside the zone, and for addresses of external
//! host names in responses.
//!
//! A query for a name outside the zone is forwarded unchanged over its own transport, and so is the
//! response. Recursors are asked one after the other until one responds to the query or reports
//! that the name does not exist.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use callboard_cluster::descriptors::{Descriptor, Purpose};
use callboard_proto::dns::{Lookup, Record, RecordData, RecordType, Reply, ResponseCode};
use callboard_proto::text::Text;
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RData, RecordType as WireType};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;
use tracing::debug;

use super::context::Shared;
use super::counters::add;
use super::framing::{frame, read_frame};
use super::options::RecursorStrategy;
use super::respond::{Carrier, Responder, Step, transport};
use super::wire::{Code, Read, Request, is_answer_to, read, response_code};

/// The longest response accepted, in bytes.
const REPLY_BYTES_MAX: usize = 65_535;
/// The longest chain of names within the zone.
const DEPTH_MAX: usize = 3;
/// The maximum number of records that one host name adds to a response without EDNS.
const PLAIN_RECORDS_MAX: usize = 5;
/// The maximum number of records that one host name adds to any other response.
const RECORDS_MAX: usize = 64;
/// The maximum number of host names resolved for one response; the others are returned without
/// addresses.
const HOSTS_MAX: usize = 16;

/// Completes a DNS query that this node cannot respond to alone. `step` says what is missing: a
/// lookup by a Callboard server, the response of a recursor, or the addresses of host names.
/// Returns the encoded response, or `None` if none is to be sent.
pub(super) async fn finish(
    shared: &Shared,
    responder: &mut Responder,
    message: &[u8],
    carrier: Carrier,
    step: Step,
) -> Option<Vec<u8>> {
    let Read::Request(request) = read(message) else {
        return None;
    };

    // The lookup by a server comes first, because its result may in turn need the recursors.
    let step = match (step, &shared.remote) {
        (Step::Ask(client), Some(remote)) => {
            match remote.find(&shared.options, &request.name, client).await {
                Some(rows) => responder.answer_from(&request, carrier, &rows),
                None => {
                    responder.fail(&request);
                    Step::Send
                }
            }
        }
        (step, _) => step,
    };

    match step {
        Step::Ignore | Step::Ask(_) => return None,
        Step::Send => {}
        Step::Forward => {
            add(&shared.counters.forwarded);
            // A response that is too long for the client is not cut, but makes it ask over TCP.
            match ask(shared, message, &request, carrier).await {
                Some(reply) if reply.len() <= transport(&request, carrier).size_max() => {
                    shared
                        .counters
                        .count(Some(request.record_type), response_code(&reply));
                    return Some(reply);
                }
                Some(reply) => responder.truncate(&request, response_code(&reply)),
                None => responder.fail(&request),
            }
        }
        Step::Resolve(mut reply) => {
            // The reply names hosts instead of addresses. The limits bound the work for one query.
            let hosts: Vec<Text> = reply.hosts().iter().take(HOSTS_MAX).cloned().collect();
            let records_max = if request.edns.is_none() {
                PLAIN_RECORDS_MAX
            } else {
                RECORDS_MAX
            };

            for host in hosts {
                let mut records = resolve(shared, responder, &host, request.record_type).await;
                records.truncate(records_max);
                reply.resolve(&host, records);
            }
            responder.send(&request, carrier, *reply);
        }
    }
    Some(responder.bytes().to_vec())
}

/// Resolves a host name that a node or instance has as its address. Returns its address records,
/// and the CNAME records that lead to them. Names outside the zone go to the recursors.
async fn resolve(
    shared: &Shared,
    responder: &mut Responder,
    host: &str,
    asked: RecordType,
) -> Vec<Record> {
    // Every other type of query, such as SRV, gets the IPv4 addresses of the host.
    let asked = if asked == RecordType::Aaaa {
        RecordType::Aaaa
    } else {
        RecordType::A
    };

    // A name of the zone may be an alias of another one. A name outside it ends the chain.
    let mut found = Vec::new();
    let mut host = Text::from(host);
    for _ in 0..DEPTH_MAX {
        if shared.options.zone.lookup(&host).lookup == Lookup::OutsideDomain {
            found.extend(look_up(shared, &host, asked).await);
            break;
        }
        let reply: Reply = match &shared.remote {
            Some(remote) => {
                // This node asks for itself, so the lookup has no client address.
                let Some(rows) = remote
                    .find(&shared.options, &host, Ipv4Addr::UNSPECIFIED.into())
                    .await
                else {
                    break;
                };
                responder.own_records_from(&host, asked, &rows)
            }
            None => responder.own_records(&host, asked),
        };

        if reply.code != ResponseCode::NoError {
            break;
        }
        found.extend_from_slice(reply.view().answers());
        match reply.hosts().first() {
            Some(next) => host = next.clone(),
            None => break,
        }
    }
    found
}

/// Asks the recursors for the addresses of a host.
async fn look_up(shared: &Shared, host: &str, asked: RecordType) -> Vec<Record> {
    // The query is read back, because `ask` matches responses by its parsed form.
    let Ok(name) = Name::from_ascii(host) else {
        return Vec::new();
    };
    let wanted = WireType::from(asked.code());
    let mut message = Message::query();
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(name, wanted));
    let Ok(message) = message.to_vec() else {
        return Vec::new();
    };
    let Read::Request(request) = read(&message) else {
        return Vec::new();
    };

    add(&shared.counters.forwarded);
    let Some(reply) = ask(shared, &message, &request, Carrier::Udp).await else {
        return Vec::new();
    };
    let Ok(reply) = Message::from_vec(&reply) else {
        return Vec::new();
    };

    reply
        .answers
        .into_iter()
        .filter_map(|record| address_or_alias(record, asked))
        .collect()
}

/// Converts a recursor's record if it is an address of the requested family, or an alias that may
/// lead to one.
fn address_or_alias(record: hickory_proto::rr::Record, asked: RecordType) -> Option<Record> {
    let data = match record.data {
        RData::A(address) if asked == RecordType::A => RecordData::A(Ipv4Addr::from(address)),
        RData::AAAA(address) if asked == RecordType::Aaaa => {
            RecordData::Aaaa(Ipv6Addr::from(address))
        }
        RData::CNAME(target) => RecordData::Cname(plain(&target.0)?),
        _ => return None,
    };
    Some(Record {
        name: plain(&record.name)?,
        ttl: record.ttl,
        data,
    })
}

/// A name as text; `None` if it would need escapes.
fn plain(name: &Name) -> Option<Text> {
    let text = name.to_ascii();
    (!text.contains('\\') && text.len() > 1)
        .then(|| format!("{}.", text.strip_suffix('.').unwrap_or(&text)).into())
}

/// Forwards a query and returns the first conclusive response, with the id of the query.
async fn ask(
    shared: &Shared,
    message: &[u8],
    request: &Request<'_>,
    carrier: Carrier,
) -> Option<Vec<u8>> {
    let mut recursors = shared.options.recursors.clone();
    if shared.options.recursor_strategy == RecursorStrategy::Random {
        fastrand::shuffle(&mut recursors);
    }

    for recursor in recursors {
        // A random id and a new port for each query make forged responses harder (RFC 5452 section
        // 9.2).
        let id = random_id();
        let mut passed = message.to_vec();
        passed.get_mut(..2)?.copy_from_slice(&id.to_be_bytes());

        let exchange = exchange(recursor, &passed, id, request.question, carrier);
        let failure = match timeout(shared.options.recursor_timeout, exchange).await {
            Ok(Ok(mut reply)) => {
                if matches!(response_code(&reply), Code::NO_ERROR | Code::NX_DOMAIN) {
                    reply
                        .get_mut(..2)?
                        .copy_from_slice(&request.id.to_be_bytes());
                    return Some(reply);
                }
                io::Error::other("the recursor returned an error code")
            }
            Ok(Err(error)) => error,
            Err(elapsed) => elapsed.into(),
        };

        debug!(
            %recursor,
            error = &failure as &dyn std::error::Error,
            "recursor failed; trying the next one"
        );
    }
    None
}

/// Sends a query to one recursor, and waits for the response with its `id` and `question`.
async fn exchange(
    recursor: SocketAddr,
    message: &[u8],
    id: u16,
    question: &[u8],
    carrier: Carrier,
) -> io::Result<Vec<u8>> {
    // The socket counts against the process's limit of file descriptors until the exchange ends.
    let _descriptor = Descriptor::take(Purpose::Client)?;
    let mut reply = Vec::new();
    match carrier {
        Carrier::Udp => {
            let any: IpAddr = match recursor {
                SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
            };
            let socket = UdpSocket::bind((any, 0)).await?;
            socket.connect(recursor).await?;
            socket.send(message).await?;

            reply.resize(REPLY_BYTES_MAX, 0);
            loop {
                let length = socket.recv(&mut reply).await?;
                // Any host can send to this port; only the matching response ends the wait.
                if is_answer_to(&reply[..length], id, question) {
                    reply.truncate(length);
                    return Ok(reply);
                }
            }
        }
        Carrier::Tcp => {
            let mut stream = TcpStream::connect(recursor).await?;
            let mut framed = Vec::new();
            frame(message, &mut framed);
            stream.write_all(&framed).await?;

            if read_frame(&mut stream, &mut reply).await? && is_answer_to(&reply, id, question) {
                return Ok(reply);
            }
            Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the response belongs to another query",
            ))
        }
    }
}

/// A random id from the system's generator.
fn random_id() -> u16 {
    let [high, low, ..] = uuid::Uuid::new_v4().into_bytes();
    u16::from_be_bytes([high, low])
}
