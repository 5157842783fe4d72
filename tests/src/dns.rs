//! A DNS client for UDP and TCP, which also sends malformed messages.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

pub use hickory_proto::op::{Message, ResponseCode};
pub use hickory_proto::rr::{RData, RecordType};

use hickory_proto::op::{Edns, Query};
use hickory_proto::rr::Name;

/// How long a response may take.
const RESPONSE_MAX: Duration = Duration::from_secs(15);

/// A DNS server.
#[derive(Debug, Clone, Copy)]
pub struct Dns {
    /// The address for UDP and TCP.
    pub address: SocketAddr,
}

impl Dns {
    /// Creates a client for an address.
    #[must_use]
    pub fn new(address: SocketAddr) -> Self {
        Self { address }
    }

    /// Sends a query over UDP that accepts responses of 4096 bytes.
    ///
    /// # Panics
    /// When no response arrives or it is malformed.
    #[must_use]
    pub fn ask(&self, name: &str, kind: RecordType) -> Message {
        let question = question(name, kind, Some(4096));
        let answer = self
            .udp(&question)
            .unwrap_or_else(|error| panic!("asking {kind} {name}: {error}"));
        Message::from_vec(&answer)
            .unwrap_or_else(|error| panic!("{error} in the response to {kind} {name}"))
    }

    /// Sends a query over TCP.
    ///
    /// # Panics
    /// When no response arrives or it is malformed.
    #[must_use]
    pub fn ask_tcp(&self, name: &str, kind: RecordType) -> Message {
        let question = question(name, kind, None);
        let answer = self
            .tcp(&question)
            .unwrap_or_else(|error| panic!("asking {kind} {name}: {error}"));
        Message::from_vec(&answer)
            .unwrap_or_else(|error| panic!("{error} in the response to {kind} {name}"))
    }

    /// Returns the addresses of a name, sorted.
    ///
    /// # Panics
    /// When no response arrives.
    #[must_use]
    pub fn addresses(&self, name: &str) -> Vec<IpAddr> {
        let answer = self.ask(name, RecordType::A);
        let mut found: Vec<IpAddr> = answer
            .answers
            .iter()
            .filter_map(|record| record.data.ip_addr())
            .collect();
        found.sort_unstable();
        found
    }

    /// Returns port and weight of each SRV record of a name, sorted.
    ///
    /// # Panics
    /// When no response arrives.
    #[must_use]
    pub fn services(&self, name: &str) -> Vec<(u16, u16)> {
        let answer = self.ask(name, RecordType::SRV);
        let mut found: Vec<(u16, u16)> = answer
            .answers
            .iter()
            .filter_map(|record| match &record.data {
                RData::SRV(service) => Some((service.port, service.weight)),
                _ => None,
            })
            .collect();
        found.sort_unstable();
        found
    }

    /// Sends a datagram and returns the next received one.
    ///
    /// # Errors
    /// When none arrives in time.
    pub fn udp(&self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        self.udp_within(bytes, RESPONSE_MAX)
    }

    /// The same with another time limit.
    ///
    /// # Errors
    /// When none arrives in time.
    pub fn udp_within(&self, bytes: &[u8], timeout: Duration) -> io::Result<Vec<u8>> {
        let socket = UdpSocket::bind(if self.address.ip().is_loopback() {
            "127.0.0.1:0"
        } else {
            "0.0.0.0:0"
        })?;
        socket.set_read_timeout(Some(timeout))?;
        socket.send_to(bytes, self.address)?;
        let mut answer = vec![0; 65_535];
        let count = socket.recv(&mut answer)?;
        answer.truncate(count);
        Ok(answer)
    }

    /// Sends a message with a length prefix and returns the next received one.
    ///
    /// # Errors
    /// When the connection closes or no response arrives in time.
    pub fn tcp(&self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        let mut stream = TcpStream::connect_timeout(&self.address, RESPONSE_MAX)?;
        stream.set_read_timeout(Some(RESPONSE_MAX))?;
        let length = u16::try_from(bytes.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
        stream.write_all(&length.to_be_bytes())?;
        stream.write_all(bytes)?;
        let mut length = [0; 2];
        stream.read_exact(&mut length)?;
        let mut answer = vec![0; usize::from(u16::from_be_bytes(length))];
        stream.read_exact(&mut answer)?;
        Ok(answer)
    }
}

/// Encodes a query. `room` is the response size that EDNS announces; `None` leaves EDNS out.
///
/// # Panics
/// When `name` is not a domain name.
#[must_use]
pub fn question(name: &str, kind: RecordType, room: Option<u16>) -> Vec<u8> {
    // Keeps the case of the name; the other constructors change it.
    let mut name = Name::from_ascii(name).unwrap_or_else(|error| panic!("{error}: {name}"));
    name.set_fqdn(true);
    let mut message = Message::query();
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(name, kind));
    if let Some(room) = room {
        let mut edns = Edns::new();
        edns.set_max_payload(room);
        message.set_edns(edns);
    }
    message
        .to_vec()
        .expect("a query with one name always encodes")
}
