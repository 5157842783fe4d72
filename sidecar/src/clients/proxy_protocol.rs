//! The header of the PROXY protocol, by which load balancers tell the address of the client at the
//! start of a connection.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use ppp::v2::{Builder, Command, Protocol, Version};
use ppp::{HeaderResult, v1, v2};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::config::ProxyProtocol;
use crate::ports::socket::Socket;

/// How long the header may take.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest accepted header: the addresses, and room for what load balancers add.
const LENGTH_MAX: usize = 4_096;
/// The longest header of version 1.
const LINE_MAX: usize = 107;
/// The fixed part of a header of version 2. Its last two bytes are the length of the rest.
const V2_FIXED_LENGTH: usize = 16;
/// The type of the field with the name of the calling service: the first that is reserved for
/// applications.
const CALLER_TLV: u8 = 0xE0;

/// Both ends of a client's connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SocketAddresses {
    pub(crate) source: SocketAddr,
    pub(crate) destination: SocketAddr,
}

impl SocketAddresses {
    fn new(source: impl Into<SocketAddr>, destination: impl Into<SocketAddr>) -> SocketAddresses {
        SocketAddresses {
            source: source.into(),
            destination: destination.into(),
        }
    }

    /// Returns the ends of a connection to this process; none for a Unix socket.
    pub(crate) fn of(socket: &TcpStream) -> Option<SocketAddresses> {
        Some(SocketAddresses {
            source: socket.peer_addr().ok()?,
            destination: socket.local_addr().ok()?,
        })
    }
}

/// What a load balancer states about its client.
#[derive(Default)]
pub(crate) struct Stated {
    /// None when it has opened the connection for itself.
    pub(crate) ends: Option<SocketAddresses>,
    /// Whether the client has used TLS, which the load balancer has ended.
    pub(crate) is_tls: bool,
}

/// Skips the header of an HTTP connection that may lack one. Returns whether it had one.
pub(crate) async fn skip(socket: &mut Socket) -> io::Result<bool> {
    let Socket::Tcp(stream) = &socket else {
        return Ok(false);
    };

    // A sender has to write the header in one piece.
    let mut first = [0; 5];
    stream.peek(&mut first).await?;
    let has_header = matches!(&first, b"PROXY" | b"\r\n\r\n\0");
    if has_header {
        read(socket).await?;
    }
    Ok(has_header)
}

/// Reads the header, and nothing that follows it.
pub(crate) async fn read(socket: &mut Socket) -> io::Result<Stated> {
    match tokio::time::timeout(HEADER_TIMEOUT, read_header(socket)).await {
        Ok(read) => read,
        Err(_elapsed) => Err(io::ErrorKind::TimedOut.into()),
    }
}

async fn read_header(socket: &mut Socket) -> io::Result<Stated> {
    let mut header = Vec::with_capacity(128);
    while !is_whole(&header) {
        // Byte by byte, because the next protocol begins after the header.
        header.push(socket.read_u8().await?);
        if header.len() > LENGTH_MAX {
            return Err(malformed("it is too long"));
        }
    }

    let parsed = HeaderResult::parse(&header);
    Ok(Stated {
        ends: addresses(&parsed)?,
        is_tls: states_tls(&parsed),
    })
}

fn states_tls(parsed: &HeaderResult<'_>) -> bool {
    /// `PP2_CLIENT_SSL`, in the first byte of the field.
    const CLIENT_TLS: u8 = 0x01;

    let HeaderResult::V2(Ok(header)) = parsed else {
        return false;
    };
    let mut fields = header.tlvs().map_while(Result::ok);
    let tls = fields.find(|field| field.kind == u8::from(v2::Type::SSL));
    tls.is_some_and(|field| {
        field
            .value
            .first()
            .is_some_and(|flags| flags & CLIENT_TLS != 0)
    })
}

/// Returns whether a header is complete: version 1 is a line, and version 2 states its length.
fn is_whole(header: &[u8]) -> bool {
    // The signature of version 2 begins with a carriage return.
    if !header.starts_with(b"\r") {
        return header.ends_with(b"\n") || header.len() >= LINE_MAX;
    }

    match header.split_first_chunk::<V2_FIXED_LENGTH>() {
        Some((&[.., high, low], rest)) => {
            rest.len() >= usize::from(u16::from_be_bytes([high, low]))
        }
        None => false,
    }
}

fn malformed(reason: impl std::fmt::Display) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("no valid header of the PROXY protocol: {reason}"),
    )
}

/// Returns the addresses in a parsed header; none if it names no TCP client.
fn addresses(parsed: &HeaderResult<'_>) -> io::Result<Option<SocketAddresses>> {
    match parsed {
        HeaderResult::V1(Ok(header)) => Ok(v1_addresses(header)),
        HeaderResult::V2(Ok(header)) => Ok(v2_addresses(header)),
        HeaderResult::V1(Err(error)) => Err(malformed(error)),
        HeaderResult::V2(Err(error)) => Err(malformed(error)),
    }
}

fn v1_addresses(header: &v1::Header<'_>) -> Option<SocketAddresses> {
    match header.addresses {
        v1::Addresses::Tcp4(ip) => Some(SocketAddresses::new(
            (ip.source_address, ip.source_port),
            (ip.destination_address, ip.destination_port),
        )),
        v1::Addresses::Tcp6(ip) => Some(SocketAddresses::new(
            (ip.source_address, ip.source_port),
            (ip.destination_address, ip.destination_port),
        )),
        v1::Addresses::Unknown => None,
    }
}

fn v2_addresses(header: &v2::Header<'_>) -> Option<SocketAddresses> {
    // A health check of the load balancer.
    if header.command == Command::Local {
        return None;
    }

    match header.addresses {
        v2::Addresses::IPv4(ip) => Some(SocketAddresses::new(
            (ip.source_address, ip.source_port),
            (ip.destination_address, ip.destination_port),
        )),
        v2::Addresses::IPv6(ip) => Some(SocketAddresses::new(
            (ip.source_address, ip.source_port),
            (ip.destination_address, ip.destination_port),
        )),
        v2::Addresses::Unix(_) | v2::Addresses::Unspecified => None,
    }
}

/// Builds the header for a client; without addresses, the header declares them unknown. Version 2
/// also names the caller.
pub(crate) fn header(
    version: ProxyProtocol,
    ends: Option<SocketAddresses>,
    caller: Option<&str>,
) -> io::Result<Vec<u8>> {
    let ends = ends.map(|ends| (ends.source, ends.destination));

    if version == ProxyProtocol::V1 {
        let addresses = ends.map_or(v1::Addresses::Unknown, v1::Addresses::from);
        return Ok(addresses.to_string().into_bytes());
    }

    let builder = match ends {
        Some(ends) => {
            Builder::with_addresses(Version::Two | Command::Proxy, Protocol::Stream, ends)
        }
        None => Builder::with_addresses(
            Version::Two | Command::Local,
            Protocol::Unspecified,
            v2::Addresses::Unspecified,
        ),
    };
    match caller {
        Some(caller) => builder.write_tlv(CALLER_TLV, caller.as_bytes())?.build(),
        None => builder.build(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_is_read_as_it_was_written() {
        for (source, destination) in [
            ("10.0.0.1:5000", "10.0.0.2:80"),
            ("[fd00::1]:5000", "[fd00::2]:80"),
        ] {
            let ends = SocketAddresses {
                source: source.parse().unwrap(),
                destination: destination.parse().unwrap(),
            };
            for version in [ProxyProtocol::V1, ProxyProtocol::V2] {
                for ends in [Some(ends), None] {
                    let written = header(version, ends, None).unwrap();
                    for length in 1..written.len() {
                        assert!(!is_whole(&written[..length]), "{written:?} {length}");
                    }
                    assert!(is_whole(&written));
                    assert_eq!(
                        addresses(&HeaderResult::parse(&written)).unwrap(),
                        ends,
                        "{written:?}"
                    );
                }
            }
        }
        assert!(addresses(&HeaderResult::parse(b"GET / HTTP/1.1\r\n\r\n")).is_err());
    }
}
